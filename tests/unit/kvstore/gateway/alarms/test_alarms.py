"""Alarms: what is one, when it begins, and that it ends by itself."""

import re
from types import SimpleNamespace
from typing import Any

import pytest

import kvstore.node.wiring
from kvstore.client.results import Alarm, decode_status
from kvstore.gateway.alarms.alarm_list import ALARMS, GONE_SECONDS, AlarmList, ClusterHealth, member_causes
from kvstore.gateway.alarms.monitor import AlarmMonitor
from kvstore.gateway.cluster.founder_checks import Founders, founder_causes, founders_at
from kvstore.gateway.monitoring.usage_report import UsageReport
from kvstore.protocol.limits import Bound
from kvstore.protocol.member_notes import Note, with_note
from kvstore.protocol.remedies import AlarmCause, remedy_name
from kvstore.state_machine.alarms import store_causes
from kvstore.state_machine.state_machine import StoreMachine
from raft import Configuration
from raft.applier.fingerprint_comparison import CHECK_EVERY
from tests.harness import memory_cluster
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.node.fenced_cluster import Bendable, FencedCluster
from tests.unit.project.tree import ROOT

FIVE = Configuration({"n1", "n2", "n3", "n4", "n5"})
SILENT = [AlarmCause("member_silent", "n2", "nothing is heard from n2")]


def view(**changes: Any) -> ClusterHealth:
    """What n1 sees of five nodes that are well, but for these changes."""
    whole = ClusterHealth("n1", FIVE, "n1")
    assert not any(member_causes(whole))
    return whole._replace(**changes)


def names(**changes: Any) -> list[tuple[str, str]]:
    if "silent" in changes:
        changes["silent"] = dict.fromkeys(changes["silent"], 70.0)
    return sorted(cause[:2] for cause in member_causes(view(**changes)))


def founder_names(founders: Founders, configuration: Configuration = FIVE) -> list[tuple[str, str]]:
    return [cause[:2] for cause in founder_causes("n1", founders, configuration)]


def listed(alarms: AlarmList) -> list[tuple[str, str]]:
    return [(name, subject) for name, subject, *_ in alarms.listed()]


# ---------------------------------------------------------------- what is wrong


def test_each_alarm_has_an_owner_that_yields_it_and_each_cause_has_a_row() -> None:
    sources = (file.read_text(encoding="utf-8") for file in (ROOT / "kvstore").rglob("*.py"))
    assert {
        name for text in sources for name in re.findall(r'\bAlarmCause\(\s*"(\w+)"', text)
    } == ALARMS.keys()


def test_each_fault_between_the_members_is_a_cause() -> None:
    assert names(
        leader_id=None,
        silent=["n2", "n3"],
        differing=["n4"],
        refused_by={"n5": "it knows n1 with another data directory"},
        fenced="a majority of the voters has another state",
        is_open=True,
        clock_offsets_ms={"n2": 6000, "n3": 0},
        waiting={"n6": "two nodes are named n6"},
        strangers={"n7": 9},
    ) == [
        *(("clock_wrong", "n2"), ("divergence", "n4"), ("fenced", "n1"), ("insecure", "n1")),
        *(("member_silent", "n2"), ("member_silent", "n3"), ("no_leader", "n1"), ("node_waits", "n6")),
        *(("other_cluster", "n7"), ("quorum_at_risk", ""), ("refused", "n1")),
    ]


def test_a_node_that_was_removed_has_no_alarm() -> None:
    monitor = SimpleNamespace(
        _host=SimpleNamespace(node="n1"),
        _alarms=AlarmList(float),
        _causes=lambda now: [AlarmCause("fenced", "n1", "")],
    )
    for role, count in ("removed", 0), ("voter", 1):
        monitor._membership = SimpleNamespace(role_of=lambda node, role=role: role)
        AlarmMonitor.evaluate(monitor, 0.0)
        assert len(monitor._alarms.listed()) == count


def test_a_failure_that_the_cluster_would_not_survive_is_told_after_the_first_one() -> None:
    assert names(silent=["n2"]) == [("member_silent", "n2")]
    assert ("quorum_at_risk", "") in names(silent=["n2", "n3"])
    assert ("quorum_at_risk", "") not in names(silent=["n2", "n3", "n4"]), "it has stopped already"
    assert names(configuration=Configuration({"n1"})) == [], "nobody can repair that it is small"
    learner = Configuration({"n1", "n3", "n4"}, {"n2"})
    assert names(configuration=learner, silent=["n2"]) == [("member_silent", "n2")]


def test_nobody_is_told_of_a_silent_voter_whose_place_a_spare_takes() -> None:
    spares = Configuration(FIVE.voters, {"s1", "s2"})
    options: dict[str, Any] = {"configuration": spares, "spares": ["s1", "s2"], "spare_after_seconds": 100.0}
    assert names(**options, silent=["n2", "n3"]) == []
    assert names(**options, silent=["n2", "n3", "s1"]) != []
    assert names(**options, silent=["n2", "n3"], leader_id=None) != [("no_leader", "n1")]
    options["spare_after_seconds"] = 60.0  # it should have done so
    assert names(**options, silent=["n2"]) == [("member_silent", "n2")]


def test_a_node_that_waits_to_be_added_misses_nobody() -> None:
    assert names(configuration=Configuration(), leader_id=None) == []


# ---------------------------------------------------------------- when it is an alarm


def test_a_cause_is_an_alarm_once_it_has_lasted_and_until_it_is_gone_for_a_while() -> None:
    alarms = AlarmList(lambda: 1_700_000_000.9)
    for second in range(60):
        alarms.evaluate(SILENT, second)
        assert alarms.listed() == []
    alarms.evaluate(SILENT, 60)
    assert alarms.listed() == [("member_silent", "n2", "nothing is heard from n2", 1_700_000_000)]
    alarms.evaluate([], 61)
    alarms.evaluate(SILENT, 62)
    for second in range(63, 62 + int(GONE_SECONDS)):
        alarms.evaluate([], second)
        assert listed(alarms) == [("member_silent", "n2")]
    alarms.evaluate([], 62 + GONE_SECONDS)
    assert alarms.listed() == []


def test_what_comes_and_goes_is_no_alarm() -> None:
    alarms = AlarmList(lambda: 0.0)
    for second in range(600):
        alarms.evaluate(
            [AlarmCause("quorum_at_risk", "", "a rolling restart")] if second % 50 else [], second
        )
        assert alarms.listed() == []


@pytest.mark.parametrize(("up_seconds", "is_told"), [(3, True), (20, True), (40, False)])
def test_a_node_that_keeps_crashing_is_told_of(up_seconds: int, is_told: bool) -> None:
    alarms = AlarmList(lambda: 0.0)
    for second, causes in enumerate(([[]] * up_seconds + [SILENT] * 35) * 4):
        alarms.evaluate(causes, second)
    assert bool(alarms.listed()) == is_told


def test_the_time_in_which_the_node_did_not_run_does_not_count() -> None:
    alarms = AlarmList(lambda: 0.0)
    alarms.evaluate(SILENT, 1.0)
    alarms.evaluate(SILENT, 3600.0)
    assert alarms.listed() == []


# ---------------------------------------------------------------- of whole nodes


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> FencedCluster:
    monkeypatch.setattr(kvstore.node.wiring, "StoreMachine", Bendable)
    monkeypatch.setattr(memory_cluster, "STEP_SECONDS", 0.04)  # less than a heartbeat interval
    made = FencedCluster(seed=3)
    made.leader()
    return made


def alarms_of(cluster: MemoryCluster, name: str) -> list[tuple[str, str]]:
    status = decode_status([0, cluster.status(name)])
    assert all(isinstance(alarm, Alarm) and alarm.text and alarm.since for alarm in status.alarms)
    return [(alarm.name, alarm.subject) for alarm in status.alarms]


def test_the_others_miss_a_member_that_stopped_and_are_content_when_it_is_back(
    cluster: FencedCluster,
) -> None:
    lost = next(name for name in cluster.names if name != cluster.leader())
    cluster.crash(lost)
    cluster.run(ALARMS["member_silent"] / 2)
    for name in cluster.systems:
        assert alarms_of(cluster, name) == []
    cluster.run(ALARMS["member_silent"])
    for name in cluster.systems:
        assert alarms_of(cluster, name) == [("member_silent", lost), ("quorum_at_risk", "")]
    cluster.start(lost)
    cluster.run(GONE_SECONDS + 5.0)
    for name in cluster.names:
        assert alarms_of(cluster, name) == []


def test_a_node_that_is_left_alone_knows_no_leader(cluster: FencedCluster) -> None:
    last, *others = cluster.names
    for name in others:
        cluster.crash(name)
    cluster.run(ALARMS["no_leader"] + 5.0)
    assert alarms_of(cluster, last) == [("no_leader", last)]
    for name in others:
        cluster.start(name)
    cluster.run(GONE_SECONDS + 5.0)
    assert alarms_of(cluster, last) == []


def test_a_fenced_node_says_so_at_once_and_the_others_that_it_differs(cluster: FencedCluster) -> None:
    bent = next(name for name in cluster.names if name != cluster.leader())
    cluster.bend(bent)
    cluster.write(CHECK_EVERY)
    cluster.run(3.0)
    assert alarms_of(cluster, bent) == [("fenced", bent)]
    cluster.run(ALARMS["divergence"])
    for name in cluster.names:
        assert alarms_of(cluster, name) == [("fenced", bent) if name == bent else ("divergence", bent)]


def test_alarms_that_make_no_sense_are_left_out() -> None:
    status = MemoryCluster(seed=1, size=1).status("n1")
    good = ["space_low", "n2", "the disk of n2 is nearly full", 1_700_000_000]
    for alarms, known in (([good, ["short"], 5, [*good[:3], "late"], [*good, "new"]], 2), (None, 0), (7, 0)):
        assert decode_status([0, {**status, "alarms": alarms}]).alarms == (Alarm(*good),) * known  # type: ignore[arg-type]


@pytest.mark.parametrize(("kind", "remedy"), [("quota_keys", "quota_near"), ("leases", "limit_near")])
def test_a_full_path_has_another_remedy_than_a_greedy_user(kind: str, remedy: str) -> None:
    owner = SimpleNamespace(nearly_full=lambda now: [Bound(kind, "/app", 9, 10, "web", 9)])
    [(name, subject, text)] = UsageReport.causes(owner, 0.0)
    assert (subject, remedy_name(name, subject, text)) == (kind, remedy)


def test_founders_must_be_a_majority_of_the_voters_also_while_one_is_rebuilt() -> None:
    three = Founders(["n1", "n2", "n3"])
    assert founder_names(three) == []
    assert founder_names(Founders(["n1", "n2"])) == [("founders_few", "n1")]
    for note, found in (Note(founder=1, auto=1), []), (Note(founder=1), [("founders_few", "n1")]):
        now = Configuration(FIVE.voters - {"n3"}, {"n3"}, addresses={"n3": with_note("tcp://n3:1", note)})
        assert founder_names(three, configuration=now) == found


@pytest.mark.parametrize(
    ("listed_names", "voters", "is_raised"),
    [
        ("123", "123", False),
        ("123", "1234", False),
        ("123", "12345", True),
        ("12", "12345", True),
        ("1", "12", False),
        ("1", "123", True),
        ("123", "1", True),
        ("123", "134", True),
        ("", "123", False),
        ("123", "", False),
    ],
)
def test_a_list_is_reported_if_the_voters_can_do_without_a_majority_of_it(listed_names, voters, is_raised):
    found = founder_names(Founders([*listed_names], setting="--cluster"), Configuration(voters))
    assert found == [("founders_few", "n1")] * is_raised


def test_a_silent_seed_is_missed_only_if_it_cannot_be_a_member() -> None:
    at_seeds = {"tcp://a:1": ["n1"], "tcp://b:1": [""]}
    assert founder_names(founders_at(at_seeds, are_all_heard=False)) == []
    assert founder_names(founders_at(at_seeds, are_all_heard=True)) == [("founder_missing", "n1")]


def test_the_alarm_of_a_restore_names_its_moment() -> None:
    now = Configuration({"n1"}, addresses={"n1": with_note("tcp://n1:1", Note(restored_to=86_461))})
    machine = StoreMachine.offline()
    assert not any(store_causes(machine, now))
    machine.history.descent.has_unconfirmed_users = True
    [cause] = store_causes(machine, now)
    assert "its state of 1970-01-02 00:01:01 UTC" in cause.text


def test_a_member_that_is_behind_counts_as_missing_and_blames_no_other() -> None:
    assert names(behind=["n2"]) == [("member_behind", "n2")]
    assert ("quorum_at_risk", "") in names(behind=["n2"], silent=["n3"])
    assert names(behind=["n1"], silent=["n2"], leader_id="n2") == [("member_behind", "n1")]


def test_a_member_that_is_catching_up_needs_no_operator_and_still_counts_as_missing() -> None:
    assert names(behind=["n2"], catching_up=["n2"]) == []
    assert ("quorum_at_risk", "") in names(behind=["n2"], catching_up=["n2"], silent=["n3"])
