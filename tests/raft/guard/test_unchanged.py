"""A class that has served starts again although it is not deterministic, and each refusal has a way on."""

import re
import shutil
from itertools import count
from pathlib import Path

import pytest

from raft import ReplicaSettings, Verb, command
from raft.guard.peers import Peers
from raft.replicated.machine import ObjectMachine
from tests.raft.guard.seats import Seats, Shouting
from tests.raft.guard.world import NAMES, REFUSES, World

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
@pytest.mark.parametrize("seconds", [0, 1])
def test_a_first_timestamp_after_a_deterministic_time_survives_a_crash(tmp_path, size, seconds, caplog):
    with World(tmp_path, Careless, size=size) as world:
        world.at("n1").sell("1A", "Ann")
        world.run(1)
        world.at("n1").tell_time(True)
        world.at("n1").stamp()
        world.run(seconds)
        for _ in range(2):
            world.restart(*sorted(world.replicas), end="crash")
            assert world.states() == [{"1A": "Ann"}] * size
        assert ("event=divergence" if seconds and size > 1 else "event=replay_differs") in caplog.text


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


def test_a_copy_of_one_of_three_states_outvotes_nobody_until_all_have_agreed(tmp_path):
    with World(tmp_path, Careless) as world:
        world.at("n1").stamp()
        world.run(1)
        for behind, states in (("n3", 2), (None, 1)):
            stamps = {name: it.state.stamped for name, it in world.machines.items()}
            behind = behind or next(name for name in NAMES if stamps[name] != stamps["n3"])
            others = [name for name in NAMES if name != behind]
            world.stop(behind)
            world.at(others[0]).echo(1)
            world.restart(*others)
            world.start(behind)
            world.at(behind).echo(1)
            world.run(3)
            assert world.states() == [{}] * 3
            assert len({it.state.stamped for it in world.machines.values()}) == states
        world.machines["n1"].state.stamped = -1
        world.at("n2").echo(1)
        assert world.run_until(lambda: world.replicas["n1"].fenced)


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
        world.stop("n3")
        if advice == "renew()":
            shutil.rmtree(tmp_path / "n3")
            del world.founders["n3"]
        world.start("n3")
        if advice == "renew()":
            world.finish(world.replicas["n1"].change(Verb.RENEW, "n3"))
        assert world.states() == [{}] * 3


def test_the_advice_to_renew_mends_a_replica_that_refuses_its_replay(tmp_path):
    with World(tmp_path, Seats) as world:
        world.at("n1").sell("1A", "Ann")
        world.run(1)
        world.program = Shouting  # as if the command read the date
        world.restart("n3", end="crash")
        assert world.state("n3") == REFUSES
        assert "restart them cleanly" in world.replicas["n3"].fenced.reason
        for name in ("n1", "n2"):
            world.restart(name)
            world.state(name)
        world.stop("n3")
        shutil.rmtree(tmp_path / "n3")
        del world.founders["n3"]
        world.start("n3")
        world.state("n1")
        world.finish(world.replicas["n1"].change(Verb.RENEW, "n3"))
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


@pytest.mark.parametrize(
    ("first", "second", "end", "warnings"),
    [
        (Careless, Shouting, "crash", 3),
        (Careless, Seats, "stop", 0),
        (Careless, Careless, "crash", 0),
        (Seats, Careless, "crash", 0),
    ],
)
def test_only_a_replay_that_cannot_be_compared_gets_a_warning(tmp_path, caplog, first, second, end, warnings):
    """This module imports types that the module of `Seats` does not."""
    with World(tmp_path, first) as world:
        world.at("n1").sell("1A", "Ann")
        world.run(1)
        world.restart(*NAMES, program=second, end=end)
        assert world.states() == [{"1A": second().written("Ann")}] * 3
        assert len(re.findall(r"event=replay_unchecked .* lacks ReplicaSettings", caplog.text)) == warnings
