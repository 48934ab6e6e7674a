"""The series that a node measures: their names, kinds and labels, each written once.

METRICS returns a map of them by name. A value is a number. A histogram's value is a list: the count of
observations in each bucket, the count above the last bucket, and the sum of all observations. A series with
labels has a map of values by the first label, and so on for each further one.
"""

from typing import Final, Literal, NamedTuple

MIN_BUCKET_SECONDS: Final = 0.0001  # upper bound of the first bucket; each further bound doubles
BUCKETS: Final = 16
BOUNDS_SECONDS: Final[tuple[float, ...]] = tuple(MIN_BUCKET_SECONDS * 2**number for number in range(BUCKETS))


class Series(NamedTuple):
    """One row of the table. For Prometheus the name gets the prefix "assent_", except for the process series,
    whose names are the same in every program."""

    name: str
    kind: Literal["gauge", "counter", "histogram"]
    meaning: str
    labels: tuple[str, ...] = ()


SERIES: Final = (
    Series("build_info", "gauge", "Always 1; the labels say what runs", ("version", "node", "cluster_id")),
    Series("loop_turn_seconds", "histogram", "Duration of the loop's turns, without waiting"),
    Series("lost_frames_total", "counter", "Dropped frames and failed connections", ("reason",)),
    Series("raft_has_leader", "gauge", "1 if this node knows a leader"),
    Series("raft_is_leader", "gauge", "1 if this node leads"),
    Series("raft_leader_changes_total", "counter", "New leaders that this node saw, one per term"),
    Series("cluster_version", "gauge", "Cluster version in force"),
    Series("raft_term", "gauge", "Current term"),
    Series("raft_members", "gauge", "Cluster members", ("role",)),
    Series("raft_commit_index", "gauge", "Last committed log entry"),
    Series("raft_applied_index", "gauge", "Last applied log entry"),
    Series(
        "raft_proposals_total",
        "counter",
        "Writes of clients: committed, refused, or abandoned when this node lost the leadership",
        ("result",),
    ),
    Series("raft_proposals_pending", "gauge", "Unanswered requests of clients"),
    Series("peer_reachable", "gauge", "1 if this node heard the peer in the last 3 s", ("peer",)),
    Series("peer_lag_entries", "gauge", "The leader's entries that the peer lacks", ("peer",)),
    Series("peer_round_trip_seconds", "histogram", "From an append to its answer, on the leader", ("peer",)),
    Series(
        "peer_round_trip_recent_milliseconds",
        "gauge",
        "99th percentile of round trips over 2 min; 0: none",
        ("peer",),
    ),
    Series("peer_sent_bytes_total", "counter", "Bytes of frames sent to the peer", ("peer",)),
    Series("peer_received_bytes_total", "counter", "Bytes of frames received from the peer", ("peer",)),
    Series("tcp_sent_segments_total", "counter", "TCP packets that the node's machine sent"),
    Series("tcp_resent_segments_total", "counter", "Lost packets that it sent again"),
    Series("wal_sync_seconds", "histogram", "Duration of log writes, with their sync"),
    Series(
        "wal_sync_recent_milliseconds",
        "gauge",
        "99th percentile of syncs over 2 min; 0: none",
    ),
    Series("wal_written_bytes_total", "counter", "Bytes of entries written to the log"),
    Series("wal_bytes", "gauge", "Bytes of committed entries since the last snapshot"),
    Series("snapshot_seconds", "histogram", "Duration of snapshot writes"),
    Series(
        "archive_lag_milliseconds", "gauge", "Lag of the archive most behind; 0: one has not asked this node"
    ),
    Series("archives_expected", "gauge", "Archives that the cluster expects"),
    Series("archive_base_age_milliseconds", "gauge", "Age of the most overdue archive's newest base"),
    Series("archive_base_interval_milliseconds", "gauge", "Time between two bases of that archive"),
    Series(
        "archive_verify_age_milliseconds", "gauge", "Longest time since an archive was verified, or began"
    ),
    Series("peer_clock_offset_milliseconds", "gauge", "How far the peer's clock is ahead", ("peer",)),
    Series("disk_free_bytes", "gauge", "Free space for the data directory"),
    Series("disk_wanted_bytes", "gauge", "With less free space, the disk counts as low"),
    Series("puts_refused", "gauge", "1 while a full disk, memory or store makes this node refuse puts"),
    Series("store_keys", "gauge", "Keys in the store"),
    Series("store_bytes", "gauge", "Bytes of keys and values"),
    Series("store_quota_bytes", "gauge", "Limit of store_bytes; 0: none"),
    Series("store_history_bytes", "gauge", "Bytes of earlier versions of keys"),
    Series("store_revision", "gauge", "Revision of the last change"),
    Series("store_compact_revision", "gauge", "Oldest revision that can be read"),
    Series("leases", "gauge", "Live leases"),
    Series("leases_expired_total", "counter", "Expired leases"),
    Series("sessions", "gauge", "Client sessions"),
    Series("client_connections", "gauge", "Open connections: client or watch", ("plane",)),
    Series(
        "client_requests_total",
        "counter",
        "Answered requests (ok, even if wrong), or why they were refused",
        ("kind", "code"),
    ),
    Series("client_request_seconds", "histogram", "From a frame of requests to its last answer", ("kind",)),
    Series(
        "client_sent_bytes_total",
        "counter",
        "Bytes sent to clients; a message to many watchers counts once",
        ("plane",),
    ),
    Series("client_received_bytes_total", "counter", "Bytes received from clients", ("plane",)),
    Series("user_requests_total", "counter", "A user's reads and writes", ("user", "kind")),
    Series("user_refused_total", "counter", "A user's requests refused as overloaded", ("user",)),
    Series("user_received_bytes_total", "counter", "Bytes of a user's requests", ("user",)),
    Series("user_sent_bytes_total", "counter", "Bytes sent to a user", ("user",)),
    Series("user_watches", "gauge", "Topics that a user's connections subscribe to", ("user",)),
    Series("limit_used_ratio", "gauge", "The used share of a limit", ("limit",)),
    Series("watch_streams", "gauge", "Watched streams"),
    Series("watch_waits", "gauge", "Requests that wait for a lock, or in JSON for a change"),
    Series("watch_messages_total", "counter", "Messages published; each counts once"),
    Series("watch_dropped_total", "counter", "Messages not published, because too many bytes waited"),
    Series("auth_refused_total", "counter", "What keys or rights refused", ("reason",)),
    Series(
        "etcd_proxy_down_milliseconds", "gauge", "Time since the etcd proxy ran; 0: it runs, or there is none"
    ),
    Series("alarm", "gauge", "1 while the alarm lasts", ("name", "subject")),
    Series("process_cpu_seconds_total", "counter", "The node's processor time"),
    Series("process_resident_memory_bytes", "gauge", "Resident memory"),
    Series("process_virtual_memory_bytes", "gauge", "Address space"),
    Series("process_open_fds", "gauge", "Open file descriptors"),
    Series("process_max_fds", "gauge", "Limit of file descriptors"),
    Series("process_start_time_seconds", "gauge", "Unix time of the start"),
)

# Nodes know nothing of jobs: `assent http` reads these from the keys.
JOB_SERIES: Final = (
    Series("jobs", "gauge", "Scheduled jobs"),
    Series("jobs_overdue", "gauge", "Jobs whose due time no worker has claimed within their grace"),
    Series("jobs_failed", "gauge", "Jobs whose last run failed or died"),
    Series("job_overdue_seconds", "gauge", "Time since an overdue job was due; otherwise 0", ("name",)),
    Series("queue_jobs", "gauge", "Jobs: waiting, delayed, claimed or dead", ("name", "state")),
    Series("queue_oldest_seconds", "gauge", "Longest wait of a due job", ("name",)),
    Series("jobs_age_seconds", "gauge", "Age of the last counts or search", ("of",)),
    Series("jobs_incomplete", "gauge", "1 if queues or schedules are left out"),
)
