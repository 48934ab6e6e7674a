"""assent doctor: what it finds, by which limits, and that it needs no cluster to say so."""

import json
import socket
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from kvstore import errors
from kvstore.cli import cli, exit_codes
from kvstore.client import Alarm, ClusterMismatch, KeptPath, KeyRefused
from kvstore.gateway.alarms.alarm_list import ALARMS, ClusterHealth, member_causes
from kvstore.health.doctor_checks import check
from kvstore.health.doctor_results import ERROR, OK, WARNING, AskedNode, CheckResult, SeenCluster
from kvstore.protocol.archives import ExpectedArchive
from kvstore.protocol.metric_names import BUCKETS
from kvstore.protocol.snapshot_requests import digest_of
from kvstore.testing.ports import free_ports
from raft import Configuration
from tests.unit.kvstore.cli.fake_clients import FakeCluster
from tests.unit.kvstore.cli.invocation import ENDPOINTS, status_of

MEMBERS = {"n1": "voter", "n2": "voter", "n3": "voter"}
WELL: dict[str, Any] = {
    "members": MEMBERS,
    "commit_index": 20_000,
    "applied_index": 20_000,
    "space_free_bytes": 1 << 40,
    "space_wanted_bytes": 1 << 27,
    "election_timeout_ms": 400,
}


def histogram(bucket: int, count: int = 100) -> list[float]:
    """All observations in one bucket."""
    return [count if number == bucket else 0 for number in range(BUCKETS + 1)] + [1.0]


def seen(number: int, metrics: dict[str, Any] | None = None, **changes: Any) -> AskedNode:
    status = status_of(number, "leader" if number == 1 else "follower")._replace(**{**WELL, **changes})
    measured = {
        "wal_sync_recent_milliseconds": 3.0,
        "lost_frames_total": {"peer_unreachable": 9},
        "process_open_fds": 60,
        "process_max_fds": 1024,
    }
    if number == 1:
        measured["peer_round_trip_recent_milliseconds"] = {"n2": 0.3, "n3": 0.7}
    return AskedNode(ENDPOINTS[number - 1], status.node, status, {**measured, **(metrics or {})})


def findings(*nodes: AskedNode, read_error: errors.AssentError | None = None) -> list[CheckResult]:
    return list(check(SeenCluster(nodes, read_error, has_keys=True)))


def troubles(*nodes: AskedNode, read_error: errors.AssentError | None = None) -> list[tuple[str, str]]:
    """Result and check of all that is not ok. Each says what to do."""
    found = [each for each in findings(*nodes, read_error=read_error) if each.result != OK]
    assert all(each.remedy or each.check == "keys" for each in found)
    return [(each.result, each.check) for each in found]


def test_a_cluster_that_is_well_passes_every_check() -> None:
    found = findings(seen(1), seen(2), seen(3))
    assert {each.result for each in found} == {OK}
    assert [each.check for each in found] == [
        "endpoints", "keys", "versions", "quorum", "lag", "round trips", "disk syncs", "disk space",
        "open files", "dropped frames", "archive", "alarms",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"version": "0.0.9"}, (WARNING, "versions")),
        ({"priority": 0}, (WARNING, "priorities")),
        ({"applied_index": 9}, (WARNING, "lag")),
        ({"election_timeout_ms": 900}, (WARNING, "round trips")),
        ({"space_free_bytes": 1 << 27}, (WARNING, "disk space")),
        ({"space_free_bytes": 1 << 20, "space": "low"}, (ERROR, "disk space")),
        ({"metrics": {"process_open_fds": 1000}}, (WARNING, "open files")),
        ({"metrics": {"wal_sync_recent_milliseconds": 200.0}}, (WARNING, "disk syncs")),
        ({"metrics": {"lost_frames_total": {"connection_refused": 1}}}, (WARNING, "dropped frames")),
        ({"alarms": (Alarm("no_leader", "n2", "it knows none", 5),)}, (ERROR, "alarm")),
    ],
)
def test_what_is_wrong_on_one_node_is_found(changes: dict[str, Any], expected: tuple[str, str]) -> None:
    assert troubles(seen(1), seen(2, **changes), seen(3)) == [expected]


@pytest.mark.parametrize(("seconds", "expected"), [(59, []), (60, [(WARNING, "etcd proxy")])])
def test_a_proxy_is_missed_after_a_minute(seconds: int, expected: list[tuple[str, str]]) -> None:
    assert troubles(seen(1), seen(2, {"etcd_proxy_down_milliseconds": seconds * 1000}), seen(3)) == expected


def test_round_trips_are_judged_by_the_election_timeout() -> None:
    """A round trip of 300 ms is in the bucket from 205 to 410 ms. It needs a timeout of 900 ms."""
    slow = {"peer_round_trip_recent_milliseconds": {"n2": 300.0, "n3": 0.2}}
    nodes = [seen(number, slow if number == 1 else None) for number in (1, 2, 3)]
    assert troubles(*nodes) == [(WARNING, "round trips")]
    patient = [
        node._replace(status=node.status._replace(election_timeout_ms=900)) for node in nodes if node.status
    ]
    assert troubles(*patient) == []


def test_the_address_of_a_retired_node_is_to_leave_the_key_file() -> None:
    gone = AskedNode("tcp://127.0.0.1:4", "", error=errors.Unreachable(()))
    for running, remedy in ((1, 2, 3), "assent keys endpoints"), ((1, 2), "Start it"):
        assert remedy in findings(*map(seen, running), gone)[1].remedy


def test_a_lost_member_is_a_warning_and_a_lost_majority_an_error() -> None:
    silent = [
        AskedNode(ENDPOINTS[number - 1], f"n{number}", error=errors.Unreachable(())) for number in (2, 3)
    ]
    assert troubles(seen(1), seen(2), silent[1]) == [(WARNING, "endpoints"), (WARNING, "quorum")]
    alone = findings(seen(1), *silent, read_error=errors.NoLeader("no leader is known"))
    [quorum] = [each for each in alone if each.check == "quorum"]
    assert quorum.result == ERROR and "n2, n3" in quorum.remedy


LEADERLESS: dict[str, Any] = {"leader": None, "role": "pre-candidate"}


def only(check_name: str, *nodes: AskedNode, read_error: errors.AssentError | None = None) -> CheckResult:
    [found] = [each for each in findings(*nodes, read_error=read_error) if each.check == check_name]
    return found


def misses(*names: str) -> tuple[Alarm, ...]:
    return tuple(Alarm("member_silent", name, f"nothing is heard from {name}", 5) for name in names)


@pytest.mark.parametrize(
    ("changes", "why", "remedy"),
    [
        ({"refused_by": {"n1": "another directory"}}, "refused by n1", "member replace n3"),
        ({"fenced": {"reason": "its state differs"}}, "its state differs", "member replace n3"),
        ({"member": "waiting", "members": {}, "term": 0, **LEADERLESS}, "a member", "member replace n3"),
        (LEADERLESS, "does not follow n1", "peer endpoint"),
        ({"term": 9, **LEADERLESS}, "does not follow n1", "peer endpoint"),
        ({"term": 3}, "does not follow n1", "peer endpoint"),
        ({"term": 3, "leader": "n3", "role": "leader"}, "does not follow n1", "peer endpoint"),
    ],
)
def test_a_voter_that_answers_but_takes_no_part_is_named_and_not_counted(
    changes: dict[str, Any], why: str, remedy: str
) -> None:
    nodes = seen(1), seen(2), seen(3, **changes)
    assert troubles(*nodes) == [(WARNING, "members"), (WARNING, "quorum")]
    member, quorum = only("members", *nodes), only("quorum", *nodes)
    assert member.found.startswith("n3 takes no part") and why in member.found and remedy in member.remedy
    assert "n1 leads, and 2 of 3 voters take part" in quorum.found and "n3" in quorum.remedy


WIPED: dict[str, Any] = {"member": "waiting", "members": {}, "term": 0, "leader": None, "role": "waiting"}
WAITS = {**WIPED, "has_seeds": True, "waits_for": "it has a reason"}


@pytest.mark.parametrize(
    ("first", "second", "remedy"),
    [
        ({"has_seeds": True}, {}, "unless another node has its name"),
        ({}, {}, "member replace n3"),
        ({"has_seeds": True, **LEADERLESS}, LEADERLESS, "Only a leader"),
        ({"has_seeds": True, "alarms": (Alarm("node_waits", "n3", "it has a reason", 5),)}, {}, "is gone"),
    ],
)
def test_a_wiped_member_with_seeds_is_told_once_and_promised_only_what_can_come(
    first: dict[str, Any], second: dict[str, Any], remedy: str
) -> None:
    found = findings(seen(1, **first), seen(2, **second), seen(3, **WAITS))
    [member] = [each for each in found if "it has a reason" in each.found]
    assert remedy in member.remedy


def test_nobody_is_told_to_empty_a_fenced_node_that_is_rebuilt_by_itself() -> None:
    fenced = {"fenced": {"reason": "it differs"}, "alarms": (Alarm("fenced", "n3", "it differs", 5),)}
    found = findings(seen(1, has_seeds=True), seen(2), seen(3, has_seeds=True, **fenced))
    assert not [each for each in found if "empty data directory" in each.remedy]


def test_a_pending_replacement_is_shown() -> None:
    assert (
        "n4 is to replace n2" in only("members", seen(1, incoming=("n4",), outgoing=("n2",)), seen(2)).found
    )


def test_no_recovery_is_advised_beside_another_cluster() -> None:
    strangers = [AskedNode(each, error=ClusterMismatch(each, "c1", "c2")) for each in ENDPOINTS[1:]]
    quorum = only("quorum", seen(1, **LEADERLESS), *strangers, read_error=errors.NoLeader("none"))
    assert "recover" not in quorum.remedy


class TwoClusters(FakeCluster):
    """A client keeps to the cluster of its last endpoint, as if that one had answered first."""

    def client(self, endpoints: tuple[str, ...], timeout_seconds: float) -> Any:
        kept = self.nodes[endpoints[-1]].cluster_id
        self.statuses = {at: each for at, each in self.nodes.items() if each.cluster_id == kept}
        self.strangers = {at: each.cluster_id for at, each in self.nodes.items() if each.cluster_id != kept}
        return super().client(endpoints, timeout_seconds)

    def __init__(self, stranger: dict[str, Any]) -> None:
        super().__init__()
        nodes = seen(1, has_seeds=True), seen(2), seen(3, cluster_id="c2", peers={}, **stranger)
        self.nodes = {node.endpoint: node.status for node in nodes if node.status}


@pytest.mark.parametrize("stranger", [LEADERLESS, {"leader": "n3", "role": "leader"}])
@pytest.mark.parametrize("command", ["status", "doctor"])
def test_a_stranger_that_answers_first_is_not_taken_for_the_cluster(
    command: str, stranger: dict[str, Any]
) -> None:
    words = ["--endpoints", ",".join(ENDPOINTS), command]
    lines = CliRunner().invoke(cli, words, obj=TwoClusters(stranger)).output.splitlines()
    [line] = [each for each in lines if " is of " in each]
    assert f"{ENDPOINTS[2]} is of" in line
    assert any("move its data directory away" in each for each in lines)


def test_a_voter_that_the_leader_does_not_hear_is_not_counted() -> None:
    nodes = seen(1, {"peer_reachable": {"n2": 1, "n3": 0}}), seen(2), seen(3)
    assert troubles(*nodes) == [(WARNING, "members"), (WARNING, "quorum")]
    assert only("members", *nodes).found == "n3 takes no part: the leader n1 does not hear it"


def test_a_node_that_is_no_voter_does_not_put_the_quorum_at_risk() -> None:
    def with_third(members: dict[str, str]) -> list[tuple[str, str]]:
        return troubles(seen(1, members=members), seen(2, members=members), seen(3, **LEADERLESS))

    two = {"n1": "voter", "n2": "voter"}
    assert with_third(two) == with_third({**two, "n3": "leaving"}) == []
    assert with_third({**two, "n3": "learner"}) == [(WARNING, "members")]


def test_no_node_is_blamed_for_an_election() -> None:
    nodes = [seen(number, leader=None, term=number) for number in (1, 2, 3)]
    assert troubles(*nodes) == [(WARNING, "quorum")]
    assert "election" in only("quorum", *nodes).remedy


def test_a_refused_voter_is_named_while_no_majority_answers() -> None:
    nodes = seen(2, **LEADERLESS), seen(3, refused_by={"n2": "another directory"}, **LEADERLESS)
    assert only("members", *nodes, read_error=errors.NoLeader("none")).found.startswith("n3 ")


def test_a_node_that_misses_all_others_is_blamed_and_not_the_others() -> None:
    alarms = (*misses("n1", "n2"), Alarm("no_leader", "n3", "n3 knows no leader", 5))
    alarm = only("alarm", seen(1), seen(2), seen(3, alarms=alarms, **LEADERLESS))
    assert alarm.result == ERROR and "n3 knows no leader" in alarm.found
    assert "network" in alarm.remedy and "address of n3" in alarm.remedy


def test_only_a_silent_member_that_does_not_answer_is_to_be_started() -> None:
    assert "network" in only("alarm", seen(1), seen(2, alarms=misses("n3")), seen(3)).remedy
    assert "Start it" in only("alarm", seen(1), seen(2, alarms=misses("n3"))).remedy


@pytest.mark.parametrize(("founding", "older", "is_error"), [("b", 1, True), ("a", 0, True), ("a", 1, False)])
def test_two_leaders_are_an_error_unless_one_is_only_late(founding: str, older: int, is_error: bool) -> None:
    rival = seen(2, role="leader", leader="n2", founding=founding, term=5 - older)
    found = troubles(seen(1, founding="a", term=5), rival, seen(3, founding="a", term=5))
    assert ((ERROR, "leaders") in found) == is_error


def test_a_node_that_gives_no_metrics_is_judged_by_its_status() -> None:
    old = [
        AskedNode(ENDPOINTS[number - 1], f"n{number}", status_of(number, "leader")._replace(members=MEMBERS))
        for number in (1, 2, 3)
    ]
    assert troubles(*old) == []


def test_other_keys_and_other_clusters_are_named() -> None:
    refused = AskedNode(ENDPOINTS[1], error=KeyRefused((ENDPOINTS[1],), "it has no key"))
    stranger = AskedNode(ENDPOINTS[2], error=ClusterMismatch(ENDPOINTS[2], "c1", "c2"))
    assert troubles(seen(1, members={"n1": "voter"}), refused, stranger) == [
        (ERROR, "keys"),
        (ERROR, "endpoints"),
    ]


def test_it_knows_what_to_do_about_every_alarm() -> None:
    for name in ALARMS:
        found = findings(seen(1, alarms=(Alarm(name, "n2", "text", 5),)))
        assert found[-1].check == "alarm" and "later release" not in found[-1].remedy
        assert "{" not in found[-1].remedy
    newer = findings(seen(1, alarms=(Alarm("new", "n2", "text", 5),)))
    assert "later release" in newer[-1].remedy


@pytest.mark.parametrize(
    ("ahead_seconds", "size_bytes", "reach_days", "warned"),
    [
        (5, 100, 2, None),
        (-9999, 990, 31, None),
        (7200, 100, 2, "2 hours ahead"),
        (0, 940, 2, "only 2 days of its 30 days"),
    ],
)
def test_it_warns_of_a_time_that_is_ahead_and_of_a_kept_path_that_is_cut_short(
    ahead_seconds: int, size_bytes: int, reach_days: int, warned: str | None
) -> None:
    now = 1_800_000_000
    floor_time = datetime.fromtimestamp(now - reach_days * 86_400, UTC)
    kept = KeptPath(b"/app", 30 * 86_400, 1000, size_bytes, 5, 7, floor_time)
    node = seen(1, history_time_ms=(now + ahead_seconds) * 1000)
    [found] = [
        each for each in check(SeenCluster([node], None, True, [kept], now)) if each.check == "history"
    ]
    assert found.result == (WARNING if warned else OK) and (warned or "") in found.found


@pytest.mark.parametrize(
    ("lags_ms", "result", "said"),
    [((0, 0), OK, "no archive"), ((900_000, 1500), OK, "1.5 s"), ((0, 600_000), WARNING, "10 minutes")],
)
def test_the_lag_of_the_archive_is_that_of_the_node_that_heard_of_it_last(lags_ms, result, said):
    nodes = [seen(number, rules=3, archive_lag_ms=lag) for number, lag in enumerate(lags_ms, 1)]
    [found] = [each for each in check(SeenCluster(nodes, None, True)) if each.check == "archive"]
    assert found.result == result and said in found.found


def lines(name, *nodes, now=0.0):
    found = [each for each in check(SeenCluster(nodes, None, True, (), now)) if each.check == name]
    return {each.result for each in found} - {OK}, " ".join(f"{each.found} {each.remedy}" for each in found)


HOUR_MS = 3_600_000
SOUND = ExpectedArchive("/archive", HOUR_MS, HOUR_MS, 24 * HOUR_MS, True, False)


@pytest.mark.parametrize(
    ("lag_ms", "archive", "results", "said"),
    [
        (900, SOUND, set(), "/archive: the newest base backup is 1 hour old; verified 1 day ago"),
        (0, SOUND, {WARNING}, "is expected, and none has asked"),
        (900, SOUND._replace(base_age_ms=3 * HOUR_MS), {WARNING}, "is due every 1 hour"),
        (900, SOUND._replace(is_verified=False), set(), "not verified in its 1 day"),
        (900, SOUND._replace(verify_age_ms=800 * HOUR_MS), {WARNING}, "snapshot verify"),
        (0, SOUND._replace(name="", is_of_lost_cluster=True), {WARNING}, "has none of its own yet"),
    ],
)
def test_an_expected_archive_is_missed_and_its_ages_are_shown(lag_ms, archive, results, said):
    found, text = lines("archive", seen(1, rules=4, archives=(archive._replace(lag_ms=lag_ms),)))
    assert found == results and said in text


@pytest.mark.parametrize(
    ("far", "said"),
    [
        (SOUND._replace(lag_ms=120_000), "/far: the archive is 2 minutes behind"),
        (SOUND, "/far: an archive is expected"),
        (SOUND._replace(is_of_lost_cluster=True), "snapshot forget /far"),
    ],
)
def test_a_sound_archive_does_not_hide_one_that_has_stopped(far, said):
    rows = SOUND._replace(lag_ms=900), far._replace(name="/far")
    restarted = tuple(row._replace(lag_ms=0) for row in rows)
    found, text = lines("archive", seen(1, rules=4, archives=restarted), seen(2, rules=4, archives=rows))
    assert found == {WARNING} and said in text and "/archive: the archive is 0.9 s" in text


@pytest.mark.parametrize(("key_id", "said"), [("", "; not encrypted"), ("ab" * 8, f"the key {'ab' * 8}")])
def test_the_encryption_of_an_archive_is_shown_as_its_archiver_has_told_it_last(key_id, said):
    def node(number, lag_ms, name, told):
        keys = {digest_of(name).hex(): told}
        return seen(number, rules=4, archive_lag_ms=lag_ms, archives=(SOUND,), archive_keys=keys)

    assert said in lines("archive", node(1, 900, SOUND.name, key_id), node(2, 9000, SOUND.name, "cd" * 8))[1]
    assert "encrypted" not in lines("archive", node(1, 900, "/another", key_id))[1]


@pytest.mark.parametrize(
    ("offsets", "ahead_seconds", "results", "said"),
    [
        ({"n2": 240, "n3": -4}, 0, set(), "n1 +0.0 s, n2 +0.2 s, n3 +0.0 s"),
        ({"n2": -HOUR_MS, "n3": -HOUR_MS}, 0, {WARNING}, "wrong on n1: n1 +1 hour, n2 +0.0 s"),
        ({"n2": 7000}, 0, {WARNING}, "wrong on n1 or n2"),
        ({"n2": -HOUR_MS, "n3": 0}, 3600, {WARNING}, "1 hour ahead of this machine's, and the members"),
        ({}, -7200, {WARNING}, "2 hours behind this machine's"),
    ],
)
def test_it_shows_the_differences_of_the_clocks(offsets, ahead_seconds, results, said):
    node = seen(1, clock_ms=(1_800_000_000 + ahead_seconds) * 1000, clock_offsets_ms=offsets)
    found, text = lines("clocks", node, now=1_800_000_000)
    assert found == results and said in text


def test_it_warns_while_the_cluster_version_is_behind_or_times_are_refused():
    assert lines("versions", seen(1, cluster_version=3, newest_cluster_version=4))[0] == {WARNING}
    assert lines("versions", seen(1, cluster_version=4, newest_cluster_version=4))[0] == set()
    node = seen(1, history_time_ms=9 * HOUR_MS, clock_ms=8 * HOUR_MS, doubtful_since_ms=8 * HOUR_MS)
    assert "1 hour ahead, so recent times are refused" in lines("history", node)[1]


# ---------------------------------------------------------------- the command


def run(cluster: FakeCluster | None, *words: str, expect: int) -> Result:
    environment = {"ASSENT_ENDPOINTS": None, "ASSENT_KEYS": None}
    result = CliRunner().invoke(cli, [*words, "doctor"], obj=cluster, env=environment, prog_name="assent")
    assert result.exit_code == expect, f"{result.output} {result.exception!r}"
    return result


@pytest.fixture
def listener() -> Iterator[str]:
    """The endpoint of a program that is no node."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"tcp://127.0.0.1:{server.getsockname()[1]}"


def test_it_asks_the_nodes_that_others_know_and_says_what_each_check_found(
    tmp_path: Path,
) -> None:
    names = {f"n{number}": f"ipc://{tmp_path}/{number}" for number in (1, 2, 3)}
    cluster = FakeCluster()
    for node in (seen(1), seen(2)):
        assert node.status is not None
        endpoint = names[node.name]
        cluster.statuses[endpoint] = node.status._replace(peers=names, client_endpoint=endpoint)
    shown = run(cluster, "--endpoints", names["n2"], expect=exit_codes.OK).stdout
    assert shown.startswith("ok       endpoints      n1, n2 answer\n")
    assert "warning  endpoints      n3 at ipc://" in shown
    assert "1 leads" in shown
    told = json.loads(run(cluster, "--endpoints", names["n2"], "-w", "json", expect=0).stdout)["findings"]
    assert told[0] == {"result": "ok", "check": "endpoints", "found": "n1, n2 answer", "remedy": ""}
    assert run(cluster, "--endpoints", names["n2"], "-w", "table", expect=0).stdout.startswith("RESULT ")


def test_without_a_cluster_it_says_why_nobody_answers(listener: str, tmp_path: Path) -> None:
    """And ends, though nobody does."""
    [port] = free_ports(1)
    endpoints = [f"tcp://127.0.0.1:{port}", listener, f"ipc://{tmp_path}/none"]
    shown = run(
        None, "--timeout", "0.6", "--endpoints", ",".join(endpoints), expect=exit_codes.GENERAL
    ).stdout
    found = [line for line in shown.splitlines() if line.startswith("error")]
    assert [line.partition(" does not answer: ")[2] for line in found] == [
        "nothing listens there",
        "a program listens there, but it hangs, has another key, or is no node",
        "nothing listens there",
    ]


def test_without_a_majority_the_way_to_the_data_is_named() -> None:
    def remedy(*nodes: AskedNode) -> str:
        found = findings(*nodes, read_error=errors.NoLeader("no leader is known at the moment"))
        return next(each.remedy for each in found if each.check == "quorum")

    assert "Start n2, n3." in remedy(seen(1)) and "assent cluster recover" in remedy(seen(1))
    assert "recover" not in remedy(seen(1), seen(2))


@pytest.mark.parametrize(("has_keys", "remedy"), [(False, "assent keys new"), (True, "--etcd-tls-cert")])
def test_an_open_node_is_told_what_it_lacks(has_keys: bool, remedy: str) -> None:
    view = ClusterHealth("n1", Configuration(["n1"]), "n1", is_open=True, has_keys=has_keys)
    alarms = [Alarm(*cause, 0) for cause in member_causes(view)]
    [found] = [each for each in findings(seen(1, alarms=alarms)) if each.check == "alarm"]
    assert remedy in found.remedy and ("all data" in found.found) != has_keys


def test_empty_voters_are_asked_about_their_mounts_first() -> None:
    nodes = seen(1, **LEADERLESS), seen(2, **WAITS), seen(3, **WAITS)
    found = findings(*nodes, read_error=errors.NoLeader("no leader is known at the moment"))
    remedies = [each.remedy for each in found if each.check in ("members", "quorum")]
    assert len(remedies) == 3 and all("mounted" in each.partition(". ")[0] for each in remedies)


@pytest.mark.parametrize("founding", [None, "a"])
def test_empty_voters_beside_a_restored_founder_are_to_be_restored_too(founding: str | None) -> None:
    nodes = seen(1, **LEADERLESS, founding=founding, snapshot_index=9), seen(2, **WAITS), seen(3, **WAITS)
    remedy = only("quorum", *nodes, read_error=errors.NoLeader("no leader is known at the moment")).remedy
    assert ("stop n2, n3 and restore there" in remedy) is (founding is None)


def test_data_that_was_moved_aside_is_to_be_kept() -> None:
    [found] = [each for each in findings(seen(1, aside=("/aside/first",)), seen(2), seen(3)) if each.remedy]
    assert "only copy" in found.remedy and "delete" not in found.remedy


def test_a_refused_node_is_not_said_to_be_rebuilt() -> None:
    refused = seen(3, has_seeds=True, refused_by={"n1": "another data directory"})
    told = str(findings(seen(1, has_seeds=True, rebuilding=("n3",)), seen(2), refused))
    assert "is being rebuilt" not in told and "The leader rebuilds it" not in told


def test_several_rebuilds_in_a_day_are_a_warning() -> None:
    assert troubles(seen(1, rebuilt_at={"n2": 5}), seen(2), seen(3)) == []
    assert troubles(seen(1, rebuilt_at={"n2": 5, "n3": 9}), seen(2), seen(3)) == [(WARNING, "rebuilds")]


@pytest.mark.parametrize(
    ("bucket", "milliseconds", "result"), [(2, 400.0, WARNING), (12, 1.0, OK), (12, 0.0, OK)]
)
def test_disks_and_round_trips_are_judged_by_the_last_minutes(bucket, milliseconds, result) -> None:
    metrics = {
        "wal_sync_seconds": histogram(bucket),
        "wal_sync_recent_milliseconds": milliseconds,
        "peer_round_trip_seconds": {"n2": histogram(bucket)},
        "peer_round_trip_recent_milliseconds": {"n2": milliseconds},
    }
    for name in ("disk syncs", "round trips"):
        found = only(name, *(seen(number, metrics) for number in (1, 2, 3)))
        assert found.result == result and "last 2 min" in found.found


def test_priority_0_is_named_during_the_stall_and_is_harmless_on_a_learner() -> None:
    stalled = seen(2, leader=None), seen(3, leader=None, priority=0)
    assert (WARNING, "priorities") in troubles(*stalled, read_error=errors.AssentError("no leader"))
    members = {**MEMBERS, "n3": "learner", "n4": "voter"}
    assert (WARNING, "priorities") not in troubles(
        seen(1, members=members), seen(3, members=members, priority=0)
    )


def test_a_voter_whose_directory_is_not_recorded_is_a_warning() -> None:
    assert troubles(seen(1, unrecorded=("n3",)), seen(2), seen(3)) == [(WARNING, "members")]


def test_a_node_of_another_founding_is_an_error_and_one_that_does_not_say_is_none() -> None:
    assert troubles(seen(1, founding="a"), seen(2), seen(3, founding="")) == [(ERROR, "members")]
    twin = only("members", seen(1, founding="a", unrecorded=("n3",)), seen(2), seen(3, founding="b"))
    assert "cluster recover" in twin.remedy and "member remove" not in twin.remedy
    assert not troubles(seen(1, founding="a"), seen(2), seen(3, founding="a"))


def test_nodes_that_wait_on_a_directory_are_not_advised_to_initialise() -> None:
    nodes = [seen(number, role="follower", member="waiting", members={}, leader=None) for number in (1, 2, 3)]
    found = findings(*nodes, read_error=errors.Unreachable(ENDPOINTS))
    [remedy] = [each.remedy for each in found if "no majority" in each.found]
    assert "empty their directories" in remedy and "cluster init" not in remedy


def test_a_contradicted_node_is_an_error_and_no_rebuild_is_promised() -> None:
    alarms = (Alarm("contradicted", "n3", "n3 serves nothing any more", 0),)
    found = findings(seen(1), seen(2), seen(3, has_seeds=True, fenced={"reason": "why"}, alarms=alarms))
    assert ["salvage" in each.remedy for each in found if each.result == ERROR] == [True]
    assert not any("rebuilds" in each.remedy for each in found)


def test_each_node_with_an_unfinished_rotation_is_named() -> None:
    [found] = [each for each in findings(seen(1), seen(2), seen(3, key_step=2)) if each.result != OK]
    assert (found.result, found.check) == (WARNING, "keys") and "step 2 of 3 on n3," in found.found
    assert troubles(seen(1, key_step=2), seen(2, key_step=1), seen(3)) == [(WARNING, "keys")] * 2


def test_a_node_that_would_found_a_cluster_unasked_is_a_warning() -> None:
    assert troubles(seen(1), seen(2, founds_unasked=True), seen(3)) == [(WARNING, "founding")]


def test_a_node_that_ignores_its_users_is_a_warning() -> None:
    assert troubles(seen(1), seen(2, ignores_users=True), seen(3)) == [(WARNING, "keys")]


@pytest.mark.parametrize(
    ("changes", "is_advised"),
    [
        ({}, True),
        ({"seed_learners": ()}, False),
        ({"voters_wanted": 3}, False),
        ({"incoming": ("n2",)}, False),
        ({"members": MEMBERS}, False),
    ],
    ids=["new seeds", "permanent learners", "a growth", "a promotion", "three voters"],
)
def test_an_only_voter_is_advised_to_let_its_seeds_vote(changes: dict[str, Any], is_advised: bool) -> None:
    members = {"n1": "voter", "n2": "learner", "n3": "learner"}
    told = {"members": members, "voters_wanted": 1, "seed_learners": ("n2", "n3"), **changes}
    found = findings(seen(1, **told | {"seed_learners": ()}), seen(2, **told), seen(3, **told))
    advice = [each.result for each in found if "assent cluster voters 3" in each.remedy]
    assert advice == ([WARNING] if is_advised else [])


@pytest.mark.parametrize(("uncommitted", "is_link_first"), [(983, True), (5, False)])
def test_the_leaders_link_is_named_first_only_while_the_quorum_lags_too(
    uncommitted: int, is_link_first: bool
) -> None:
    leader = seen(1, last_index=20_000 + uncommitted, behind=("n2",))
    nodes = leader, seen(2, applied_index=19_783, behind=("n2",)), seen(3, behind=("n2",))
    for name in "members", "lag":
        result = only(name, *nodes)
        assert result.found.startswith("n2 ") and "its disk" in result.remedy
        assert ("link of the leader, n1" in result.remedy.partition(".")[0]) == is_link_first
