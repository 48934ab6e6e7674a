"""The gateway's part of the answer to METRICS: values by the name of their series.

Replication and the applier add theirs. Knows the fields of the status, the counters of an actor system, and
no clock.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Final

from actors import System
from actors.histogram import Histogram
from kvstore.protocol import CODE_NAMES, OK, REQUEST_KINDS
from kvstore.protocol.archives import ExpectedArchive

# The series that are a field of the status.
_FIELDS: Final = {
    "cluster_version": "cluster_version",
    "raft_term": "term",
    "raft_commit_index": "commit_index",
    "raft_applied_index": "applied_index",
    "wal_bytes": "log_bytes",
    "archive_lag_milliseconds": "archive_lag_ms",
    "disk_free_bytes": "space_free_bytes",
    "disk_wanted_bytes": "space_wanted_bytes",
    "store_keys": "keys",
    "store_bytes": "store_bytes",
    "store_quota_bytes": "quota_bytes",
    "store_history_bytes": "history_bytes",
    "store_revision": "revision",
    "store_compact_revision": "compact_revision",
    "leases": "leases",
    "sessions": "sessions",
    "watch_streams": "watch_streams",
    "watch_dropped_total": "dropped_frames",
    "process_cpu_seconds_total": "cpu_seconds",
    "process_resident_memory_bytes": "memory_bytes",
    "process_virtual_memory_bytes": "virtual_memory_bytes",
    "process_open_fds": "open_files",
    "process_max_fds": "most_open_files",
    "process_start_time_seconds": "started_at",
}

# A loop's counters that are not losses: refused keys and subscriptions, and what was slow.
_DENIED: Final = ("key_refused", "subscription_refused")
_NO_LOSSES: Final = frozenset(
    {*_DENIED, "handshake_failed", "publisher_jammed", "slow_turn", "turn_max_microseconds"}
)


class RequestMeter:
    """Counts the requests of one gateway's clients, frame by frame. Owned by that gateway."""

    __slots__ = ("answered", "received_bytes", "refused", "seconds", "sent_bytes")

    def __init__(self) -> None:
        self.answered = dict.fromkeys(REQUEST_KINDS, 0)  # by kind: results were sent, which may be errors
        self.refused: Counter[tuple[int, int]] = Counter()  # by kind, 0 if it is unknown, and code
        self.seconds = {kind: Histogram() for kind in REQUEST_KINDS}  # from a frame to its last answer
        self.received_bytes = self.sent_bytes = 0

    def series(self) -> dict[str, Any]:
        requests = {name: {CODE_NAMES[OK]: self.answered[kind]} for kind, name in REQUEST_KINDS.items()}
        for (kind, code), count in self.refused.items():
            requests.setdefault(REQUEST_KINDS.get(kind, "unknown"), {})[CODE_NAMES[code]] = count
        return {
            "client_requests_total": requests,
            "client_request_seconds": {
                name: self.seconds[kind].numbers() for kind, name in REQUEST_KINDS.items()
            },
            "client_received_bytes_total": {"client": self.received_bytes},
            "client_sent_bytes_total": {"client": self.sent_bytes},
        }


def series_of_loop(system: System) -> dict[str, Any]:
    """Returns the series of the node's loop, other than those of its requests."""
    counters = system.counters
    return {
        "loop_turn_seconds": system.turn_seconds.numbers(),
        "lost_frames_total": {
            reason: count for reason, count in counters.items() if reason not in _NO_LOSSES
        },
        "auth_refused_total": {reason: counters[reason] for reason in _DENIED},
        "peer_sent_bytes_total": dict(system.sent_bytes),
        "peer_received_bytes_total": dict(system.received_bytes),
        "client_connections": {port: system.connections(port) for port in system.ports},
    }


def total(measured: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    """Adds up the numbers of several actors of a node. Some may lack a series or a label."""
    found: dict[str, Any] = {}
    for series in measured:
        for name, value in series.items():
            found[name] = _sum(found[name], value) if name in found else value
    return found


def _sum(one: Any, other: Any) -> Any:
    if isinstance(one, Mapping):
        return total((one, other))
    if isinstance(one, list):
        return [each + more for each, more in zip(one, other, strict=True)]
    return one + other


def series_of_status(fields: Mapping[str, Any]) -> dict[str, object]:
    """Returns the series whose values are in the status. A node that waits for a cluster lacks some."""
    about = (str(fields.get(name, "")) for name in ("version", "node", "cluster_id"))
    alarms: dict[str, dict[str, int]] = {}
    for name, subject, *_ in fields.get("alarms", ()):
        alarms.setdefault(name, {})[subject] = 1
    return {
        **{series: fields[field] for series, field in _FIELDS.items() if field in fields},
        "build_info": _labelled(1, *about),
        "raft_has_leader": int(fields.get("leader") is not None),
        "raft_is_leader": int(fields.get("role") == "leader"),
        "raft_members": dict(Counter(fields.get("members", {}).values())),
        "alarm": alarms,
        "peer_clock_offset_milliseconds": fields.get("clock_offsets_ms", {}),
        **_series_of_archives([ExpectedArchive(*row) for row in fields.get("archives", ())]),
    }


def _series_of_archives(archives: list[ExpectedArchive]) -> dict[str, int]:
    """They have no labels, because everybody may see the metrics, and a name is an address."""
    own = [each for each in archives if not each.is_of_lost_cluster]
    latest = max(own, key=lambda each: each.base_age_ms - 2 * each.base_every_ms, default=None)
    return {
        "archives_expected": len(archives),
        "archive_base_age_milliseconds": 0 if latest is None else latest.base_age_ms,
        "archive_base_interval_milliseconds": 0 if latest is None else latest.base_every_ms,
        "archive_verify_age_milliseconds": max((each.verify_age_ms for each in own), default=0),
    }


def _labelled(value: object, *labels: str) -> object:
    """Returns the value of a series with labels: nested maps, one level for each label."""
    for label in reversed(labels):
        value = {label: value}
    return value
