"""Snapshots and comparisons come in time, and hold up calls for a small share of it. Time is simulated."""

import decimal

import pytest

from raft import Rehearsal, Replicated, command, query
from raft.guard.pace import REPLAY_SECONDS
from tests.unit.raft.guard.world import World


class Table(Replicated):
    CLOCK = None

    def __init__(self):
        self.rows, self.calls = list(range(30_000)), 0
        self.cache = dict.fromkeys(range(5000))

    @command
    def touch(self, seconds=0):
        self.calls += 1
        self.CLOCK.advance(seconds)

    @query
    def spoil(self):
        self.rows[5] = None

    @query
    def remember(self, key):
        self.cache[key] = None

    @query
    def state(self):
        return self.calls


class Till(Replicated):
    @command
    def charge(self, amount):
        return str(decimal.Decimal(amount).quantize(decimal.Decimal("0.01")))


def slow(world, seconds):
    """Lets each step of a snapshot or scan take a while. Returns the list of their times."""
    spent = []

    def timed(steps):
        for step in steps:
            world.clock.advance(seconds)
            spent.append(seconds)
            yield step

    for machine in world.machines.values():
        snapshot, scan = machine.snapshot, machine.scan
        machine.snapshot = lambda snapshot=snapshot: timed(snapshot())
        machine.scan = lambda places=None, scan=scan: timed(scan(places))
    return spent


@pytest.fixture
def make_world(tmp_path, monkeypatch):
    def make(**options):
        world = World(tmp_path, Table, **options)
        monkeypatch.setattr(Table, "CLOCK", world.clock)
        world.at("n1").touch()
        return world

    return make


@pytest.mark.nightly
def test_calls_wait_for_at_most_a_twentieth_of_the_time(make_world, caplog):
    with make_world(size=1, snapshot_interval_entries=1, max_log_bytes=1) as world:
        slow(world, 0.02)
        began, waited, pauses = world.clock.now(), 0.0, 0
        while (called := world.clock.now()) < began + 300:
            world.at("n1").touch()
            if (took := world.clock.now() - called) > 0.03:
                waited, pauses = waited + took, pauses + 1
            world.clock.advance(0.1)
        assert pauses > 10 and waited < 300 / 20
        assert "event=long_pause" in caplog.text and "forks=True" in caplog.text


def test_a_trickle_of_commands_does_not_hide_a_difference(make_world):
    with make_world() as world:
        world.run(2)
        world.at("n3").spoil()
        for _ in range(60):
            world.at("n1").touch()
            world.run(0.1)
        assert [name for name, replica in world.replicas.items() if replica.fenced] == ["n3"]


def test_a_query_that_changes_the_state_while_it_is_read_ends_no_replica(make_world, caplog):
    with make_world(size=1) as world:
        slow(world, 0.03)
        for key in range(1, 200):
            world.at("n1").remember(-key)
        assert "a query has changed the state" in caplog.text and world.state("n1") == 1


def test_an_idle_cluster_writes_nothing_after_one_comparison(make_world):
    with make_world() as world:
        indexes = []
        for _ in range(2):
            world.run(12)
            indexes.append(world.finish(world.replicas["n1"].status())["last_index"])
        assert indexes[0] == indexes[1]


def test_slow_commands_call_for_a_snapshot(make_world):
    with make_world(size=1) as world:
        for _ in range(int(REPLAY_SECONDS * 10) - 1):
            world.at("n1").touch(0.1)
        assert not world.snapshots("n1")
        for _ in range(5):
            world.at("n1").touch(0.1)
        assert world.run_until(lambda: world.snapshots("n1"))


def test_a_rehearsal_rounds_as_the_thread_of_a_replica_does():
    with decimal.localcontext(rounding=decimal.ROUND_HALF_UP):
        assert Rehearsal(Till, seed=1).at("n1").charge("0.125") == "0.12"
