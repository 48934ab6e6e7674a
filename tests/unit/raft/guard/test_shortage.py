"""A call can fail in any way, and ends no replica. A lack of memory counts only if a quorum has it."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from raft import Expired, OutcomeUnknown, Replicated, command, query
from raft.guard.pace import SnapshotPace
from raft.replicated.machine import ObjectMachine
from tests.unit.raft.guard.world import NAMES, REFUSES, World


class Touchy(Exception):
    def __getattribute__(self, name):
        if name in ("args", "__dict__"):
            raise SystemExit(name)
        return super().__getattribute__(name)


class Halls(Replicated):
    MOST_SEATS = 1000

    def __init__(self):
        self.halls = []

    @command
    def open(self, seats):
        if seats > self.MOST_SEATS:
            raise MemoryError
        self.halls.append(seats)

    @command
    def descend(self):
        return self.descend()

    @command
    def fail(self, is_touchy):
        raise Touchy if is_touchy else KeyboardInterrupt

    @query
    def state(self, size=0):
        return self.halls + [None] * size


class Small(Halls):
    MOST_SEATS = 10


@pytest.fixture
def world(tmp_path):
    with World(tmp_path, Halls, trailing_entries=0) as world:
        world.at("n1").open(1)
        yield world


@pytest.mark.parametrize("absent", [(), ("n3",)])
def test_a_shortage_at_a_quorum_is_the_outcome_also_after_a_crash(world, absent):
    for name in absent:
        world.stop(name)
    with pytest.raises(MemoryError):
        world.at("n1").open(10**6)
    with pytest.raises(RecursionError):
        world.at("n2").descend()
    with pytest.raises(MemoryError):
        world.at("n1").state(10**15)
    world.at("n2").open(2)
    world.restart(*sorted(world.replicas), end="crash")
    for name in absent:
        world.start(name)
    assert world.states() == [[1, 2]] * 3


@pytest.mark.parametrize("short", [("n1",), ("n1", "n2")])
def test_a_success_anywhere_counts_and_those_that_were_short_refuse(world, short):
    world.restart(*short, program=Small)
    with pytest.raises(OutcomeUnknown):
        world.at("n1").open(100)
    assert world.states() == [REFUSES] * len(short) + [[1, 100]] * (3 - len(short))
    assert "Small.open() ran out of memory" in world.replicas["n1"].fenced.reason
    world.restart(*short)
    assert world.states() == [[1, 100]] * 3


def test_a_replica_with_more_memory_than_the_quorum_had_is_told_so(tmp_path):
    with World(tmp_path, Small) as world:
        world.states()
        world.stop("n3")
        with pytest.raises(MemoryError):
            world.at("n1").open(100)
        world.start("n3", Halls)
        assert world.states() == [[], [], REFUSES]
        assert "amount of memory" in world.replicas["n3"].fenced.reason


def test_a_replica_in_doubt_answers_nothing_and_raises_an_alarm(world, caplog):
    world.restart("n1", program=Small)
    world.states()
    world.replicas["n1"]._system._by_name["applier"].actor._peers.hear = lambda *_: None
    world.at("n2").open(100)
    world.run(1)
    with pytest.raises(Expired):
        world.at("n1", 11).state.local()
    assert "event=outcome_in_doubt" in caplog.text
    world.cut_off = {"n1"}  # the leader's snapshot ends the doubt
    world.run(3)
    world.at("n2").open(5)
    world.restart("n2", "n3")
    world.cut_off = set()
    assert world.states() == [[1, 100, 5]] * len(NAMES)


@pytest.mark.parametrize(("is_touchy", "error"), [(True, Touchy), (False, KeyboardInterrupt)])
def test_no_exception_leaves_a_command(is_touchy, error):
    machine = ObjectMachine(Halls())
    with ThreadPoolExecutor(1) as pool:
        (answer,) = pool.submit(machine.apply, 1, [machine.calls.encode("fail", (is_touchy,), {})]).result()
    try:
        machine.calls.outcome(answer)
    except BaseException as raised:
        kind = type(raised)
    assert kind is error


def test_a_replay_goes_on_if_no_other_replica_can_know_its_outcome(tmp_path, monkeypatch):
    """As after release 0.6, which has no journal, and takes a RecursionError for a plain outcome."""
    monkeypatch.setattr(SnapshotPace, "is_wanted", lambda _: False)
    with World(tmp_path, Halls) as world:
        with pytest.raises(RecursionError):
            world.at("n1").descend()
        world.at("n1").open(1)
        world.states()
        world.snapshot("n2")
        world.snapshot("n3")
        for name in NAMES:
            world.crash(name)
            (tmp_path / name / "outcomes").unlink()
        for name in NAMES:
            world.start(name)
        assert world.states() == [[1]] * 3
