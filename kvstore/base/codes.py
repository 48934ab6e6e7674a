"""The numbers of the protocol, each written once: kinds, operations, flags, codes and limits.

Imports nothing. `kvstore.protocol` re-exports these names. docs/protocol.md describes them.
"""

from typing import Final

PROTOCOL_VERSION: Final = 1
VERSION_BYTE: Final = b"\x01"
CHANNEL_BYTE: Final = b"\x02"  # in its place: see protocol/channels.py

# Kinds of a request frame.
WRITE: Final = 1
READ: Final = 2  # linearizable
STALE_READ: Final = 3  # whatever the asked node has applied
STATUS: Final = 4
ADMIN: Final = 5  # bodies: protocol/admin.py
SNAPSHOT: Final = 6  # bodies: protocol/snapshot_requests.py
METRICS: Final = 7  # the names in its answer: protocol/metric_names.py
CLIENTS: Final = 8  # bodies: protocol/clients.py
WAIT: Final = 9  # bodies: protocol/locks.py. Each is answered on its own, perhaps much later
REQUEST_KINDS: Final = {
    WRITE: "write",
    READ: "read",
    STALE_READ: "stale_read",
    STATUS: "status",
    ADMIN: "admin",
    SNAPSHOT: "snapshot",
    METRICS: "metrics",
    CLIENTS: "clients",
    WAIT: "wait",
}
MAX_WAITS_PER_FRAME: Final = 256
SINGLE_KINDS: Final = frozenset({ADMIN, SNAPSHOT, CLIENTS})  # a frame has exactly one body

# Kinds of a reply frame.
RESULTS: Final = 129
REFUSED: Final = 130

# Operations of a write body.
PUT: Final = 1
DELETE: Final = 2
OPEN_SESSION: Final = 3
CLOSE_SESSION: Final = 4
COMPACT: Final = 5
TXN: Final = 6
LEASE_GRANT: Final = 7
LEASE_REVOKE: Final = 8
LEASE_KEEPALIVE: Final = 9
RAISE_REVISION: Final = 10
CHANGE_USER: Final = 11  # bodies: protocol/users.py
SET_QUOTA: Final = 12
KEEP_HISTORY: Final = 13
PURGE_HISTORY: Final = 14
WITH_MESSAGE: Final = 15  # wraps a PUT, DELETE or TXN
# Operations of a read body.
RANGE: Final = 16
WATCH_HISTORY: Final = 17
CHILDREN: Final = 21
READ_TXN: Final = 18  # a transaction without writes, which needs no log
LEASE_TIME_TO_LIVE: Final = 19
LEASE_LIST: Final = 20
USERS: Final = 22
QUOTAS: Final = 23
USAGE: Final = 24
LEASE_OWNERS: Final = 25
LOG: Final = 26
CHANGE: Final = 27
MOMENT: Final = 28
STAMPS: Final = 29
KEPT_PATHS: Final = 30
FROM_KEPT: Final = 31  # wraps a RANGE or CHILDREN
# Operations of the leader itself. Their bodies begin with a byte that msgpack never uses.
INTERNAL_BYTE: Final = b"\xc1"
LEASE_TICK: Final = 32
LEASE_EXPIRE: Final = 33
REMEMBERED: Final = 34  # a read, which never leaves its node
MAY: Final = 35  # also a read within a node: does the user have this right?
RAISE_RESTORED: Final = 36  # only in the log of a restored cluster
SWITCH_RULES: Final = 37  # raises the cluster version to 3; only in logs of release 0.3
COUNT_QUOTAS: Final = 38
BEGIN_HISTORY: Final = 39  # from this entry on, revisions get a time and an author
TELL_TIME: Final = 40
NAME_SESSION: Final = 41
AGE_KEPT: Final = 42
RAISE_VERSION: Final = 43  # see state_machine/cluster_version.py
CLOCK_STEPPED: Final = 44
# Further operations of a write body.
SET_TIME: Final = 45
KEEP_LATER: Final = 46
PIN_HISTORY: Final = 47
NOTE_ARCHIVE: Final = 48
FORGET_ARCHIVE: Final = 49
# A further operation of a read body.
WOULD_DROP: Final = 50
CONFIRM_USERS: Final = 51  # a write
TURN: Final = 52  # a read
# The writes of recipes: see state_machine/recipes/commands.py.
ADD: Final = 53
PUT_TTL: Final = 54
RATE: Final = 55
ENQUEUE: Final = 56
TAKE: Final = 57
FINISH: Final = 58
PLACE: Final = 59  # a read
REFUSED_RATE: Final = 60  # the gateway's own read, as REMEMBERED is
WORK: Final = 61  # two more writes of recipes
DONE_WITH: Final = 62
RECIPES: Final = ADD, PUT_TTL, RATE, ENQUEUE, TAKE, FINISH, WORK, DONE_WITH
# The cluster version says which rules hold. Release 0.N brought version N, 2.0 brought 6, and 3.0 brings 7.
FIRST_CLUSTER_VERSION: Final = 2  # that of a log without a raise, as releases 0.1 and 0.2 wrote it
CLUSTER_VERSION: Final = 7  # the newest that this program knows
# Begins a body that is subject to a user's rights. Then come 8 bytes, the number of the user or of one of
# its keys, and then the body itself. A body without this tag may do everything.
USER_TAG: Final = INTERNAL_BYTE + INTERNAL_BYTE
TAG_BYTES: Final = len(USER_TAG) + 8

# Actions of CHANGE_USER.
ADD_USER: Final = 1
REMOVE_USER: Final = 2
GRANT: Final = 3
REVOKE: Final = 4
INCLUDE: Final = 5  # the user may do what another one may
EXCLUDE: Final = 6
ADD_KEY: Final = 7
REMOVE_KEY: Final = 8
SET_PASSWORD: Final = 9
SET_LOGIN: Final = 10  # 1: clients of etcd must log in
SET_LIMIT: Final = 11
REHASH_PASSWORD: Final = 12

ETCD: Final = "etcd"  # stands for the id of a cluster of etcd, which its snapshots do not have

# What a right allows, as bits.
READS: Final = 1
WRITES: Final = 2
OPERATES: Final = 4  # members, leadership, compaction, and the leases of other users
ADMINISTERS: Final = 8  # everything
# Which keys a right is for.
NO_KEYS: Final = 0  # with OPERATES and ADMINISTERS
TREE: Final = 1  # a path, and all keys below it
KEY_RANGE: Final = 2

# Flags of PUT and DELETE.
PREV_KV: Final = 1
# Flags of PUT.
IGNORE_VALUE: Final = 2  # the key keeps the value that it has
IGNORE_LEASE: Final = 4  # the key keeps the lease that it has

# A compare in a transaction: what is compared, and how.
COMPARE_VERSION: Final = 1
COMPARE_CREATE: Final = 2
COMPARE_MOD: Final = 3
COMPARE_VALUE: Final = 4
COMPARE_LEASE: Final = 5
EQUAL: Final = 0
NOT_EQUAL: Final = 1
GREATER: Final = 2
LESS: Final = 3
# Flags of RANGE.
KEYS_ONLY: Final = 1
COUNT_ONLY: Final = 2
UNCOUNTED: Final = 4  # `count` is the number of records in the answer, and not of keys in the range

# What the long form of RANGE sorts by, and in which order.
SORT_NONE: Final = 0
SORT_KEY: Final = 1
SORT_VERSION: Final = 2
SORT_CREATE: Final = 3
SORT_MOD: Final = 4
SORT_VALUE: Final = 5
SORT_ASCENDING: Final = 0
SORT_DESCENDING: Final = 1
# A flag of WATCH_HISTORY, which also has PREV_KV, and of LOG, which also has KEYS_ONLY: the range is that of
# a tree, and the neighbours in it, such as "/a-b" for "/a", are left out.
TREE_ONLY: Final = 2
# Flags of LEASE_TIME_TO_LIVE.
LEASE_KEYS: Final = 1
MAY_LOCK: Final = 1  # of LEASE_LIST: without the keys' leases that have no contender for a lock

EVENT_PUT: Final = 0
EVENT_DELETE: Final = 1

# First element of a result.
OK: Final = 0
BAD_REQUEST: Final = 1
SESSION_EXPIRED: Final = 2
SEQUENCE_FORGOTTEN: Final = 3
COMPACTED: Final = 4  # [code, message, the oldest revision that can be read; of COMPACT, the last one's]
FUTURE_REVISION: Final = 5  # [code, message, current_revision]
EMPTY_KEY: Final = 6
TOO_LARGE: Final = 7
WATCH_RANGE_EMPTY: Final = 8
CHANGE_REFUSED: Final = 9  # [code, message, reason]
CHANGE_UNFINISHED: Final = 10
SPACE_EXCEEDED: Final = 11  # a disk is nearly full, or the quota exceeded: no write may grow the store
SNAPSHOT_GONE: Final = 12  # not open at this node
KEY_NOT_FOUND: Final = 13  # a put asked to keep a value or lease, and the key does not exist
VALUE_PROVIDED: Final = 14
LEASE_PROVIDED: Final = 15
LEASE_NOT_FOUND: Final = 16
LEASE_EXISTS: Final = 17
LEASE_TTL_TOO_LARGE: Final = 18
DUPLICATE_KEY: Final = 19
TOO_MANY_OPERATIONS: Final = 20
PERMISSION_DENIED: Final = 21
USER_NOT_FOUND: Final = 22
USER_EXISTS: Final = 23
TOO_MANY_USERS: Final = 24  # or one user has too many rights or keys
UPGRADE_NEEDED: Final = 25  # the command needs a higher cluster version
# Codes of a REFUSED frame.
NOT_LEADER: Final = 32
NO_LEADER: Final = 33
OVERLOADED: Final = 34
SHUTTING_DOWN: Final = 35
CONFLICT_WITH_LEADER: Final = 36  # as OUTCOME_UNKNOWN: overwritten here, perhaps committed elsewhere
OUTCOME_UNKNOWN: Final = 37  # may or may not be applied
BAD_FRAME: Final = 38
DEADLINE_EXCEEDED: Final = 39  # of a read
EXPIRED: Final = 40  # of a write, before it was proposed
TRANSFERRING: Final = 42  # leadership is being handed to another node
FENCED: Final = 43  # the node's state is wrong, so it serves no client
NOT_MEMBER: Final = 41  # the node waits to be added to a cluster, or was removed from it

# These begin the message of an error. They have no codes of their own, because a client takes a code that it
# does not know for an unknown outcome.
LIMIT_TEXT: Final = "limit exceeded: "  # with TOO_LARGE or OVERLOADED: a user's limit or share
QUOTA_TEXT: Final = "quota exceeded: "  # with SPACE_EXCEEDED: the quota of a path
DOUBT_TEXT: Final = "doubtful time: "  # with BAD_REQUEST: [code, message, first revision, last revision]

# Programs of Assent recognise these texts, too. Nodes of the last release send them, so they never change.
COMPACTED_TEXT: Final = "required revision has been compacted"  # the whole message, in etcd's words
FULL_LEASE_TEXT: Final = ": use another one for more"  # ends a TOO_LARGE: the lease has too many keys
MANY_LEASES_TEXT: Final = ": revoke some, or share one"  # ends a TOO_LARGE: there are too many leases
NO_TLS_TEXT: Final = "without TLS"  # in an alarm `insecure` that is about passwords

CODE_NAMES: Final = {
    OK: "ok",
    BAD_REQUEST: "bad_request",
    SESSION_EXPIRED: "session_expired",
    SEQUENCE_FORGOTTEN: "sequence_forgotten",
    COMPACTED: "compacted",
    FUTURE_REVISION: "future_revision",
    EMPTY_KEY: "empty_key",
    TOO_LARGE: "too_large",
    WATCH_RANGE_EMPTY: "watch_range_empty",
    CHANGE_REFUSED: "change_refused",
    CHANGE_UNFINISHED: "change_unfinished",
    SPACE_EXCEEDED: "space_exceeded",
    SNAPSHOT_GONE: "snapshot_gone",
    KEY_NOT_FOUND: "key_not_found",
    VALUE_PROVIDED: "value_provided",
    LEASE_PROVIDED: "lease_provided",
    LEASE_NOT_FOUND: "lease_not_found",
    LEASE_EXISTS: "lease_exists",
    LEASE_TTL_TOO_LARGE: "lease_ttl_too_large",
    DUPLICATE_KEY: "duplicate_key",
    TOO_MANY_OPERATIONS: "too_many_operations",
    PERMISSION_DENIED: "permission_denied",
    USER_NOT_FOUND: "user_not_found",
    USER_EXISTS: "user_exists",
    TOO_MANY_USERS: "too_many_users",
    UPGRADE_NEEDED: "upgrade_needed",
    NOT_LEADER: "not_leader",
    NO_LEADER: "no_leader",
    OVERLOADED: "overloaded",
    SHUTTING_DOWN: "shutting_down",
    CONFLICT_WITH_LEADER: "conflict_with_leader",
    OUTCOME_UNKNOWN: "outcome_unknown",
    BAD_FRAME: "bad_frame",
    DEADLINE_EXCEEDED: "deadline_exceeded",
    EXPIRED: "expired",
    TRANSFERRING: "transferring",
    NOT_MEMBER: "not_member",
    FENCED: "fenced",
}

# ---------------------------------------------------------------- limits

MAX_INTEGER: Final = 2**63 - 1  # every integer of the protocol is in 0..MAX_INTEGER
MAX_KEY_BYTES: Final = 4096
MAX_BOUND_BYTES: Final = MAX_KEY_BYTES + 1  # of a range that is read or deleted: what follows the longest key
MAX_BODY_BYTES: Final = 1_572_864  # 1.5 MiB: one command or read
MAX_PUT_BYTES: Final = MAX_BODY_BYTES - 64  # key and value; the rest of the command takes less than 64
MAX_FRAME_BYTES: Final = 4 << 20  # a request frame: many bodies
MAX_REQUESTS_PER_FRAME: Final = 16_384
MAX_TIMEOUT_MILLISECONDS: Final = 86_400_000
NONCE_BYTES: Final = 16
MAX_UNACKNOWLEDGED: Final = 4096  # sequences that a session remembers
LARGE_REPLY_BYTES: Final = 64 << 10  # a client has to confirm replies from this size on
MAX_RANGE_REPLY_BYTES: Final = 4 << 20  # a longer answer is cut here, with `more` set
MAX_PREVIOUS_BYTES: Final = 4 << 20  # previous records in the events of one revision
MAX_CHANGE_REPLY_BYTES: Final = 2 << 20  # keys and values in the result of a write, which is remembered
MAX_DELETE_KEYS: Final = 20_000  # of one delete, because nothing can interrupt it
MIN_BUMP: Final = 1_000_000  # of a restored revision. A proxy tells old contenders for a lock by such a leap
MAX_BUMP: Final = 1 << 52
MAX_BUMPED_KEYS: Final = 20_000  # in a store whose revision is bumped, because all are copied in one step
# In each list. Nested transactions share what the longest list of their parent leaves.
MAX_TXN_OPERATIONS: Final = 128
MAX_TXN_DEPTH: Final = 8  # nested transactions, including the outermost
MAX_TXN_ITEMS: Final = 8192  # compares and operations, including those of nested transactions
MAX_TXN_KEYS: Final = 20_000  # keys that a TXN may look at, because nothing can interrupt it
MAX_TXN_KEPT_BYTES: Final = 16 << 20  # values that the puts of a TXN keep (IGNORE_VALUE)
MAX_TTL_SECONDS: Final = 9_000_000_000
MAX_KEEPALIVES: Final = 1000  # leases that one command renews
MAX_USERS: Final = 10_000
MAX_USER_ITEMS: Final = 128  # rights of one user, its keys, and users whose rights it has: 128 of each
MAX_USER_BYTES: Final = 4 << 20  # names, rights, keys and passwords of all users; they are read in one answer
MAX_USER_NAME_BYTES: Final = 255  # also of a key's label
MAX_QUOTAS: Final = 1000
MAX_KEPT_PATHS: Final = 100
MAX_PINS: Final = 64
MAX_PIN_SECONDS: Final = 7 * 86_400
MAX_ARCHIVES: Final = 16  # that the cluster expects
MAX_ARCHIVE_NAME_BYTES: Final = 1024
MAX_SKEW_MS: Final = 5000  # clocks that differ by no more than this count as agreeing
MAX_MESSAGE_BYTES: Final = 256  # that a write carries
MAX_STAMPS: Final = 1000  # that one read asks for
MAX_USAGE_CHILDREN: Final = 1000  # in the answer to USAGE
MAX_PASSWORD_BYTES: Final = 512  # of the salted hash
PUBLIC_KEY_BYTES: Final = 32
MAX_TOPIC_BYTES: Final = 2 * MAX_KEY_BYTES + 6  # the longest stream topic

# ---------------------------------------------------------------- watch port constants

# Events or value of one published message. Watchers get larger ones from the history.
MAX_PUBLISHED_BYTES: Final = 64 << 10

STREAM_TOPIC_PREFIX: Final = b"\x00S"
PREVIOUS_TOPIC_PREFIX: Final = b"\x00P"  # streams whose events have the previous record
TREE_TOPIC_PREFIX: Final = b"\x00T"  # streams of a path and all keys below it
PREVIOUS_TREE_TOPIC_PREFIX: Final = b"\x00U"
CLUSTER_TOPIC: Final = b"\x00C"
USERS_TOPIC: Final = b"\x00R"  # the revision of the users
PULSE_TOPIC_PREFIX: Final = b"\x00H"  # a subscriber asks for its heartbeats in few messages
PULSE_TOPIC_BYTES: Final = 10  # with 8 random ones
NAME_TOPIC_PREFIX: Final = b"\x00N"  # a subscriber names itself
ID_TOPIC_PREFIX: Final = b"\x00I"  # a subscriber asks whose watch port this is
ID_TOPIC_BYTES: Final = 10  # with 8 random ones
RESERVED_TOPIC_BYTE: Final = 0  # a topic that starts with it is never a path topic

BEHIND_SECONDS: Final = 10.0  # a member that lacks an entry which was committed this long ago is `behind`
BEHIND_TEXT: Final = f"has not stored what the leader sent {BEHIND_SECONDS:g} s ago"
WATCH_HEARTBEAT_SECONDS: Final = 0.5
WATCH_SILENCE_SECONDS: Final = 2.0  # after this the watcher begins again, with the history

JSON_NONCE: Final = b"\0json\0"  # begins the nonce of a session that was opened in JSON
