"""Commands of bytes at any replica, and the guards around an ordinary machine."""

import pytest

from examples.counter import Counter
from examples.sqlite_machine import Journal
from raft import MemoryStorage, OutcomeUnknown, RaftConfig, StorageError
from raft.applier import sessions
from raft.envelope import MARK, opening
from raft.rehearsal import Rehearsal
from raft.replica import ReplicaSettings

SHORT_LOG = ReplicaSettings(raft=RaftConfig(snapshot_interval_entries=10, trailing_entries=0))


def follower_of(world):
    leader = world.leader()
    return next(each for each in world.replicas.values() if each is not leader)


def restart(world, name):
    world.crash(name)
    return world.start(name)


@pytest.mark.parametrize("seed", range(4))
def test_commands_are_applied_once_and_in_order_while_leaders_fail(seed):
    world = Rehearsal(Counter, seed=seed, forwards=True, settings=SHORT_LOG)
    world.loss, world.delay, world.repetition = 0.1, 0.2, 0.1
    sender, commands = follower_of(world), []
    for number in range(60):
        commands.append(sender.propose(b"1", timeout_seconds=100))
        world.run(0.02)
        if number % 20 == 19 and (leader := world.leader()) is not sender:
            restart(world, leader.node_id)
    assert [int(world.finish(each)) for each in commands] == list(range(1, 61))
    assert world.finish(sender.ask(b"")) == b"60"


@pytest.mark.parametrize("is_kept", [True, False])
def test_a_sender_that_gets_a_snapshot_in_place_of_its_command(is_kept, monkeypatch):
    monkeypatch.setattr(sessions, "MAX_ANSWER_BYTES", 1000 * is_kept)
    world = Rehearsal(Counter, seed=1, forwards=True, settings=SHORT_LOG)
    leader, sender = world.leader(), follower_of(world)
    world.finish(sender.propose(b"1"))
    command = sender.propose(b"1")
    sender.turn()
    world.cut_off = {sender.node_id}
    world.run(2)
    for _ in range(40):
        world.finish(leader.propose(b"0"))
    world.cut_off = set()
    if is_kept:
        assert world.finish(command) == b"2"
    else:
        with pytest.raises(OutcomeUnknown):
            world.finish(command)
    assert world.finish(sender.propose(b"1")) == b"3"


def test_an_idle_replica_whose_session_was_forgotten_opens_another(monkeypatch):
    monkeypatch.setattr(sessions, "MAX_SESSIONS", 2)
    world = Rehearsal(Counter, seed=1, forwards=True)
    world.finish(world.replicas["n1"].propose(b"1"))
    for _ in range(4):
        world.finish(restart(world, "n2").propose(b"1"))
    assert world.finish(world.replicas["n1"].propose(b"1")) == b"6"


@pytest.mark.parametrize("forwards", [False, True])
def test_any_bytes_are_a_command_and_none_is_an_answer(forwards):
    class Echo(Counter):
        def apply(self, first_index, bodies):
            return [body or None for body in bodies]

    world = Rehearsal(Echo, seed=1, forwards=forwards)
    for body in (b"", MARK, opening(b"n1"), bytes(4 << 20)):
        assert world.finish(world.leader().propose(body)) == body


@pytest.mark.parametrize("copies", [False, True])
def test_commands_wait_for_a_snapshot_unless_it_copies(copies):
    class Lazy(Counter):
        snapshot_copies = copies

        def snapshot(self):
            total = self.total
            yield from [b" ", b""] * 300
            yield b"%d" % (total if copies else self.total)

    world = Rehearsal(Lazy, seed=1, size=1)
    replica = world.leader()
    taking, count = replica.take_snapshot(), 0
    while not taking.is_over:
        count = int(world.finish(replica.propose(b"1")))
    assert (count > 10) == copies
    restart(world, "n1")
    assert int(world.finish(world.leader().ask(b""))) == count


@pytest.mark.parametrize("by_snapshot", [False, True])
def test_an_older_version_applies_no_newer_command_until_it_is_upgraded(by_snapshot):
    class New(Counter):
        command_version = 2

    kinds = [New, New, Counter, New]
    world = Rehearsal(lambda: kinds.pop(0)(), seed=1, settings=SHORT_LOG)
    world.cut_off = {"n3"}
    world.run(2)
    for _ in range(40 if by_snapshot else 1):
        total = world.finish(world.leader().propose(b"1"))
    world.cut_off = set()
    assert world.run_until(lambda: world.replicas["n3"].fenced)
    assert "command_version 2" in world.replicas["n3"].fenced.reason and world.machines["n3"].total == 0
    replica = restart(world, "n3")
    world.leader()
    assert world.finish(replica.ask(b"")) == total


def test_state_in_sqlite_is_neither_applied_twice_nor_restored_without_need(tmp_path, request):
    restored = []

    class Watched(Journal):
        def __init__(self):
            super().__init__(tmp_path / "state")
            request.addfinalizer(self.database.close)

        def restorer(self):
            restored.append(self.applied_index())
            return super().restorer()

    world = Rehearsal(Watched, seed=1, size=1, forwards=True, settings=SHORT_LOG)
    for count in range(1, 8):
        assert int(world.finish(restart(world, "n1").propose(b"row"))) == count
    assert not restored
    (tmp_path / "state").unlink()
    assert world.finish(restart(world, "n1").ask(b"")) == b"7" and restored == [0]
    world.disks["n1"] = MemoryStorage()
    with pytest.raises(StorageError, match="do not belong together"):
        restart(world, "n1")
