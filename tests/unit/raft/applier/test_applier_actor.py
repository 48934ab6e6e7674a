"""The applier, alone with a machine that counts: order, no repetition, reads that wait for their index."""

from collections.abc import Iterator

import pytest

from actors import Actor
from actors.actor import NEVER
from raft.actor_messages import (
    Applied,
    Committed,
    LocalRead,
    MembershipChanged,
    QueryStatus,
    ReadReady,
    RoleChanged,
    StatusReport,
)
from raft.applier.applier_actor import ApplierActor
from raft.core.membership import Configuration
from raft.snapshot_actor_messages import (
    SLICE_BYTES,
    IncomingSlice,
    InstalledSlice,
    InstalledSliceWanted,
    NextSlice,
    RestoreSnapshot,
    SnapshotRestored,
    SnapshotSlice,
    TakeSnapshot,
)
from tests.unit.raft.applier.counting_machine import Counting, Speaking, committed
from tests.unit.raft.lone_actor import Surroundings


def make() -> tuple[Surroundings, Counting]:
    machine = Counting()
    world = Surroundings(ApplierActor(machine))
    world.start()
    return world, machine


def test_results_go_to_the_tickets_that_asked() -> None:
    world, _ = make()
    world.tell(Committed(1, [None, b"x", b"y", b"z"], [(7, 0, 1, 1), (8, 2, 2, 2)]))
    assert world.take(Applied) == [Applied([(7, 0, 1, b"<2>"), (8, 2, 2, b"<3><4>")])]


@pytest.mark.parametrize("first_index", [1, 2, 4])
def test_what_does_not_follow_is_refused(first_index: int) -> None:
    """An entry applied twice or skipped is a state that no other node has; the process must end."""
    world, machine = make()
    world.tell(committed(1, b"a", b"b"))
    with pytest.raises(AssertionError, match="handed over while 2"):
        world.tell(committed(first_index, b"c"))
    assert machine.applied == [(1, b"a"), (2, b"b")]


def test_a_read_waits_until_its_index_is_applied_here() -> None:
    """Dissertation 6.4, step 4: an index that is not applied yet is the future of this node."""
    world, _ = make()
    world.tell(ReadReady(2, [5], [1], [b"r"]))
    world.tell(committed(1, b"a"))
    assert world.take(Applied) == []
    world.tell(committed(2, b"b"))
    assert world.take(Applied) == [Applied([(5, 0, 1, b"r@2")])]


def test_reads_that_wait_do_not_keep_others_back_and_each_is_answered_once() -> None:
    world, _ = make()
    world.tell(ReadReady(3, [1], [1], [b"far"]), ReadReady(1, [2], [2], [b"near", b"by"]), committed(1, b"a"))
    assert world.take(Applied) == [Applied([(2, 0, 2, b"near@1by@1")])]
    world.tell(committed(2, b"b", b"c"))
    assert world.take(Applied) == [Applied([(1, 0, 1, b"far@3")])]
    world.tell(committed(4, b"d"))
    assert world.take(Applied) == []


def test_a_local_read_waits_for_nothing() -> None:
    world, _ = make()
    world.tell(LocalRead([3, 4], [1, 1], [b"p", b"q"]))
    assert world.take(Applied) == [Applied([(3, 0, 1, b"p@0"), (4, 0, 1, b"q@0")])]


def test_a_status_has_what_each_actor_knows() -> None:
    world, _ = make()
    world.tell(committed(1, b"a"))
    world.tell(QueryStatus(9, {"term": 2}))
    known: dict[str, object] = {"applied_index": 1, "fenced": None, "divergence": {}}
    fields = {"term": 2, **known, "machine": "counting"}
    assert world.take(StatusReport) == [StatusReport(9, fields)]


def test_what_is_announced_is_published_in_its_turn() -> None:
    world = Surroundings(ApplierActor(Counting(), Speaking()))
    world.start()
    world.tell(RoleChanged("leader", 1, "a"))
    assert world.happened == [("watch", [b"role", b"leader"]), ("watch", [b"announcements"])]
    world.happened.clear()
    world.actor.receive_frames("watch", [(b"", b"\x01topic")])
    assert world.happened == [("watch", [b"subscribed", b"\x01topic"])]
    world.happened.clear()
    assert world.wait() == world.wait() == 0.25
    assert world.happened == [("watch", [b"heartbeat", b"0.25"]), ("watch", [b"heartbeat", b"0.5"])]


def test_a_node_that_was_removed_sends_its_watchers_away_and_says_nothing_more() -> None:
    """Heartbeats of a store in which nothing happens any more would keep them forever."""
    world = Surroundings(ApplierActor(Counting(), Speaking()))
    world.start()
    configuration = Configuration(frozenset("bc"), removed=frozenset("a"))
    news = MembershipChanged(7, configuration.encode(), is_committed=True, is_removed=False)
    world.tell(news)
    assert world.happened[0] == ("watch", [b"members", b"b", b"c"])
    world.happened.clear()
    news.is_removed = True
    world.tell(news)
    assert world.happened[1:] == [("watch", [b"cut off"])]
    world.happened.clear()
    world.actor.receive_frames("watch", [(b"", b"\x01topic")])
    world.wait()
    assert world.happened == []


class Tidy(Counting):
    """Counts how often it was asked to give memory back."""

    def __init__(self) -> None:
        super().__init__()
        self.steps = 0

    def tidy(self) -> None:
        self.steps += 1


def test_a_machine_is_tidied_at_each_tick_whoever_leads() -> None:
    machine = Tidy()
    world = Surroundings(ApplierActor(machine))
    world.start()
    world.tell(RoleChanged("follower", 1, "b"))
    assert world.wait() == world.wait() == world.wait() == 0.25
    assert machine.steps == 3


def test_nothing_is_announced_where_nobody_announces() -> None:
    world, _ = make()
    assert world.actor._deadline == NEVER
    world.tell(RoleChanged("leader", 1, "a"))
    world.actor.receive_frames("watch", [(b"", b"\x01topic")])
    world.actor.on_deadline()
    assert world.happened == []


def test_a_snapshot_is_of_the_moment_it_is_asked_for() -> None:
    world, _ = make()
    world.tell(committed(1, b"a", b"b"))
    world.tell(TakeSnapshot(), committed(3, b"c"))
    assert world.take(SnapshotSlice) == [SnapshotSlice(2, 0, b"1,2,", True)]
    world.tell(NextSlice(2))
    assert world.take(SnapshotSlice) == []


class Large(Counting):
    """Of ten slices; each takes its time."""

    seconds = 0.0
    world: Surroundings

    def snapshot(self) -> Iterator[bytes]:
        for _ in range(10):
            self.world.seconds += self.seconds
            yield bytes(SLICE_BYTES)


def test_many_slices_are_given_at_once_but_for_no_longer_than_was_said() -> None:
    """Where others have the processor, slices take long; more and more of them would leave none of the time
    to the commands."""
    machine = Large()
    machine.world = world = Surroundings(ApplierActor(machine))
    world.tell(committed(1, b"a"), TakeSnapshot())
    assert [len(message.data) for message in world.take(SnapshotSlice)] == [SLICE_BYTES]
    world.tell(NextSlice(1, 4, 1.0))
    assert [len(message.data) for message in world.take(SnapshotSlice)] == [4 * SLICE_BYTES]
    machine.seconds = 0.4
    world.tell(NextSlice(1, 4, 1.0))
    assert [(each.offset, len(each.data)) for each in world.take(SnapshotSlice)] == [
        (5 * SLICE_BYTES, 3 * SLICE_BYTES)
    ]
    world.tell(NextSlice(1, 4, 0.1))
    assert [len(message.data) for message in world.take(SnapshotSlice)] == [SLICE_BYTES]
    world.tell(NextSlice(1, 4, 9.0))
    [last] = world.take(SnapshotSlice)
    assert last.is_last and len(last.data) == SLICE_BYTES


def test_an_installed_snapshot_is_asked_for_slice_by_slice_and_then_applied_upon() -> None:
    """Reads wait for it; local ones see the old state until all of it is there."""
    world, machine = make()
    world.tell(committed(1, b"a"), RestoreSnapshot(3, 6), ReadReady(3, [5], [1], [b"?"]))
    assert world.take(InstalledSliceWanted) == [InstalledSliceWanted(3, 0)]
    world.tell(InstalledSlice(3, 0, b"1,2"), TakeSnapshot())
    assert world.take(InstalledSliceWanted) == [InstalledSliceWanted(3, 3)]
    assert machine.applied == [(1, b"a")] and machine.restorers[0].slices == [b"1,2"]
    assert held_bytes(world.actor) == 0
    world.tell(InstalledSlice(3, 0, b"1,2"), LocalRead([8], [1], [b"!"]))  # it came before
    assert machine.restorers[0].slices == [b"1,2"]
    assert world.take(Applied) == [Applied([(8, 0, 1, b"!@1")])]
    world.tell(InstalledSlice(2, 3, b"of another"), InstalledSlice(3, 3, b",3,"))
    assert world.take(Applied) == [Applied([(5, 0, 1, b"?@3")])]
    world.tell(committed(4, b"d"))
    assert len(machine.applied) == 4


def test_a_snapshot_is_restored_while_it_comes_and_replaces_the_state_when_it_is_whole() -> None:
    """A distant node that had it on its disk began only then."""
    world, machine = make()
    world.tell(committed(1, b"a"))
    world.tell(IncomingSlice(3, 1, 0, b"1,2"), IncomingSlice(3, 1, 3, b",3,"))
    assert machine.restorers[0].slices == [b"1,2", b",3,"]
    assert machine.applied == [(1, b"a")]
    world.tell(RestoreSnapshot(3, 6, 1))
    assert world.take(SnapshotRestored) == [SnapshotRestored(3)]
    assert (len(machine.restorers), len(machine.applied)) == (1, 3)


@pytest.mark.parametrize("case", ["an entry was applied", "another one began to come", "it failed"])
def test_what_was_restored_early_is_left_if_anything_came_between(case: str) -> None:
    """A state machine need not expect an entry between the beginning and the end of a restorer."""
    world, machine = make()
    world.tell(committed(1, b"a"))
    world.tell(IncomingSlice(3, 1, 0, b"1,2"))
    if case == "an entry was applied":
        world.tell(committed(2, b"b"))
    elif case == "another one began to come":
        world.tell(IncomingSlice(4, 1, 0, b"1,"))
    else:
        machine.restorers[0].feed = None  # type: ignore[method-assign, assignment]
    world.tell(IncomingSlice(3, 1, 3, b",3,"), RestoreSnapshot(3, 6, 1))
    assert world.take(InstalledSliceWanted) == [InstalledSliceWanted(3, 0)]
    world.tell(InstalledSlice(3, 0, b"1,2,3,"))
    assert world.take(SnapshotRestored) == [SnapshotRestored(3)]
    assert machine.restorers[-1].slices == [b"1,2,3,"]


def held_bytes(actor: Actor) -> int:
    """Of slices that the actor itself keeps: none, or a snapshot would be in memory twice."""
    return sum(len(data) for value in vars(actor).values() if type(value) is list for data in value)


def test_a_newer_snapshot_takes_the_place_of_one_that_is_being_restored() -> None:
    world, machine = make()
    world.tell(RestoreSnapshot(3, 6), InstalledSlice(3, 0, b"1,2"), RestoreSnapshot(4, 8))
    world.tell(InstalledSlice(3, 3, b",3,"), InstalledSlice(4, 0, b"1,2,3,4,"))
    assert world.take(SnapshotRestored) == [SnapshotRestored(4)]
    assert len(machine.applied) == 4
    assert [restorer.slices for restorer in machine.restorers] == [[b"1,2"], [b"1,2,3,4,"]]


def test_a_snapshot_without_content_is_restored_at_once() -> None:
    world, machine = make()
    world.tell(committed(1, b"a"), RestoreSnapshot(3, 0))
    assert world.take(SnapshotRestored) == [SnapshotRestored(3)]
    assert machine.applied == []
