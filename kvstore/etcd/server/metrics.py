"""Answers `/metrics` with etcd's names, so that dashboards and alerts made for etcd keep working.

The figures are those of the node beside this proxy, and calls as this proxy counts them. What only etcd has,
such as the commits of its file, is left out. `assent http` has Assent's own names.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import accumulate
from typing import Any, Final, NamedTuple

from kvstore import client as assent
from kvstore.etcd.counters import RECEIVED_BYTES, SENT_BYTES, WATCHES
from kvstore.etcd.errors import OK
from kvstore.etcd.method import Caller
from kvstore.etcd.proxy import CLUSTER_VERSION, LEARNERS, VERSION, Proxy
from kvstore.etcd.services.maintenance import own_status
from kvstore.etcd.services.table import BY_PATH
from kvstore.protocol.metric_names import BOUNDS_SECONDS

NODE_SECONDS: Final = 2.0
CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

# The names of the gRPC status codes, as Prometheus labels.
_CODES: Final = (
    *("OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists"),
    *("PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange"),
    *("Unimplemented", "Internal", "Unavailable", "DataLoss", "Unauthenticated"),
)


class _Row(NamedTuple):
    """An etcd series, and the METRICS series that supplies its value. It has at most one `label`."""

    name: str
    kind: str
    source: str
    label: str = ""


_ROWS: Final = (
    _Row("etcd_server_has_leader", "gauge", "raft_has_leader"),
    _Row("etcd_server_is_leader", "gauge", "raft_is_leader"),
    _Row("etcd_server_leader_changes_seen_total", "counter", "raft_leader_changes_total"),
    _Row("etcd_server_proposals_committed_total", "gauge", "raft_commit_index"),
    _Row("etcd_server_proposals_applied_total", "gauge", "raft_applied_index"),
    _Row("etcd_server_proposals_pending", "gauge", "raft_proposals_pending"),
    _Row("etcd_mvcc_db_total_size_in_bytes", "gauge", "store_bytes"),
    _Row("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", "store_bytes"),
    _Row("etcd_debugging_mvcc_keys_total", "gauge", "store_keys"),
    _Row("etcd_debugging_mvcc_current_revision", "gauge", "store_revision"),
    _Row("etcd_debugging_mvcc_compact_revision", "gauge", "store_compact_revision"),
    _Row("etcd_debugging_server_lease_expired_total", "counter", "leases_expired_total"),
    _Row("etcd_debugging_snap_save_total_duration_seconds", "histogram", "snapshot_seconds"),
    _Row("etcd_disk_wal_fsync_duration_seconds", "histogram", "wal_sync_seconds"),
    _Row("etcd_disk_wal_write_bytes_total", "gauge", "wal_written_bytes_total"),
    _Row("etcd_network_peer_round_trip_time_seconds", "histogram", "peer_round_trip_seconds", "To"),
    _Row("etcd_network_peer_sent_bytes_total", "counter", "peer_sent_bytes_total", "To"),
    _Row("etcd_network_peer_received_bytes_total", "counter", "peer_received_bytes_total", "From"),
    _Row("process_cpu_seconds_total", "counter", "process_cpu_seconds_total"),
    _Row("process_max_fds", "gauge", "process_max_fds"),
    _Row("process_open_fds", "gauge", "process_open_fds"),
    _Row("process_resident_memory_bytes", "gauge", "process_resident_memory_bytes"),
    _Row("process_start_time_seconds", "gauge", "process_start_time_seconds"),
    _Row("process_virtual_memory_bytes", "gauge", "process_virtual_memory_bytes"),
)

Labels = Mapping[str, object]
Sample = tuple[str, Labels, object]
"""The suffix of the series name, the labels, and the value."""


async def text_of(proxy: Proxy) -> str:
    """Returns the page. If the node is silent, it reports no leader and only the proxy's own figures."""
    measured: Mapping[str, Any] = {"raft_has_leader": 0}
    lines: list[str] = []
    with suppress(assent.AssentError):
        status = await own_status(proxy, Caller(timeout_seconds=NODE_SECONDS))
        if status.node == proxy.node or not proxy.is_beside_node:  # alerts must see that its node is silent
            endpoint = status.way_to(status.node, status.client_endpoint)
            measured = await proxy.client.metrics(endpoint, timeout_seconds=NODE_SECONDS)
            lines += _family("etcd_server_is_learner", "gauge", [("", {}, int(status.member in LEARNERS))])
    if proxy.contact.is_lost:
        measured = {**measured, "raft_has_leader": 0}
    for row in _ROWS:
        if row.source in measured:
            lines += _family(row.name, row.kind, _samples(row, measured[row.source]))
    lines += _special(measured)
    lines += _about_calls(proxy)
    return "\n".join(lines) + "\n"


def _samples(row: _Row, value: Any) -> Iterator[Sample]:
    for label, each in value.items() if row.label else [("", value)]:
        labels = {row.label: label} if row.label else {}
        if row.kind == "histogram":
            *counts, total_seconds = each
            bounds = (*(f"{bound:g}" for bound in BOUNDS_SECONDS), "+Inf")
            for bound, count in zip(bounds, accumulate(counts), strict=True):
                yield "_bucket", {**labels, "le": bound}, count
            yield "_sum", labels, total_seconds
            yield "_count", labels, sum(counts)
        else:
            yield "", labels, each


def _special(measured: Mapping[str, Any]) -> Iterator[str]:
    yield from _family("etcd_server_version", "gauge", [("", {"server_version": VERSION}, 1)])
    short = CLUSTER_VERSION.rpartition(".")[0]
    yield from _family("etcd_cluster_version", "gauge", [("", {"cluster_version": short}, 1)])
    if quota_bytes := measured.get("store_quota_bytes"):  # alerts divide by it
        yield from _family("etcd_server_quota_backend_bytes", "gauge", [("", {}, quota_bytes)])
    if proposals := measured.get("raft_proposals_total"):
        failed = sum(count for result, count in proposals.items() if result != "committed")
        yield from _family("etcd_server_proposals_failed_total", "counter", [("", {}, failed)])


def _about_calls(proxy: Proxy) -> Iterator[str]:
    traffic = proxy.traffic
    # Dashboards subtract the streams that have ended from those that have begun, and need both series.
    streams = [path for path, method in BY_PATH.items() if method.converse is not None]
    begun = dict.fromkeys(streams, 0) | dict(traffic.started)
    ended = {(path, OK): 0 for path in streams} | dict(traffic.handled)
    started = [("", _labels_of(path), count) for path, count in sorted(begun.items())]
    yield from _family("grpc_server_started_total", "counter", started)
    handled = [
        ("", {"grpc_code": _CODES[code], **_labels_of(path)}, count)
        for (path, code), count in sorted(ended.items())
    ]
    yield from _family("grpc_server_handled_total", "counter", handled)
    yield from _family("etcd_debugging_mvcc_watcher_total", "gauge", [("", {}, traffic.total(WATCHES))])
    for name, size in (("received", traffic.total(RECEIVED_BYTES)), ("sent", traffic.total(SENT_BYTES))):
        yield from _family(f"etcd_network_client_grpc_{name}_bytes_total", "counter", [("", {}, size)])


def _labels_of(path: str) -> Labels:
    service, _, name = path.removeprefix("/").partition("/")
    kind = "unary" if BY_PATH[path].converse is None else "bidi_stream"
    if name == "RangeStream":
        kind = "server_stream"
    return {"grpc_method": name, "grpc_service": service, "grpc_type": kind}


def _family(name: str, kind: str, samples: Iterable[Sample]) -> Iterator[str]:
    yield f"# TYPE {name} {kind}"
    for suffix, labels, value in samples:
        pairs = ",".join(f'{label}="{text}"' for label, text in labels.items())
        yield f"{name}{suffix}{{{pairs}}} {value}" if pairs else f"{name}{suffix} {value}"
