"""Clusters with seeds in the simulator: all stories under faults, and what only a simulator can arrange."""

import pytest

from kvstore import protocol
from kvstore.base.codes import CLUSTER_VERSION
from kvstore.protocol.admin import (
    AddMember,
    DemoteMember,
    Initialise,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    WantVoters,
)
from kvstore.seeds import founding
from raft.actor_messages import NodeFenced
from tests.simulator.forming import stories
from tests.simulator.forming.simulated import DATA, SimulatedWorld
from tests.simulator.forming.world import NAMES, THREE, Seen
from tests.simulator.tracing import Violation


def has_alarm(world: SimulatedWorld, at: str, *alarm: str) -> None:
    world.until(f"{at} has {alarm}", lambda seen: alarm in seen.get(at, Seen()).alarms)


def change(world: SimulatedWorld, request) -> None:
    assert (result := world.ask(request))[0] == protocol.OK, result


def bend(world: SimulatedWorld, name: str) -> None:
    """The node's memory goes bad."""
    records = world.store_of(world.machines[name]).store._records
    key = min(records)
    records[key] = (key, b"wrong", *records[key][2:])


def aside(world: SimulatedWorld, name: str, copy: str) -> dict:
    folder = DATA / "aside" / copy
    return {
        path: data for path, data in world.machines[name].disk.contents().items() if folder in path.parents
    }


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("story", stories.STORIES)
def test_a_story(story, seed):
    stories.STORIES[story](SimulatedWorld(seed))


def test_founding_by_a_majority_is_seen(monkeypatch):
    def by_majority(view):
        heard = sorted({name for names in view.at_seeds.values() for name in names if name})
        return tuple(heard) if 2 * len(heard) > len(view.at_seeds) else founding.Wait("waits for n")

    world = SimulatedWorld(1, is_calm=True)
    world.founds_unasked = True
    stories.begin(world)
    monkeypatch.setattr(founding, "_hosts_of_seeds", by_majority)
    world.cut_off("n3")
    world.wipe("n1", "n2")
    world.start_in_any_order(["n1", "n2"])
    with pytest.raises(Violation, match="leads a second cluster"):
        world.wait(30)


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(
    "story",
    [stories.all_volumes_are_missing_and_return, stories.the_founders_are_wiped_while_the_other_voters_serve],
)
def test_founding_unasked_is_seen(world, story):
    world.founds_unasked = True
    with pytest.raises(Violation, match="leads a second cluster"):
        story(world)


def test_a_wiped_node_votes_again_within_ten_seconds_of_the_simulator(world):
    stories.begin(world)
    world.wipe("n2")
    world.start("n2")
    assert (
        world.until("n2 votes", lambda seen: seen["n2"].voters == {*THREE} and not seen["n2"].is_changing)
        < 10
    )


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("tenths", range(38, 52, 2))
@pytest.mark.parametrize("name", ["n1", "n3"])
def test_a_founding_is_finished_whenever_a_founder_loses_its_disk(world, name, tenths):
    for each in THREE:
        world.start(each)
    world.wait(1)
    world.try_init("n2")
    world.schedule.run_until(tenths / 10)
    world.wipe(name)
    world.start(name)
    world.settle(THREE)


def test_a_restore_begins_again_if_its_only_copy_is_lost(world):
    stories.begin_with_an_archive(world)
    world.await_archive()
    world.lose_all(THREE)
    world.start_in_any_order(THREE)
    world.schedule.run_until(world.schedule.now + 60, lambda: all(world.machines[n].serves for n in THREE))
    world.wipe("n1")
    world.start("n1")
    world.settle(THREE)


@pytest.mark.nightly
def test_a_member_that_calls_during_a_restore_stops_it(world):
    stories.begin_with_an_archive(world, "n4")
    world.await_archive()
    world.cut_off("n4")
    world.wipe(*THREE)
    world.restore_seconds = 20
    world.start_in_any_order(THREE)
    world.until("n1 restores", lambda seen: "it restores" in seen["n1"].waits_for)
    world.cut_off()
    world.stay_empty(THREE, "on n4, but no leader")


def test_an_empty_source_founds_nothing_unless_it_may(world):
    world.restores = True
    world.start_in_any_order(THREE)
    world.stay_empty(["n1"], "the source is empty")
    has_alarm(world, "n1", "node_waits", "n1")
    # Otherwise `doctor` takes a node that waits for one of an earlier release.
    assert world.machines["n1"].actor("gateway")._status()["newest_cluster_version"] == CLUSTER_VERSION


def test_two_inits_at_once_found_one_cluster_and_a_later_one_is_refused(world):
    world.is_one_name = True
    world.start_in_any_order(NAMES)
    world.wait(1)
    for name in ("n6", "n2"):
        world.machines[name].actor("gateway")._initialise(Initialise(bytes(16)))
    world.settle(NAMES[:5], ["n6"])
    world.cut_off("n1", "n2")
    world.wipe("n1")
    world.start("n1")
    world.wait(3)
    assert world.ask(Initialise(bytes(16)), "n1")[0] == protocol.CHANGE_REFUSED


@pytest.mark.nightly
def test_the_first_copy_aside_stays_and_a_second_rebuild_waits_for_a_day_or_an_operator(world, caplog):
    stories.begin(world)
    name = next(each for each in THREE if not world.look()[each].leads)

    def is_rebuilt(copies: int) -> None:
        world.until("a copy is aside", lambda seen: seen[name].aside == copies)
        world.settle(THREE)

    bend(world, name)
    is_rebuilt(1)
    first = aside(world, name, "first")
    assert DATA / "aside/first/fenced" in first
    bend(world, name)
    has_alarm(world, name, "node_waits", name)
    assert world.look()[name].aside == 1
    world.days += 1
    is_rebuilt(2)
    last = aside(world, name, "last")
    bend(world, name)
    has_alarm(world, name, "node_waits", name)
    caplog.set_level("INFO", "assent.seeds")
    caplog.clear()
    world.ask(ReplaceMember(name, name, ""))
    world.until("the last copy is replaced", lambda _: aside(world, name, "last") not in (last, {}))
    world.settle(THREE)
    assert aside(world, name, "first") == first
    assert [caplog.text.count(f"event=rebuild_{step} member={name}") for step in ("begun", "done")] == [1, 1]


@pytest.mark.nightly
def test_nodes_are_rebuilt_one_at_a_time_and_only_beside_a_healthy_majority(world):
    five = NAMES[:5]
    world.is_one_name, world.founders = True, five
    world.start_in_any_order(five)
    world.settle(five)
    world.wipe("n4", "n5")
    for name in ("n4", "n5"):
        world.start(name)
    for _ in range(80):
        world.wait(0.25)
        assert (
            world.leader() is None or len(world.leader().actor("gateway")._own_figures()["rebuilding"]) <= 1
        )
    world.settle(five)
    followers = [name for name in THREE if not world.look()[name].leads]
    world.kill("n4")
    world.kill("n5")
    world.until("a node leads", lambda _: world.leader())
    victim = next(name for name in followers if not world.look()[name].leads)
    world.post(victim, "gateway", NodeFenced(1, 2, 3, "its memory is bad", False))
    has_alarm(world, victim, "node_waits", victim)
    assert not world.look()[victim].aside


@pytest.mark.nightly
def test_two_nodes_with_one_name_do_not_take_turns(world):
    stories.begin(world)
    world.start("twin", name="n2")
    world.stay_empty(["twin"], "two nodes are named n2")
    has_alarm(world, "n1", "node_waits", "n2")
    world.kill("n2")
    world.until("the twin votes", lambda seen: seen["twin"].voters == {*THREE})
    world.start("n2")
    world.wait(10)
    world.kill("twin")
    world.wait(20)
    assert not world.look()["n2"].aside
    world.start("twin", name="n2")
    world.until("the twin votes", lambda seen: seen["twin"].voters == {*THREE})
    world.check_writes()


@pytest.mark.nightly
def test_a_copy_of_a_running_members_disk_gets_nothing_and_raises_an_alarm(world):
    stories.begin(world)
    name = next(each for each in THREE if not world.look()[each].leads)
    world.start("copy", name=name)
    world.kill("copy")
    world.machines["copy"].disk.put_back(world.machines[name].disk.image())
    world.start("copy", name=name)
    has_alarm(world, "n1", "node_waits", name)
    world.check_writes()
    assert len(world.store_of(world.machines["copy"]).store._records) < 30
    assert world.store_of(world.machines[name]).revision > 30
    leader = world.leader()
    told = leader.actor("gateway")._peers.client_endpoint
    for _ in range(20):
        world.wait(0.25)
        assert told(name) == world.machines[name].settings.advertised_client
    world.kill(next(each for each in THREE if each != name and world.machines[each] is not leader))
    world.check_writes()


@pytest.mark.nightly
def test_a_copy_that_has_met_the_member_takes_its_place_only_by_a_rebuild(world):
    stories.begin(world)
    world.start("copy", name="n2")
    world.kill("copy")
    world.machines["copy"].disk.put_back(world.machines["n2"].disk.image())
    world.start("copy", name="n2")
    has_alarm(world, "n1", "node_waits", "n2")
    world.kill("n2")
    world.until("the copy is rebuilt", lambda seen: seen["copy"].aside and seen["copy"].voters == {*THREE})
    world.check_writes()


@pytest.mark.nightly
def test_a_replacement_that_waits_for_a_silent_node_is_named_by_those_that_it_holds_up(world):
    stories.begin(world, "n4")
    world.kill("n4")
    world.wait(2)
    world.ask(ReplaceMember("n1", "n4", ""))
    world.wipe("n3")
    world.start("n3")
    world.stay_empty(["n3"], "n4 is to replace n1")
    has_alarm(world, "n1", "node_waits", "n3")
    has_alarm(world, "n1", "member_silent", "n4")
    status = world.leader().actor("gateway")._own_figures()
    assert (status["incoming"], status["outgoing"]) == (["n4"], ["n1"])
    change(world, RemoveMember("n4", False))
    world.settle(THREE)


@pytest.mark.nightly
def test_a_removed_name_is_not_admitted_and_a_learner_gets_its_vote(world):
    stories.begin(world, "n4")
    change(world, RemoveMember("n2", False))
    world.wipe("n2")
    world.start("n2")
    world.stay_empty(["n2"], "was removed")
    world.settle(["n1", "n3", "n4"])


@pytest.mark.nightly
def test_data_of_another_cluster_is_never_moved(world):
    other = SimulatedWorld(2, is_calm=True)
    stories.begin(other)
    other.kill("n3")
    other.damage("n3")
    stories.begin(world)
    world.kill("n3")
    world.swap_volume("n3", other.swap_volume("n3"))
    world.start("n3")
    has_alarm(world, "n1", "other_cluster", "n3")
    assert not world.look()["n3"].aside


@pytest.mark.nightly
@pytest.mark.parametrize("choice", ["add", "demote"])
def test_a_learner_that_an_operator_has_chosen_is_neither_promoted_nor_retired(world, choice):
    stories.begin(world, "n4")
    peer = world.machines["n4"].settings.peer
    change(world, AddMember("n4", peer, True) if choice == "add" else DemoteMember("n4", False))
    world.wipe("n4")
    world.start("n4")
    world.kill("n1")
    change(world, WantVoters(5))
    world.wait(30)
    world.start("n1")
    world.settle(THREE, ["n4"])
    change(world, WantVoters(3))
    world.kill("n4")
    has_alarm(world, "n1", "member_silent", "n4")
    assert world.look()["n1"].learners == {"n4"}


def test_an_operators_promotion_is_not_undone(world):
    stories.begin(world, "n4")
    change(world, PromoteMember("n4"))
    world.wait(10)
    world.settle(NAMES[:4])


@pytest.mark.nightly
def test_a_promotion_that_is_called_off_leaves_the_wanted_number(world):
    stories.begin(world, "n4", "n5")
    world.kill("n4")
    world.settle(THREE, ["n5"], retired=["n4"])
    world.ask(PromoteMember("n4"))
    world.wait(5)
    change(world, RemoveMember("n4", False))
    world.wait(5)
    world.settle(THREE, ["n5"])


@pytest.mark.nightly
def test_the_setting_counts_when_it_changes_and_a_restart_undoes_no_command(world):
    def restart(name: str, voters: int) -> None:
        world.kill(name)
        world.start(name, voters=voters)
        world.wait(5)

    world.start_in_any_order(NAMES[:5], voters=5)
    world.settle(NAMES[:5])
    change(world, WantVoters(3))
    restart("n1", 5)
    world.start("n6", voters=5)
    world.settle(THREE, NAMES[3:])
    restart("n2", 4)
    restart("n3", 5)
    world.settle(NAMES[:4], NAMES[4:])


@pytest.mark.nightly
def test_a_retired_learner_wakes_nobody_and_gets_no_frames(world):
    stories.begin(world, "n4")
    world.kill("n4")
    world.settle(THREE, retired=["n4"])
    world.wait(15)
    lost = world.leader().system.counters["peer_unreachable"]
    world.wait(70)
    assert world.leader().system.counters["peer_unreachable"] == lost
    assert not any(node.alarms for node in world.look().values())


@pytest.mark.nightly
def test_without_repair_an_operator_decides(world):
    world.start_in_any_order(NAMES[:4], no_repair=True)
    world.settle(THREE)
    world.wipe("n2")
    world.start("n2", no_repair=True)
    world.stay_empty(["n2", "n4"], "--no-repair")
    assert world.ask(WantVoters(4))[0] == protocol.CHANGE_REFUSED
    world.ask(ReplaceMember("n2", "n2", ""))
    world.settle(THREE)
    world.ask(AddMember("n4", world.machines["n4"].settings.peer, False))
    world.settle(NAMES[:4])
