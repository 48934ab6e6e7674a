"""The client library: `Client`, which blocks, and `AsyncClient`, for asyncio, with the same methods.

    from assentd import Client

    with Client("localhost:7001") as client:
        client.put("/app/config/timeout", "30")
        print(client.get("/app/config/timeout"))

Their methods return the other classes here. Each error of Assent is an `AssentError`.
"""

# The client may know the protocol, ZeroMQ and backup files, but nothing of a node's internals. The one
# exception is `ops/snapshot.py`, which knows the snapshot formats in order to check what it receives.
#
# `blocking/` and `aio/` hold the two clients, and `common/` their bases. Both share all the rest. Begin
# with `ops/methods.py` for a method, or with `engine/core.py` for what happens to a request.
#
# Apart from errors and the common results, each name is imported when it is first used, so that a program
# loads only the client that it uses, and a short command starts quickly.

from kvstore.client.errors import (
    ClusterMismatch,
    ConditionFailed,
    Contended,
    HeldByAnother,
    KeyRefused,
    NotHeld,
    RevisionWentBack,
    SnapshotBroken,
    SnapshotDamaged,
    SnapshotOfLaterVersion,
)
from kvstore.client.results import (
    Alarm,
    CompactResult,
    DeleteResult,
    Event,
    KeyValue,
    LeaseGranted,
    LeaseInfo,
    LeaseList,
    LeaseRevoked,
    LeasesRenewed,
    NodeStatus,
    PutResult,
    State,
    TreeDeleted,
    WatchBatch,
)
from kvstore.errors import (
    AssentError,
    BadFrame,
    BadRequest,
    ChangeRefused,
    ChangeUnfinished,
    ClientClosed,
    Compacted,
    ConflictWithLeader,
    DeadlineExceeded,
    DoubtfulTime,
    DuplicateKey,
    EmptyKey,
    Expired,
    Fenced,
    FutureRevision,
    KeyNotFound,
    LeaseExists,
    LeaseNotFound,
    LeaseProvided,
    LeaseTtlTooLarge,
    LimitExceeded,
    MaybeApplied,
    NoLeader,
    NotApplied,
    NotLeader,
    NotMember,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    QuotaExceeded,
    RequestFailed,
    RequestRefused,
    SequenceForgotten,
    SessionExpired,
    ShuttingDown,
    SnapshotGone,
    SpaceExceeded,
    SystemUnsupported,
    Throttled,
    TooLarge,
    TooManyLeases,
    TooManyOperations,
    TooManyUsers,
    Transferring,
    TreeError,
    UnknownAnswer,
    Unreachable,
    UpgradeNeeded,
    UserExists,
    UserNotFound,
    ValueProvided,
    WatchRangeEmpty,
)
lazy from kvstore.backup.backup_file import BackupRefused
lazy from kvstore.client.aio.client import AsyncClient
lazy from kvstore.client.aio.leases import AsyncLease
lazy from kvstore.client.aio.locks import AsyncElection, AsyncLeadership, AsyncLock
lazy from kvstore.client.aio.watch import AsyncClusterWatch, AsyncWatch
lazy from kvstore.client.blocking.client import Client
lazy from kvstore.client.blocking.leases import Lease
lazy from kvstore.client.blocking.locks import Election, Leadership, Lock
lazy from kvstore.client.blocking.watch import BlockingClusterWatch, BlockingWatch
lazy from kvstore.client.blocking.watch import BlockingWatch as Watch  # the twin of AsyncWatch
lazy from kvstore.client.history.methods import History
lazy from kvstore.client.history.past import Past
lazy from kvstore.client.history_results import (
    Applied,
    KeptPath,
    KeyChange,
    Log,
    LogEntry,
    Plan,
    Purged,
    Skipped,
    Stamp,
)
lazy from kvstore.client.ops.atomic import Attempt
lazy from kvstore.client.ops.cluster import Cluster
lazy from kvstore.client.ops.paths import AmbiguousPath
lazy from kvstore.client.ops.quotas import ChildUsage, Quota, Quotas, Usage
lazy from kvstore.client.ops.txn import Compare, Operation, Txn, TxnResult
lazy from kvstore.client.ops.users import UserChange, UserList, Users
lazy from kvstore.client.range_results import Child, ChildrenResult, RangeResult
lazy from kvstore.protocol.admin import Member, Membership
lazy from kvstore.protocol.clients import ClientLoad, NodeClients, PathLoad, UserLoad
lazy from kvstore.protocol.users import Limits, Right, User, UserKey
lazy from kvstore.protocol.watch import ClusterEvent
lazy from kvstore.system.key_files import KeyFileUnusable

__all__ = [
    "Alarm",
    "AmbiguousPath",
    "Applied",
    "AssentError",
    "AsyncClient",
    "AsyncClusterWatch",
    "AsyncElection",
    "AsyncLeadership",
    "AsyncLease",
    "AsyncLock",
    "AsyncWatch",
    "Attempt",
    "BackupRefused",
    "BadFrame",
    "BadRequest",
    "BlockingClusterWatch",
    "BlockingWatch",
    "ChangeRefused",
    "ChangeUnfinished",
    "Child",
    "ChildUsage",
    "ChildrenResult",
    "Client",
    "ClientClosed",
    "ClientLoad",
    "Cluster",
    "ClusterEvent",
    "ClusterMismatch",
    "CompactResult",
    "Compacted",
    "Compare",
    "ConditionFailed",
    "ConflictWithLeader",
    "Contended",
    "DeadlineExceeded",
    "DeleteResult",
    "DoubtfulTime",
    "DuplicateKey",
    "Election",
    "EmptyKey",
    "Event",
    "Expired",
    "Fenced",
    "FutureRevision",
    "HeldByAnother",
    "History",
    "KeptPath",
    "KeyChange",
    "KeyFileUnusable",
    "KeyNotFound",
    "KeyRefused",
    "KeyValue",
    "Leadership",
    "Lease",
    "LeaseExists",
    "LeaseGranted",
    "LeaseInfo",
    "LeaseList",
    "LeaseNotFound",
    "LeaseProvided",
    "LeaseRevoked",
    "LeaseTtlTooLarge",
    "LeasesRenewed",
    "LimitExceeded",
    "Limits",
    "Lock",
    "Log",
    "LogEntry",
    "MaybeApplied",
    "Member",
    "Membership",
    "NoLeader",
    "NodeClients",
    "NodeStatus",
    "NotApplied",
    "NotHeld",
    "NotLeader",
    "NotMember",
    "Operation",
    "OutcomeUnknown",
    "Overloaded",
    "Past",
    "PathLoad",
    "PermissionDenied",
    "Plan",
    "Purged",
    "PutResult",
    "Quota",
    "QuotaExceeded",
    "Quotas",
    "RangeResult",
    "RequestFailed",
    "RequestRefused",
    "RevisionWentBack",
    "Right",
    "SequenceForgotten",
    "SessionExpired",
    "ShuttingDown",
    "Skipped",
    "SnapshotBroken",
    "SnapshotDamaged",
    "SnapshotGone",
    "SnapshotOfLaterVersion",
    "SpaceExceeded",
    "Stamp",
    "State",
    "SystemUnsupported",
    "Throttled",
    "TooLarge",
    "TooManyLeases",
    "TooManyOperations",
    "TooManyUsers",
    "Transferring",
    "TreeDeleted",
    "TreeError",
    "Txn",
    "TxnResult",
    "UnknownAnswer",
    "Unreachable",
    "UpgradeNeeded",
    "Usage",
    "User",
    "UserChange",
    "UserExists",
    "UserKey",
    "UserList",
    "UserLoad",
    "UserNotFound",
    "Users",
    "ValueProvided",
    "Watch",
    "WatchBatch",
    "WatchRangeEmpty",
]
