"""Simulated clusters with seeds in which a node's disk is replaced, or its settings no longer fit."""

import pytest

from kvstore import protocol
from kvstore.gateway.cluster.membership_requests import ChangeVoters
from kvstore.protocol.admin import AddMember, MoveLeader, ReplaceMember
from tests.simulator.forming import stories
from tests.simulator.forming.world import NAMES, THREE, Seen


@pytest.mark.nightly
def test_a_stale_voter_is_not_elected_by_a_node_that_is_being_rebuilt(world):
    stories.begin(world, "n4")
    world.kill("n1")
    world.settle(["n2", "n3", "n4"], retired=["n1"])
    world.wipe("n3")
    world.start("n3")
    while not world.machines["n3"].serves:
        world.schedule.run_until(world.schedule.now + 0.001)
        assert world.schedule.now < 600
    leader = world.leader().label
    world.kill(leader)  # the other voter stays, and tells n1 and n3 who the members are now
    world.start("n1")
    for _ in range(80):
        world.step()
        assert world.leader() is None
    world.start(leader)
    world.settle(THREE, ["n4"])


@pytest.mark.nightly
@pytest.mark.parametrize("is_retired", [False, True])
def test_a_node_on_a_replaced_volume_asks_after_the_log_was_compacted(world, is_retired):
    stories.begin(world, "n4")
    name = "n4" if is_retired else "n3"
    world.kill(name)
    old = world.swap_volume(name)
    world.start(name)
    world.settle(THREE, ["n4"])
    world.kill(name)
    world.swap_volume(name, old)
    world.wait(20 if is_retired else 3)
    leader = world.leader().label
    world.kill(leader)
    world.start(leader)
    world.wait(5)
    world.start(name)
    world.until("an alarm", lambda seen: ("node_waits", name) in seen.get("n1", Seen()).alarms)
    assert world.ask(ReplaceMember(name, name, ""))[0] == protocol.OK
    world.settle(THREE, ["n4"])


@pytest.mark.nightly
def test_the_setting_of_a_new_node_takes_no_votes(world):
    stories.begin(world)
    world.start("n4", voters=1)
    world.wait(20)
    world.settle(THREE, ["n4"])


@pytest.mark.nightly
def test_the_setting_of_a_node_that_an_operator_has_added_takes_no_votes(world):
    stories.begin(world)
    assert world.ask(AddMember("n4", "tcp://10.9.9.9:7101", True))[0] == protocol.OK
    world.start("n4", voters=1)
    world.wait(20)
    world.settle(THREE, ["n4"])
    world.kill("n4")
    world.start("n4", voters=2)
    world.settle(["n1", "n2"], ["n3", "n4"])


@pytest.mark.nightly
@pytest.mark.parametrize("name", ["n1", "n2"])
def test_a_namesake_takes_a_stopped_members_place_only_when_asked(world, name):
    stories.begin(world)
    world.start("twin", name=name, spare_after_seconds=600)
    world.wait(15)
    world.kill(name)
    world.stay_empty(["twin"], f"member replace {name}")
    assert world.ask(ReplaceMember(name, name, ""))[0] == protocol.OK
    world.until("the twin votes", lambda seen: seen["twin"].voters == {*THREE})


def test_too_few_founders_are_no_alarm_on_a_node_that_founds_nothing(world):
    world.founders, world.founds_unasked = ("n1",), True
    world.start_in_any_order(THREE)
    world.settle(["n1"], ["n2", "n3"])
    world.want_voters(3)
    world.settle(THREE)
    world.kill("n2")
    world.start("n2", no_founding=True)
    world.kill("n1")
    world.start("n1", awaits_init=True)
    world.wait(10)
    alarms = {name: {alarm for alarm, _ in seen.alarms} for name, seen in world.look().items()}
    assert "founders_few" in alarms["n3"] - alarms["n2"] - alarms["n1"]


def test_a_new_node_finds_a_leader_that_is_no_seed(world):
    world.is_one_name, world.founders = False, ()
    stories.begin(world, "n4")
    world.want_voters(4)
    world.settle(NAMES[:4])
    assert world.ask(MoveLeader("n4"))[0] == protocol.OK
    world.start("n5")
    world.settle(NAMES[:4], ["n5"])
    assert world.leader().label == "n4"


def test_voters_that_are_no_seeds_find_each_other_at_new_addresses(world):
    world.is_one_name, world.founders = False, ()
    stories.begin(world, "n4", "n5")
    world.want_voters(5)
    world.settle(NAMES[:5])
    for name in NAMES[:5]:
        world.kill(name)
    for name in ("n4", "n5"):
        world.move(name)
        world.start(name)
    world.start("n3", priority=0)  # the only one that hears both cannot lead
    world.until("there is a leader", lambda seen: any(each.leads for each in seen.values()))


def test_a_founder_without_a_log_elects_one_that_has_restarted_during_a_change(world):
    stories.begin_with_an_archive(world)
    world.await_archive()
    world.lose_all(THREE)
    world.start_in_any_order(THREE)
    world.schedule.run_until(world.schedule.now + 60, lambda: world.machines["n3"].serves)
    world.kill("n3")
    world.until("a leader", lambda _: world.leader())
    world.wait(3)
    world.kill("n2")
    world.post("n1", "replication", ChangeVoters(1, 5))
    world.step()  # the change is logged, and cannot be committed
    world.kill("n1")
    world.start("n1")
    world.start("n3")
    world.until("a leader", lambda _: world.leader())
