"""What a replica of a class serves after a start with another program, and the way back."""

import shutil

import pytest

from raft import Expired, Fenced, StorageError, Verb, command, recover
from raft.actor_messages import Propose
from raft.guard import probation
from raft.guard.comparison import Comparison
from tests.unit.raft.guard.seats import Lenient, Seats, Shouting
from tests.unit.raft.guard.world import NAMES, REFUSES, World

SOLD = {"1A": "second"}


@pytest.fixture
def world(tmp_path):
    with World(tmp_path, Seats) as world:
        yield world


def sell(world, at="n1"):
    with pytest.raises(ValueError, match="no such name"):
        world.at(at).sell("1A", "two words")
    world.at(at).sell("1A", "second")


@pytest.mark.parametrize("program", [Lenient, Shouting])
def test_after_a_clean_stop_no_command_runs_again(world, program):
    sell(world)
    world.restart(*NAMES, program=program)
    assert world.states() == [SOLD] * 3


@pytest.mark.parametrize(
    ("size", "program", "text"),
    [(1, Lenient, "sell() has another"), (3, Lenient, "sell() has another"), (3, Shouting, "state differs")],
)
def test_a_replay_that_differs_serves_nobody_and_the_old_program_does(tmp_path, size, program, text):
    with World(tmp_path, Seats, size=size) as world:
        sell(world)
        world.states()
        names = sorted(world.replicas)
        for _ in range(2):  # a supervisor starts it again
            world.restart(*names, program=program, end="crash")
            with pytest.raises(Fenced, match="old program") as raised:
                world.at("n1").sell("2B", "third")
            assert text in str(raised.value)
            assert world.states() == [REFUSES] * size
            assert world.finish(world.replicas["n1"].status())["fenced"]["reason"] in str(raised.value)
        world.restart(*names)
        assert not world.snapshots("n1") and world.states() == [SOLD] * size
        world.restart(*names, program=program)
        assert world.states() == [SOLD] * size


class Noting(Seats):
    def written(self, buyer):
        self.last = buyer
        return buyer


class Declaring(Noting):
    def __init__(self):
        super().__init__()
        self.last = None


@pytest.mark.parametrize("names", [NAMES, NAMES[::-1]])
def test_after_a_clean_stop_an_equal_state_may_look_different(tmp_path, names):
    with World(tmp_path, Noting) as world:
        sell(world)
        world.restart(*names, program=Declaring)
        assert world.states() == [SOLD] * 3


def test_without_the_journals_a_replay_is_accepted(world):
    sell(world)
    for name in NAMES:
        world.crash(name)
        (world.path / name / "outcomes").unlink()
    for name in NAMES:
        world.start(name, Lenient)
    assert world.states() == [{"1A": "two words"}] * 3


@pytest.mark.parametrize("program", [Lenient, Shouting])
def test_one_peer_is_witness_enough_for_a_replica_that_catches_up(world, program):
    world.states()
    world.stop("n3")
    sell(world)
    world.run(1)
    world.stop("n2")
    world.start("n3", program)
    with pytest.raises(Fenced, match="at n1"):
        world.at("n3").state.local()
    world.restart("n3")
    assert world.states() == [SOLD] * 2


def test_a_replica_that_starts_cut_off_is_compared_once_it_is_reached(world):
    world.states()
    world.stop("n3")
    world.cut_off = {"n3"}
    sell(world)
    world.start("n3", Lenient)
    world.run(5 * probation.LONG_PATIENCE)
    assert world.at("n3").state.local() == {}
    world.cut_off = set()
    assert world.state("n3") == REFUSES


def test_a_local_query_never_shows_a_replay_half_way(world):
    sell(world)
    world.run(2)
    for name in NAMES:
        world.crash(name)
    world.start("n1")
    assert world.at("n1").state.local() == SOLD
    with pytest.raises(Expired):
        world.at("n1", 2).state()


def test_a_new_member_gets_the_snapshot_and_not_the_commands_of_an_earlier_program(world):
    sell(world)
    world.program = Lenient
    world.restart(*NAMES)
    world.start("n4")
    world.finish(world.leader().change(Verb.ADD_VOTER, "n4", addresses={"n4": "memory://n4"}))
    assert world.states() == [SOLD] * 4


def test_going_back_ends_a_fence_although_the_new_program_has_taken_snapshots(world, monkeypatch):
    sell(world)
    world.run(1)
    world.restart("n1", program=Shouting)
    world.run(1)
    former = world.snapshots("n1")
    with monkeypatch.context() as patch:
        patch.setattr(Comparison, "hear", lambda *_: None)  # as with a large state, it is found out late
        for seat in ("2B", "3C", "4D"):
            world.at("n1").sell(seat, "x")
            world.snapshot("n1")
    assert world.run_until(lambda: world.replicas["n1"].fenced)
    world.run(1)
    world.stop("n1")
    with pytest.raises(StorageError, match="another replica"):
        recover(world.path / "n1", {"n1": "memory://n1"})
    world.start("n1")
    world.states()
    assert world.snapshots("n1") == former
    assert world.states() == [SOLD | dict.fromkeys(("2B", "3C", "4D"), "x")] * 3


def test_a_snapshot_is_given_up_once_a_quorum_has_confirmed_the_next(world, monkeypatch):
    indexes = []
    with monkeypatch.context() as patch:
        patch.setattr(Comparison, "hear", lambda *_: None)
        for seat in "ABC":
            world.at("n1").sell(seat, "x")
            indexes.append(world.snapshot("n1"))
            world.run(0.1)
    assert world.snapshots("n1") == indexes[::2]
    world.run(7)
    assert world.snapshots("n1") == indexes[2:]


def test_a_fenced_replica_does_not_help_to_outvote_a_right_one(world):
    world.states()
    world.restart("n1", "n2", program=Shouting)
    world.states()
    world.cut_off = {"n2"}
    world.at("n3").sell("1A", "second")
    world.run(7)
    applier = world.replicas["n1"]._system._by_name["applier"].actor
    applier._refuse_to_serve(applier._comparison.judge_damage(1, ValueError("by hand")))
    world.run(6)
    world.cut_off = set()
    world.run(12)
    assert world.state("n3") == SOLD


def test_a_replica_that_refuses_can_be_renewed_with_the_new_program(world):
    world.states()
    world.crash("n3")
    sell(world)
    world.program = Lenient
    world.restart("n1", "n2")
    shutil.rmtree(world.path / "n3")
    del world.founders["n3"]
    world.start("n3")
    world.finish(world.replicas["n1"].change(Verb.RENEW, "n3"))
    assert world.states() == [SOLD] * 3


def test_a_clean_stop_stores_a_new_attribute_although_no_command_has_run(world):
    def with_limit(limit):
        return type("Limited", (Seats,), {"__init__": lambda self: vars(self).update(sold={}, limit=limit)})

    sell(world)
    world.run(1)
    for name in NAMES:
        world.restart(name, program=with_limit(10))
        world.states()
    world.restart(*NAMES, program=with_limit(20))
    assert world.states() == [SOLD] * 3
    assert [machine.state.limit for machine in world.machines.values()] == [10] * 3


def test_a_local_query_needs_no_majority_although_a_peer_is_ahead(tmp_path):
    with World(tmp_path, Seats, size=5) as world:
        world.states()
        world.stop("n1")
        sell(world, "n2")
        for name in ("n2", "n3", "n4", "n5"):
            world.stop(name)
        world.start("n2")
        world.start("n1")
        assert world.at("n1").state.local() == {}


def test_a_clean_stop_waits_for_a_command_that_a_slow_disk_has_put_off(world):
    sell(world)
    actor = world.leader()._system._by_name["replication"].actor
    last_index = actor._core.last_index
    actor._slow_disk.note_sync(actor.now() - 1.0, actor.now())
    actor._take_proposal(Propose([1 << 40], [1], [b"x"]))
    assert actor._core.last_index == last_index
    assert not actor.may_stop()
    assert actor._core.last_index == last_index + 1


def applier_of(world, name):
    return world.replicas[name]._system._by_name["applier"].actor


def lag(world, *names):
    """Lets their fingerprints stay behind, as those of a large state do. Returns what ends that."""
    late = [applier_of(world, name)._comparison for name in names]
    for each in late:
        each.glance = each.look_if_idle = lambda *_, **__: None
    return lambda: [delattr(each, "glance") for each in late]


BOTH = {"1A": "ANN", "2B": "Bob"}  # only the second sale tells the programs apart


def start_beside_a_late_peer(world, program, peer_program, *, end="stop", has_match=True):
    world.restart("n2", program=peer_program)
    world.states()
    world.run(1)
    catch_up = None if has_match else lag(world, "n3")
    world.restart("n1")
    world.at("n1").sell("1A", "ANN")
    world.run(1)
    getattr(world, end)("n1")
    world.run(1)
    catch_up = catch_up or lag(world, "n3")
    world.at("n2").sell("2B", "Bob")
    world.start("n1", program)
    return catch_up


@pytest.mark.parametrize("has_match", [True, False])
@pytest.mark.parametrize("end", ["stop", "crash"])
@pytest.mark.parametrize(("programs", "state"), [((Shouting, Seats), REFUSES), ((Seats, Shouting), BOTH)])
def test_a_peer_that_lags_behind_a_difference_is_asked_again(world, programs, state, end, has_match):
    catch_up = start_beside_a_late_peer(world, *programs, end=end, has_match=has_match)
    with pytest.raises(Expired):
        world.at("n1", 1).state()
    catch_up()
    assert world.state("n1") == state


def test_a_peer_that_tells_no_later_fingerprint_does_not_stop_a_right_replica(world):
    start_beside_a_late_peer(world, Seats, Shouting, end="crash")
    assert world.at("n1", 4).state() == BOTH


class Asked(Seats):
    @command
    def has(self, buyer):
        return buyer in self.sold.values()


def test_a_wrong_peer_that_answers_again_first_is_no_witness_of_later_outcomes(tmp_path):
    with World(tmp_path, Asked, size=5) as world:
        world.restart("n2", "n3", program=type("Both", (Shouting, Asked), {}))
        world.states()
        world.stop("n1")
        world.at("n2").sell("1A", "ANN")
        world.run(1)
        wrong, right = lag(world, "n3"), lag(world, "n4", "n5")
        world.at("n2").sell("2B", "Bob")
        world.start("n1")
        world.run(0.6)
        assert world.at("n5").has("Bob")
        wrong()
        world.run(0.6)
        right()
        assert world.state("n1") == BOTH


def test_a_second_answer_beyond_the_log_holds_no_local_query_up_without_a_leader(world):
    catch_up = start_beside_a_late_peer(world, Seats, Shouting)
    world.run(0.6)
    world.cut_off = {"n1"}
    world.at("n2").sell("3C", "CY")
    catch_up()
    world.run(0.3)
    guard = applier_of(world, "n1")
    guard._probation.hear("n3", applier_of(world, "n3")._journal.record)  # just before the link broke
    assert not guard._probation.second_question.peers
    assert world.at("n1").state.local() == BOTH
