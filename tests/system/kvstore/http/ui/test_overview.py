"""What the page says of a cluster: in words, and in numbers."""

import json

import pytest

from kvstore.client.results import Alarm
from kvstore.http.monitor.observation_types import Happening, Second, SeenNode
from kvstore.http.monitor.problems import problems
from kvstore.http.monitor.rates import Rates
from kvstore.http.ui.overview_data import MAX_POINTS, overview
from kvstore.protocol.remedies import REMEDIES
from tests.system.web.pretended_clusters import (
    all_well,
    disk_full,
    leader_lost,
    member_down,
    node,
    silent,
)
lazy from kvstore.cli import COMMANDS

NOW = 1_800_000_000.0


def shown(seen, **options):
    answer = overview(seen.nodes, seen.happenings, seen.seconds, NOW, **options)
    return json.loads(json.dumps(answer))


def names(nodes):
    return [(found.name, found.subject) for found in problems(nodes, NOW)]


def test_all_is_well():
    answer = shown(all_well(NOW))
    assert (answer["level"], answer["headline"], answer["findings"]) == ("well", "All is well", [])
    assert answer["summary"] == "n1 leads. 3 of 3 nodes answer. The cluster can survive the loss of one node."
    assert [(row["name"], row["role"], row["behind"]) for row in answer["nodes"]] == [
        ("n1", "leader", 0),
        ("n2", "follower", 0),
        ("n3", "follower", 0),
    ]


def test_before_the_nodes_were_asked_nothing_is_said_of_them():
    answer = overview([], [], [], NOW)
    assert (answer["level"], answer["findings"]) == ("unknown", [])


def test_a_silent_member_is_a_warning_with_the_command_that_replaces_it():
    answer = shown(member_down(NOW))
    assert (answer["level"], answer["headline"]) == ("warning", "n2 does not answer")
    first, second = answer["findings"]
    assert first["command"] == "assent member replace n2"
    assert first["since"] == int(NOW - 412)
    assert second["name"] == "quorum_at_risk"
    assert answer["summary"].endswith("2 of 3 nodes answer. The cluster cannot survive the loss of a node.")


def test_nobody_has_to_replace_a_voter_whose_place_a_spare_takes():
    members = {"n1": "voter", "n2": "voter", "n3": "voter", "n4": "spare"}
    led = [node(name, NOW, members=members, spare_after_seconds=600) for name in ("n1", "n3")]
    down = silent(node("n2", NOW), NOW, 60)
    spare = node("n4", NOW, members=members, member="spare")
    [found] = problems([*led, down, spare], NOW)
    assert found.advice == "Start it again. Otherwise a spare takes its place after 10 min: n4."
    assert found.command == ""
    [found] = problems([*led, down, silent(spare, NOW, 60)], NOW)[:1]
    assert found.command == "assent member replace n2"


def test_nobody_is_told_to_replace_a_node_while_there_is_no_leader_to_do_it():
    left = node("n1", NOW, leader=None)
    lost = [silent(node(name, NOW), NOW, 90) for name in ("n2", "n3")]
    first, *others = problems([left, *lost], NOW)
    assert first.name == "no_leader"
    advice = [(found.subject, found.advice, found.command) for found in others]
    assert advice == [(name, "Start it again, with the data that it has.", "") for name in ("n2", "n3")]


def test_a_silent_node_is_seen_before_there_is_an_alarm():
    nodes = all_well(NOW).nodes
    assert names([*nodes[:2], silent(nodes[2], NOW, 2)]) == []  # one answer may be late
    assert names([*nodes[:2], silent(nodes[2], NOW, 4)]) == [("member_silent", "n3")]


def test_without_a_leader_the_headline_says_so():
    answer = shown(leader_lost(NOW))
    assert (answer["level"], answer["headline"]) == ("bad", "No leader: nothing can be written")
    assert answer["findings"][0]["since"] == NOW - 7  # when the last one was seen
    assert answer["summary"] == "No leader answers. 1 of 3 nodes answer."
    assert [node["behind"] for node in answer["nodes"]] == [None] * 3, "only a leader knows the newest entry"


def test_a_full_disk_comes_with_the_newest_revision_to_compact():
    answer = shown(disk_full(NOW))
    assert [found["command"] for found in answer["findings"]] == ["assent compact 171033 --log"]
    assert [row["level"] for row in answer["nodes"]] == ["well", "well", "bad"]


def test_no_node_answers():
    nodes = [silent(each, NOW, 30) for each in all_well(NOW).nodes]
    assert names(nodes) == [("no_answer", "")]
    assert [row["level"] for row in overview(nodes, [], [], NOW)["nodes"]] == ["bad"] * 3


def test_a_node_that_is_cut_off_is_not_believed_about_the_others():
    others = tuple(Alarm("member_silent", name, "", 5) for name in ("n1", "n2"))
    alone = node("n3", NOW, leader=None, alarms=(Alarm("no_leader", "n3", "it knows no leader", 5), *others))
    led = [node(name, NOW, alarms=(Alarm("member_silent", "n3", "", 5),)) for name in ("n1", "n2")]
    assert names([*led, alone]) == [("cut_off", "n3")]
    assert overview([*led, alone], [], [], NOW)["summary"].endswith(
        "The cluster cannot survive the loss of a node."
    )


@pytest.mark.parametrize("answer_seconds", [None, 0.001], ids=["the poll has failed", "it is under way"])
def test_the_node_that_is_left_is_not_blamed_by_the_last_answers_of_stopped_ones(answer_seconds):
    stopped = [
        node(name, NOW - 1, leader="n2")._replace(answer_seconds=answer_seconds) for name in ("n2", "n3")
    ]
    assert names([node("n1", NOW, leader=None), *stopped]) == []


def test_an_alarm_whose_cause_is_seen_to_be_over_is_not_shown():
    """A node ends its alarms some seconds later."""
    without = node("n1", NOW, alarms=(Alarm("no_leader", "n1", "", 5), Alarm("member_silent", "n3", "", 5)))
    without = without._replace(metrics={"peer_reachable": {"n2": 1, "n3": 1}})
    assert names([without, node("n2", NOW), node("n3", NOW)]) == []


def test_a_leader_of_an_earlier_term_does_not_lead():
    former = node("n1", NOW, leader="n1", term=6)
    nodes = [former, node("n2", NOW, leader="n2"), node("n3", NOW, leader="n2")]
    assert overview(nodes, [], [], NOW)["summary"].startswith("n2 leads.")


def test_a_node_that_the_leader_hears_is_only_out_of_reach():
    nodes = all_well(NOW).nodes
    leader = nodes[0]._replace(metrics={"peer_reachable": {"n2": 1, "n3": 0}})
    assert names([leader, *(silent(each, NOW, 12) for each in nodes[1:])]) == [
        ("member_silent", "n3"),
        ("unreachable", "n2"),
    ]


def test_a_connection_that_fails_in_one_direction_is_seen():
    nodes = all_well(NOW).nodes
    nodes[0] = nodes[0]._replace(metrics={"peer_reachable": {"n2": 1, "n3": 0}})
    [found] = problems(nodes, NOW)
    assert (found.name, found.subject, found.title) == ("cut_link", "n3", "n1 cannot hear n3")
    nodes[1] = nodes[1]._replace(metrics={"peer_reachable": {"n1": 1, "n3": 0}})
    [found] = problems(nodes, NOW)
    assert (found.name, found.title) == ("cut_off", "n3 is cut off from other members")


def test_a_leader_that_one_node_cannot_hear_is_not_cut_off():
    alarm = Alarm("member_silent", "n1", "nothing is heard from n1", 5)
    nodes = all_well(NOW).nodes
    nodes[2] = node("n3", NOW, alarms=(alarm,))._replace(metrics={"peer_reachable": {"n1": 0, "n2": 1}})
    [found] = problems(nodes, NOW)
    assert (found.title, found.since) == ("n3 cannot hear n1", 5)


def test_nodes_get_a_moment_to_notice_who_is_back_and_who_leads():
    deaf = node("n2", NOW)._replace(metrics={"peer_reachable": {"n1": 0, "n3": 1}})
    nodes = [node("n1", NOW), deaf, node("n3", NOW, leader=None)]
    back = Happening("silent", "n2", "", NOW - 60, NOW - 1)
    elected = Happening("leader", "n1", "term 8", NOW - 1)

    def cut_off(*happenings):
        return [found.subject for found in problems(nodes, NOW, happenings)]

    assert cut_off() == ["n1", "n3"]
    assert cut_off(back) == ["n3"]
    assert cut_off(elected) == []
    assert cut_off(elected._replace(began_at=NOW - 5)) == ["n1", "n3"]


def test_nodes_without_a_cluster_wait_to_be_added_or_for_all():
    free = node("n4", NOW, leader=None, role="waiting", member="waiting", members={})
    assert names([free]) == [("no_cluster", "")]
    [found] = problems([*all_well(NOW).nodes, free], NOW)
    assert found.command == "assent member add n4 tcp://10.0.0.4:7101"


@pytest.mark.parametrize(("reason", "asks"), [("run `assent cluster init`", True), ("it restores", False)])
def test_the_page_shows_the_command_that_nodes_with_seeds_wait_for(reason, asks):
    empty = {"leader": None, "role": "waiting", "member": "waiting", "members": {}, "has_seeds": True}
    commands = [found.command for found in problems([node("n1", NOW, **empty, waits_for=reason)], NOW)]
    assert commands == ["assent cluster init"] * asks + ["assent status"]


@pytest.mark.parametrize("alarms", [(), (Alarm("refused", "n3", "n1 ignores n3", 5),)])
def test_a_member_that_lost_its_disk_is_to_be_replaced_not_added(alarms):
    lost = node("n3", NOW, leader=None, member="waiting", refused_by={"n1": "another disk"}, alarms=alarms)
    [found] = problems([node("n1", NOW), node("n2", NOW), lost], NOW)
    assert found.command == "assent member replace n3"


def test_an_endpoint_that_never_answered_is_named_by_its_address():
    unnamed = SeenNode("", "tcp://10.0.0.9:7001")
    assert names([*all_well(NOW).nodes, unnamed]) == [("member_silent", "tcp://10.0.0.9:7001")]


def test_an_alarm_that_this_version_does_not_know_is_shown_in_its_own_words():
    nodes = [node("n1", NOW, alarms=(Alarm("too_hot", "n1", "n1 is {hot}", 5),))]
    [found] = problems(nodes, NOW)
    assert (found.title, found.level) == ("n1 is {hot}", "warning")


def test_a_lone_node_is_called_the_only_one():
    answer = overview([node("n1", NOW, members={"n1": "voter"})], [], [], NOW)
    assert answer["summary"] == "n1 leads. It is the only node."


@pytest.mark.parametrize("role", ["learner", "spare"])
def test_a_learner_is_called_one(role):
    members = {"n1": "voter", "n2": role}
    nodes = [node("n1", NOW, members=members), node("n2", NOW, members=members, member=role)]
    answer = overview(nodes, [], [], NOW)
    assert [row["role"] for row in answer["nodes"]] == ["leader", role]
    assert answer["summary"] == "n1 leads. 2 of 2 nodes answer."


@pytest.mark.parametrize(
    ("span", "step", "points"), [(300, 1, 300), (3600, 10, 360), (10**9, 10, 360), (0, 1, 1)]
)
def test_curves_have_a_bounded_number_of_points(span, step, points):
    rates = shown(all_well(NOW), span_seconds=span)["rates"]
    assert (rates["step"], len(rates["writes"]), rates["began"]) == (step, points, NOW - step * points)
    assert points <= MAX_POINTS


def test_a_young_process_shows_the_last_minutes_and_another_one_an_hour():
    seen = all_well(NOW)
    assert shown(seen)["rates"]["step"] == 10
    seen.seconds = seen.seconds[-600:]
    assert shown(seen)["rates"]["step"] == 1


def test_a_step_has_the_mean_rate_and_the_worst_latency():
    seconds = [
        Second(int(NOW) - 9, 10, 0, 0.5, None),
        Second(int(NOW) - 8, 20, 1, 0.25, None),
        Second(int(NOW) - 5000, 99, 99, 9.0, 9.0),
    ]
    rates = overview([], [], sorted(seconds), NOW, span_seconds=3600)["rates"]
    assert rates["writes"][-1] == 15
    assert rates["reads"][-1] == 0.5
    assert rates["write_seconds"][-1] == 0.5
    assert rates["read_seconds"] == [None] * 360
    assert rates["writes"][:-1] == [None] * 359


def test_the_newest_step_is_shown_while_it_lasts():
    seconds = [Second(int(NOW) + 1, 0, 0), Second(int(NOW) + 2, 5, 0)]
    assert overview([], [], seconds, NOW + 3, span_seconds=3600)["rates"]["writes"][-1] == 2.5
    assert overview([], [], seconds, NOW + 3, span_seconds=300)["rates"]["writes"][-2:] == [0, 5]


def test_happenings_are_in_order_whatever_order_they_come_in():
    happenings = [Happening("leader", "n2", "", NOW - 5), Happening("leader", "n1", "", NOW - 9, NOW - 5)]
    assert [each["subject"] for each in overview([], happenings, [], NOW)["happenings"]] == ["n1", "n2"]


def test_every_remedy_names_a_command_that_exists():

    for remedy in REMEDIES.values():
        if remedy.command:
            program, name, *_ = remedy.command.split()
            assert program == "assent"
            assert name in COMMANDS, remedy.command


def test_a_voter_that_answers_but_takes_no_part_is_no_reserve():
    for changes in (
        {"fenced": {"reason": "its state differs"}},
        {"member": "waiting", "leader": None},
        {"alarms": (Alarm("refused", "n3", "n1 ignores n3", 5),)},
    ):
        nodes = [node("n1", NOW), node("n2", NOW), node("n3", NOW, **changes)]
        assert overview(nodes, [], [], NOW)["summary"].endswith(
            "3 nodes answer. The cluster cannot survive the loss of a node."
        )


def test_the_curve_of_errors_has_refusals_of_all_kinds_but_not_the_way_to_the_leader():
    def seen(at: float, count: int) -> SeenNode:
        codes = {"ok": 9 * count, "not_leader": 5 * count, "overloaded": count}
        counted = {"client_requests_total": {"write": codes, "read": {"no_leader": 2 * count}}}
        return SeenNode("n1", "", None, counted, at)

    rates = Rates()
    rates.note([(seen(NOW - 2, 10), seen(NOW, 30))], NOW)
    assert overview([], [], rates.seconds, NOW + 1)["rates"]["refused"][-1] == 30
