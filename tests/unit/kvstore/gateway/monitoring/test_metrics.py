"""METRICS: each series changes when that happens which it counts, on every node, and old nodes refuse it."""

from collections.abc import Callable
from typing import Any

import pytest

from actors import histogram
from kvstore import protocol
from kvstore.gateway.monitoring.metrics import total
from kvstore.node.store_applier import StoreApplier
from kvstore.protocol import archives
from kvstore.protocol.admin import MoveLeader, RemoveMember
from kvstore.protocol.leases import grant_body
from kvstore.protocol.metric_names import BOUNDS_SECONDS, SERIES
from kvstore.protocol.snapshot_requests import Follow, Open, encode_snapshot_request
from kvstore.protocol.watch import stream_topic
from kvstore.system.key_files import ClusterKeys, pair_of
from raft.storage import Space
from tests.harness.bodies import note_body
from tests.harness.memory_cluster import DATE, MemoryCluster

KEYS = ClusterKeys(pair_of(b"the secret of nodes of one test."))
LARGE = 50_000  # and small enough to be published
QUOTA_MIB = 3


def metrics_of(cluster: MemoryCluster, name: str) -> dict[str, Any]:
    _, series = cluster.client(name).call(protocol.METRICS, [])[0]
    assert isinstance(series, dict)
    return series


# ---------------------------------------------------------------- what makes a series change
# Each function gets a cluster, and its leader if there is one.


def write(cluster: MemoryCluster, leader: str, *bodies: bytes) -> None:
    for [code, *_] in cluster.client(leader).call(protocol.WRITE, list(bodies)):
        assert code == protocol.OK


def put(cluster: MemoryCluster, leader: str) -> None:
    write(cluster, leader, protocol.put_body(0, 0, 0, b"/large", bytes(LARGE)))
    cluster.run(0.5)


def read(cluster: MemoryCluster, leader: str) -> None:
    put(cluster, leader)
    cluster.client(leader).call(protocol.READ, [protocol.range_body(b"/large")])


def compact(cluster: MemoryCluster, leader: str) -> None:
    put(cluster, leader)
    put(cluster, leader)
    write(cluster, leader, protocol.compact_body(0, 0, 0, 3))


def put_twice(cluster: MemoryCluster, leader: str) -> None:
    put(cluster, leader)
    put(cluster, leader)


def open_session(cluster: MemoryCluster, leader: str) -> None:
    write(cluster, leader, protocol.open_session_body(bytes(16)))


def grant_lease(cluster: MemoryCluster, leader: str) -> None:
    write(cluster, leader, grant_body(0, 0, 0, 1))


def let_lease_expire(cluster: MemoryCluster, leader: str) -> None:
    grant_lease(cluster, leader)
    cluster.run(4.0)


def watch(cluster: MemoryCluster, leader: str) -> None:
    root = KEYS.root().public
    cluster.network.connect_subscriber(f"ipc:///memory/{leader}/watch", root).subscribe(
        stream_topic(b"/large", b"")
    )
    cluster.run(0.1)
    put(cluster, leader)


def wait_for_change(cluster: MemoryCluster, leader: str) -> None:
    client = cluster.network.connect_client(f"ipc:///memory/{leader}/client", KEYS.root().public)
    client.send(b'{"op":"changes","key":"/quiet","after_revision":1,"wait":60}')
    cluster.run(0.1)


def watch_without_room(cluster: MemoryCluster, leader: str) -> None:
    applier = cluster.systems[leader]._by_name["applier"].actor
    assert isinstance(applier, StoreApplier)
    applier._hub._max_queued_bytes = 0
    watch(cluster, leader)


def lose_quorum(cluster: MemoryCluster, leader: str) -> None:
    for name in cluster.names:
        if name != leader:
            cluster.crash(name)
    cluster.client(leader).ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"a", b"")], timeout_ms=60_000)
    cluster.run(0.05)


def lose_quorum_for_long(cluster: MemoryCluster, leader: str) -> None:
    lose_quorum(cluster, leader)
    cluster.run(14.0)


def flood(cluster: MemoryCluster, leader: str) -> None:
    lose_quorum(cluster, leader)
    client = cluster.client(leader)
    for _ in range(7):
        client.ask(protocol.WRITE, [b"any"] * 10_000, timeout_ms=60_000)
    cluster.run(0.05)


def hand_over(cluster: MemoryCluster, leader: str) -> None:
    cluster.change(MoveLeader(""))
    cluster.run(0.5)


def remove_member(cluster: MemoryCluster, leader: str) -> None:
    cluster.change(RemoveMember(next(name for name in cluster.names if name != leader), False))


def take_snapshot(cluster: MemoryCluster, leader: str) -> None:
    cluster.client(leader).call(protocol.SNAPSHOT, [encode_snapshot_request(Open(bytes(16)))])
    cluster.run(0.5)


def tell_of_archive(cluster: MemoryCluster, leader: str) -> None:
    request = Follow(bytes(16), 1, 0, 0, 5000)
    cluster.client(leader).call(protocol.SNAPSHOT, [encode_snapshot_request(request)])


def expect_archive(cluster: MemoryCluster, leader: str) -> None:
    note = note_body(0, 0, 0, "/archive", archives.BASE, 7000, 60_000)
    cluster.client(leader).call(protocol.WRITE, [note])
    cluster.run(1.0)


def set_clock_ahead(cluster: MemoryCluster, leader: str) -> None:
    cluster.dates = {name: DATE + 100 for name in cluster.names if name != leader}
    cluster.run(2.0)


def fill_disk(cluster: MemoryCluster, leader: str) -> None:
    space = Space(free_bytes=LARGE, wanted_bytes=LARGE, gave_up=False)
    cluster.disks[leader].check_space = lambda: space  # type: ignore[method-assign]
    cluster.run(2.0)


def exceed_quota(cluster: MemoryCluster, leader: str) -> None:
    cluster.systems[leader]._by_name["gateway"].actor._space_alarm._quota_bytes = 1
    put(cluster, leader)
    cluster.run(2.0)


def start_with_quota(cluster: MemoryCluster, leader: str) -> None:
    cluster.crash(leader)
    cluster._changes["quota_mib"] = QUOTA_MIB
    cluster.start(leader)


def lose_proxy(cluster: MemoryCluster, leader: str) -> None:
    cluster.systems[leader]._by_name["gateway"].actor._dependencies.process.proxy_down_seconds = lambda: 61.5


def ask_without_a_key(cluster: MemoryCluster, leader: str) -> None:
    cluster.client(leader, b"?" * 32).ask(protocol.STATUS, [])
    cluster.run(0.1)


# By cause, how much each series of the leader changes at least; a negative number: it falls. What has labels
# is added up, and of a histogram its observations.
CAUSES: dict[Callable[[MemoryCluster, str], None], dict[str, float]] = {
    put: {
        "client_received_bytes_total": LARGE,
        "client_request_seconds": 1,
        "client_requests_total": 1,
        "loop_turn_seconds": 1,
        "peer_received_bytes_total": 1,
        "peer_round_trip_seconds": 1,
        "peer_sent_bytes_total": LARGE,
        "raft_applied_index": 1,
        "raft_commit_index": 1,
        "raft_proposals_total": 1,
        "store_bytes": LARGE,
        "store_keys": 1,
        "store_revision": 1,
        "user_received_bytes_total": LARGE,
        "user_requests_total": 1,
        "wal_bytes": LARGE,
        "wal_sync_seconds": 1,
        "wal_written_bytes_total": LARGE,
    },
    read: {"client_sent_bytes_total": LARGE, "user_sent_bytes_total": LARGE},
    flood: {"limit_used_ratio": 0.8, "user_refused_total": 1},
    put_twice: {"store_history_bytes": LARGE},
    compact: {"store_compact_revision": 3},
    open_session: {"sessions": 1},
    grant_lease: {"leases": 1},
    let_lease_expire: {"leases": 0, "leases_expired_total": 1},
    watch: {
        "client_connections": 1,
        "client_sent_bytes_total": LARGE,
        "user_watches": 1,
        "watch_messages_total": 1,
        "watch_streams": 1,
    },
    wait_for_change: {"watch_waits": 1},
    watch_without_room: {"watch_dropped_total": 1},
    lose_quorum: {"lost_frames_total": 1, "peer_lag_entries": 2, "raft_proposals_pending": 1},
    lose_quorum_for_long: {
        "alarm": 1,
        "peer_reachable": -2,
        "raft_has_leader": -1,
        "raft_is_leader": -1,
        "raft_proposals_total": 1,
    },
    hand_over: {"raft_leader_changes_total": 1, "raft_term": 1, "raft_is_leader": -1},
    remove_member: {"raft_members": -1},
    take_snapshot: {"snapshot_seconds": 1},
    tell_of_archive: {"archive_lag_milliseconds": 4999},
    expect_archive: {
        "archives_expected": 1,
        "archive_base_age_milliseconds": 7000,
        "archive_base_interval_milliseconds": 60_000,
        "archive_verify_age_milliseconds": 900,
    },
    set_clock_ahead: {"peer_clock_offset_milliseconds": 199_000},
    fill_disk: {"disk_free_bytes": -LARGE, "disk_wanted_bytes": LARGE},
    exceed_quota: {"puts_refused": 1},
    start_with_quota: {"store_quota_bytes": QUOTA_MIB << 20},
    lose_proxy: {"etcd_proxy_down_milliseconds": 61_000},
    ask_without_a_key: {"auth_refused_total": 1},
}
# These are there from the start, whatever happens.
OF_PROCESS = {
    "build_info",
    "cluster_version",
    *(series.name for series in SERIES if series.name.startswith("process_")),
}
RECENT = {"wal_sync_recent_milliseconds", "peer_round_trip_recent_milliseconds"}
OF_MACHINE = {"tcp_sent_segments_total", "tcp_resent_segments_total"}


def amount(value: Any) -> float:
    if isinstance(value, dict):
        return sum(map(amount, value.values()))
    return sum(value[:-1]) if isinstance(value, list) else value


@pytest.mark.nightly
@pytest.mark.parametrize("cause", CAUSES)
def test_a_series_changes_when_that_happens_which_it_counts(
    cause: Callable[[MemoryCluster, str], None],
) -> None:
    cluster = MemoryCluster(seed=5, keys=KEYS, records_history=cause in (expect_archive, set_clock_ahead))
    leader = cluster.leader()
    cluster.run(0.5)
    before = metrics_of(cluster, leader)
    cause(cluster, leader)
    after = metrics_of(cluster, leader)
    for name, least in CAUSES[cause].items():
        change = amount(after[name]) - amount(before[name])
        assert change <= least if least < 0 else change >= least, name


@pytest.mark.nightly
def test_the_recent_series_follow_a_write_and_forget_it() -> None:
    cluster = MemoryCluster(seed=5)
    leader = cluster.leader()
    cluster.run(0.5)  # only the first append after a heartbeat is timed
    put(cluster, leader)
    assert all(amount(metrics_of(cluster, leader)[name]) > 0 for name in RECENT)
    cluster.run(125.0)
    assert all(amount(metrics_of(cluster, leader)[name]) == 0 for name in RECENT)


def test_every_series_has_a_cause() -> None:
    assert {name for changes in CAUSES.values() for name in changes} | OF_PROCESS | OF_MACHINE | RECENT == {
        series.name for series in SERIES
    }


def test_every_node_has_every_series_in_its_form() -> None:
    cluster = MemoryCluster(seed=5)
    leader = cluster.leader()
    put(cluster, leader)
    for name in cluster.names:
        found, status = metrics_of(cluster, name), cluster.status(name)
        assert found.keys() == {series.name for series in SERIES}
        for series in SERIES:
            values = [found[series.name]]
            for _ in series.labels:
                values = [value for by_label in values for value in by_label.values()]
            for value in values:
                assert isinstance(value, list) is (series.kind == "histogram"), series.name
                assert not isinstance(value, list) or len(value) == len(BOUNDS_SECONDS) + 2
        assert found["build_info"] == {status["version"]: {name: {status["cluster_id"]: 1}}}
        assert found["cluster_version"] == status["cluster_version"]
        assert all(amount(found[each]) > 0 for each in OF_PROCESS)


def test_both_ends_have_the_same_buckets() -> None:
    assert BOUNDS_SECONDS == histogram.BOUNDS_SECONDS


def test_numbers_of_several_processes_are_added_up() -> None:
    one = {"count": 1, "histogram": [1, 0, 0.5], "labelled": {"a": 1, "b": {"c": 2}}}
    other = {"histogram": [1, 1, 1.5], "labelled": {"b": {"c": 3, "d": 4}}}
    expected = {"count": 1, "histogram": [2, 1, 2.0], "labelled": {"a": 1, "b": {"c": 5, "d": 4}}}
    assert total([one, other]) == total([other, one]) == expected
    assert one["labelled"] == {"a": 1, "b": {"c": 2}}
