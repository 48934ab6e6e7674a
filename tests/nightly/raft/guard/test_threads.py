"""Replicas of a class on threads and ports: clean stops, and the way back from a wrong snapshot."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

from kvstore.testing.ports import free_ports
from raft import Fenced, RaftError, ReplicaSettings, Replicated, command, query, replicate
from raft.guard.comparison import Comparison
from tests.unit.raft.deployment import until
from tests.unit.raft.guard.seats import Seats, Shouting
from tests.unit.raft.guard.world import NAMES


@pytest.fixture
def start(tmp_path):
    members = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3))}
    with ExitStack() as stack:
        yield lambda program, name, **options: stack.enter_context(
            replicate(
                program(), name, members=members, storage=tmp_path / name, timeout_seconds=60, **options
            )
        )


def test_the_old_program_goes_behind_a_snapshot_that_the_new_one_has_left(start, monkeypatch, caplog):
    one, two, three = start(Shouting, "n1"), start(Seats, "n2"), start(Seats, "n3")
    assert one.state() == two.state() == three.state() == {}
    with monkeypatch.context() as patch:
        patch.setattr(Comparison, "hear", lambda *_: None)  # it is stopped before it is found out
        two.sell("1A", "second")
        assert one.state() == {"1A": "SECOND"}
        one.replica.stop()
    assert two.state() == three.state() == {"1A": "second"}
    one = start(Seats, "n1")
    assert one.state() == {"1A": "second"}
    assert "event=snapshot_passed_over" in caplog.text
    one.sell("2B", "third")


def test_a_replica_refuses_no_matter_how_often_it_starts_over(start):
    two, three = start(Seats, "n2"), start(Seats, "n3")
    with start(Seats, "n1") as one:
        one.sell("1A", "first")
    two.sell("2B", "second")
    assert two.state() == three.state()
    with pytest.raises(Fenced, match="old program"):
        start(Shouting, "n1").state()


def test_replicas_that_stop_together_right_after_a_call_can_change_their_program(start):
    replicas = [start(Seats, name) for name in NAMES]
    assert [each.state() for each in replicas] == [{}] * 3
    replicas[0].sell("1A", "second")
    assert [each.state() for each in replicas] == [{"1A": "second"}] * 3
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda each: each.replica.stop(), replicas))
    assert [each.state() for each in [start(Shouting, name) for name in NAMES]] == [{"1A": "second"}] * 3


class Till(Replicated):
    PRICE = 1

    def __init__(self):
        self.total = 0

    @command
    def pay(self):
        self.total += self.PRICE
        return self.total

    @query
    def state(self):
        return self.total


class Dearer(Till):
    PRICE = 1_000_000


@pytest.mark.parametrize("together", [1, 3])
def test_a_stop_under_load_leaves_no_acknowledged_command_to_the_next_program(start, together):
    """The replica that was stopped last stays away, so no witness could make up for such a command."""
    patient = {"settings": ReplicaSettings(election_timeout_seconds=2)}
    replicas, told = [start(Till, name, **patient) for name in NAMES], []

    def pay(till):
        with suppress(RaftError):
            while True:
                told.append(till.pay())

    assert [each.state() for each in replicas] == [0] * 3
    with ThreadPoolExecutor(9) as callers, ThreadPoolExecutor(together) as stoppers:
        callers.map(pay, replicas * 3)
        until(lambda: len(told) > 300)
        list(stoppers.map(lambda each: each.replica.stop(), replicas))
    for till in [start(Dearer, name) for name in NAMES[:2]]:
        assert till.state() % Dearer.PRICE >= max(told)
