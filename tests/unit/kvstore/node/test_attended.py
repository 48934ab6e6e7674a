"""A store's applier says whether anybody reads or watches there: while nobody does, entries may gather."""

from kvstore import protocol
from kvstore.state_machine.state_machine import StoreMachine
from raft.actor_messages import ApplierAttended, LocalRead, ReadReady
from raft.applier.applier_actor import TICK_SECONDS, WATCH_PORT
from raft.replication.commit_notice_delay import APPLY_DELAY_SECONDS
from tests.harness.fake_dependencies import lone_applier
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.raft.lone_actor import Surroundings

READ = protocol.range_body(b"/a")
OF_A = b"\x01/a", b"\x00/a"  # subscribed to, and not any more


def quiet_applier() -> Surroundings:
    world = Surroundings(lone_applier(StoreMachine.offline()))
    world.start()
    tick(world)
    assert news(world) == [False]
    return world


def tick(world: Surroundings) -> None:
    until = world.seconds + TICK_SECONDS
    while world.seconds < until:
        world.wait()


def news(world: Surroundings) -> list[bool]:
    return [message.is_attended for message in world.take(ApplierAttended)]


def test_a_linearizable_read_that_need_not_wait_changes_nothing() -> None:
    world = quiet_applier()
    world.tell(ReadReady(0, [1], [1], [READ]))
    assert news(world) == []


def test_who_reads_is_noticed_at_once_and_forgotten_a_tick_later() -> None:
    world, question = quiet_applier(), LocalRead([1], [1], [READ])
    world.tell(question)
    assert news(world) == [True]
    world.tell(question)
    tick(world)
    assert news(world) == []
    tick(world)
    assert news(world) == [False]


def test_who_waits_for_what_is_not_applied_yet_is_not_forgotten() -> None:
    world = quiet_applier()
    world.tell(ReadReady(5, [1], [1], [READ]))
    for _ in range(3):
        tick(world)
    assert news(world) == [True]


def test_who_watches_is_noticed_for_as_long_as_he_does() -> None:
    world = quiet_applier()
    come, go = OF_A
    world.actor.receive_frames(WATCH_PORT, [(b"", come)])
    world.flush(world.actor)
    assert news(world) == [True]
    for _ in range(3):
        tick(world)
    assert news(world) == []
    world.actor.receive_frames(WATCH_PORT, [(b"", go)])
    tick(world)
    assert news(world) == [False]


def test_a_follower_that_nobody_asked_applies_together_and_answers_with_the_newest() -> None:
    cluster = MemoryCluster(1)
    leader = cluster.leader()
    follower = next(name for name in cluster.names if name != leader)
    cluster.run(3 * TICK_SECONDS)
    writer, reader = cluster.client(leader), cluster.client(follower)
    for number in range(5):
        writer.call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/a", b"%d" % number)])
    behind = cluster.status(follower)
    assert behind["applied_index"] < behind["commit_index"]  # type: ignore[operator]  # they are numbers
    [[*_, records]] = reader.call(protocol.READ, [READ])
    assert [record[:2] for record in records] == [[b"/a", b"4"]]  # type: ignore[attr-defined]  # a list
    cluster.run(2 * APPLY_DELAY_SECONDS)
    level = cluster.status(follower)
    assert level["applied_index"] == level["commit_index"]
