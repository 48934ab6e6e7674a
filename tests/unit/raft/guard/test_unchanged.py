"""A replay that changes the state is refused, one that does not is served, and each refusal has a way on."""

import re
from itertools import count
from pathlib import Path

import pytest

from raft import ReplicaSettings, command
from raft.guard.peers import Peers
from raft.replicated.machine import ObjectMachine
from tests.unit.raft.guard.seats import Seats, Shouting
from tests.unit.raft.guard.world import NAMES, REFUSES, World

CLOCK = count()


class Careless(Seats):
    @command
    def stamp(self):
        self.stamped = next(CLOCK)

    @command
    def tell_time(self, as_text):
        return str(next(CLOCK)) if as_text else next(CLOCK)

    @command
    def echo(self, value):
        return value

    @command
    def leak(self):
        return object()


def delete_what_the_refusal_names(world, name):
    (path,) = re.findall(r"delete (\S+)", world.replicas[name].fenced.reason)
    world.stop(name)
    Path(path).unlink()


def test_only_a_decision_has_a_mark_and_these_are_stored():
    machine = ObjectMachine(Careless())
    calls = [("echo", (each,)) for each in (True, False, -(10**5000), None, "a", 0.5, [1])]
    machine.apply(1, [machine.calls.encode(*it, {}) for it in [("sell", (1, "")), *calls, ("leak", ())]])
    assert [each.hex() for each in machine.marks[1:3]] == ["83dcefb8", "f4dbdf22"]
    assert len(set(machine.marks[:5])) == 5 and set(machine.marks[4:]) == {bytes(4)}


@pytest.mark.parametrize("size", [1, 2, 3])
def test_a_replay_that_moves_a_timestamp_is_refused_until_the_journals_are_deleted(tmp_path, size):
    with World(tmp_path, Careless, size=size) as world:
        world.at("n1").stamp()
        for _ in range(2):
            world.restart(*NAMES[:size], end="crash")
            assert world.states() == [REFUSES] * size
        reason = world.replicas["n1"].fenced.reason
        assert "the clock" in reason and ("renew()" in reason) == (size == 3)
        for name in NAMES[:size]:
            delete_what_the_refusal_names(world, name)
        for name in NAMES[:size]:
            world.start(name)
        assert world.state(world.leader().node_id) == {}


def test_a_lone_replica_refuses_a_changed_past_until_the_old_program_has_stopped_cleanly(tmp_path):
    with World(tmp_path, Seats, size=1) as world:
        world.at("n1").sell("1A", "Ann")
        world.restart("n1", program=Shouting, end="crash")
        assert world.states() == [REFUSES]
        for program in (Seats, Shouting):
            world.restart("n1", program=program)
            assert world.states() == [{"1A": "Ann"}]


def test_a_replica_that_got_a_snapshot_is_no_second_witness_of_its_state(tmp_path):
    with World(tmp_path, Careless) as world:
        world.states()
        world.stop("n3")
        world.at("n1").stamp()
        world.restart("n1", "n2")
        world.start("n3")
        for _ in range(2):
            world.run(3)
            assert world.states() == [{}] * 3
            world.restart(*NAMES)


@pytest.mark.parametrize("size", [1, 3])
def test_deleting_the_journal_accepts_a_command_that_returns_the_time(tmp_path, size):
    with World(tmp_path, Careless, size=size) as world:
        world.at("n1").tell_time(False)
        world.run(3)
        for name in NAMES[:size]:
            world.crash(name)
        for name in NAMES[:size]:  # each is its own only witness
            world.start(name)
            assert world.run_until(lambda name=name: world.replicas[name].fenced)
            delete_what_the_refusal_names(world, name)
        for name in NAMES[:size]:
            world.start(name)
            world.run(2)
        assert world.states() == [{}] * size


def test_deleting_one_journal_accepts_a_decision_against_a_peer(tmp_path, caplog):
    with World(tmp_path, Careless) as world:
        world.states()
        world.stop("n3")
        world.at("n1").tell_time(False)
        world.stop("n2")
        world.start("n3")
        assert world.state("n3") == REFUSES
        delete_what_the_refusal_names(world, "n3")
        world.start("n3")
        assert world.states() == [{}] * 2 and "event=replay_differs" in caplog.text


def test_a_decision_on_which_no_witnesses_agree_is_served_with_an_error(tmp_path, caplog):
    with World(tmp_path, Careless) as world:
        world.at("n1").tell_time(False)
        world.run(1)
        world.restart(*NAMES, end="crash")
        assert world.states() == [{}] * 3 and "event=replay_differs" in caplog.text


def test_an_agreed_state_counts_although_commands_followed_until_all_journals_are_deleted(tmp_path):
    with World(tmp_path, Careless) as world:
        world.at("n1").sell("1A", "Ann")
        world.run(1)
        world.at("n1").stamp()
        world.program = type("Both", (Shouting, Careless), {})
        world.restart(*NAMES, end="crash")
        assert world.states() == [REFUSES] * 3
        assert "before you start any" in world.replicas["n1"].fenced.reason
        for name in NAMES:
            delete_what_the_refusal_names(world, name)
        for name in NAMES:
            world.start(name)
        assert world.states() == [{"1A": "ANN"}] * 3


@pytest.mark.parametrize("advice", ["restart it", "renew()"])
def test_each_advice_mends_an_outvoted_replica(tmp_path, advice):
    with World(tmp_path, Careless) as world:
        world.states()
        world.machines["n3"].state.sold["1A"] = "nobody"
        world.at("n1").echo(1)
        assert world.run_until(lambda: world.replicas["n3"].fenced)
        assert advice in world.replicas["n3"].fenced.reason
        (world.renew if advice == "renew()" else world.restart)("n3")
        assert world.states() == [{}] * 3


def test_the_advice_to_renew_mends_a_replica_that_refuses_its_replay(tmp_path):
    with World(tmp_path, Seats) as world:
        world.at("n1").sell("1A", "Ann")
        world.run(1)
        world.program = Shouting  # as if the command read the date
        world.restart("n3", end="crash")
        assert world.state("n3") == REFUSES
        assert "renew()" in world.replicas["n3"].fenced.reason
        world.renew("n3")
        assert world.states() == [{"1A": "Ann"}] * 3


def test_the_first_call_does_not_expire_beside_peers_that_never_tell_their_records(tmp_path, monkeypatch):
    """As those of release 0.6. Time is simulated."""
    with World(tmp_path, Careless) as world:
        world.at("n1").echo(1)
        world.run(2)
        monkeypatch.setattr(Peers, "answer", lambda *_: None)
        world._settings = ReplicaSettings(election_timeout_seconds=4)
        name = next(name for name in NAMES if name != world.leader().node_id)
        world.restart(name, end="crash")
        assert world.at(name, 4).echo(2) == 2


def test_a_dropped_import_hides_no_changed_command(tmp_path):
    """This module imports types that the module of `Seats` does not."""
    with World(tmp_path, Careless) as world:
        world.at("n1").sell("1A", "Ann")
        world.run(1)
        world.restart(*NAMES, program=Shouting, end="crash")
        assert world.states() == [REFUSES] * 3
        world.restart(*NAMES, program=Seats)
        assert world.states() == [{"1A": "Ann"}] * 3


@pytest.mark.parametrize(
    ("first", "second", "end", "warnings"),
    [(Shouting, Seats, "crash", 3), (Shouting, Seats, "stop", 0), (Seats, Shouting, "crash", 0)],
)
def test_only_a_replay_that_cannot_be_compared_gets_a_warning(tmp_path, caplog, first, second, end, warnings):
    with World(tmp_path, first) as world:
        world.at("n1").sell("1A", "ANN")
        world.run(1)
        world.restart(*NAMES, program=second, end=end)
        assert world.states() == [{"1A": "ANN"}] * 3
        assert len(re.findall(r"event=replay_unchecked .* lacks self.notes", caplog.text)) == warnings
