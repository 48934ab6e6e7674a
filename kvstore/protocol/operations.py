"""The facts of each operation of the store, stated once.

The log's dump, the space alarm, the audit log and `Client.under()` read them here. What an operation does is
in `kvstore/state_machine/`, and the checks of its arguments are in `command_decoding.py`.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NamedTuple

from kvstore import protocol_codes as codes


class Keys(Enum):
    """Where the arguments of an operation name keys."""

    NONE = auto()  # nowhere, and a client of any part of the store may use it
    KEY = auto()  # the first argument
    RANGE = auto()  # the first two: key and range_end
    PATH = auto()  # the first argument is a path
    TRANSACTION = auto()  # in its compares and operations
    WHOLE = auto()  # it concerns the whole store or cluster, so a client of one part may not use it


class Operation(NamedTuple):
    name: str
    keys: Keys = Keys.WHOLE
    # It takes no more than a record in the log, so it is allowed while a disk or the quota is full. Most such
    # commands free space, or keep existing data alive.
    allowed_when_full: bool = False
    audited: bool = False
    since: int = codes.FIRST_CLUSTER_VERSION  # below this cluster version, the write is refused


WRITES: Final = {
    codes.PUT: Operation("put", Keys.KEY),
    codes.DELETE: Operation("delete", Keys.RANGE, allowed_when_full=True),
    codes.TXN: Operation("txn", Keys.TRANSACTION),  # one without a put is allowed when full, too
    codes.OPEN_SESSION: Operation("open_session", allowed_when_full=True),
    codes.CLOSE_SESSION: Operation("close_session", allowed_when_full=True),
    codes.COMPACT: Operation("compact", allowed_when_full=True, audited=True),
    codes.RAISE_REVISION: Operation("raise_revision", audited=True),
    # A key may have to be removed at once.
    codes.CHANGE_USER: Operation("change_user", allowed_when_full=True, audited=True),
    codes.SET_QUOTA: Operation("set_quota", allowed_when_full=True, audited=True, since=3),
    codes.KEEP_HISTORY: Operation("keep_history", allowed_when_full=True, audited=True, since=3),
    codes.PURGE_HISTORY: Operation("purge_history", allowed_when_full=True, audited=True, since=3),
    codes.WITH_MESSAGE: Operation(
        "with_message", since=3
    ),  # the other facts are those of the wrapped command
    codes.SET_TIME: Operation("set_time", allowed_when_full=True, audited=True, since=4),
    codes.KEEP_LATER: Operation("keep_later", allowed_when_full=True, audited=True, since=4),
    codes.PIN_HISTORY: Operation("pin_history", Keys.RANGE, allowed_when_full=True, since=4),
    codes.NOTE_ARCHIVE: Operation("note_archive", allowed_when_full=True, since=4),
    codes.FORGET_ARCHIVE: Operation("forget_archive", allowed_when_full=True, audited=True, since=4),
    codes.CONFIRM_USERS: Operation("confirm_users", allowed_when_full=True, audited=True, since=4),
    codes.LEASE_GRANT: Operation("lease_grant", Keys.NONE),
    codes.LEASE_REVOKE: Operation("lease_revoke", Keys.NONE, allowed_when_full=True, audited=True),
    codes.LEASE_KEEPALIVE: Operation("lease_keepalive", Keys.NONE, allowed_when_full=True),
    # Only a leader proposes these:
    codes.LEASE_TICK: Operation("lease_tick"),
    codes.LEASE_EXPIRE: Operation("lease_expire"),
    codes.RAISE_RESTORED: Operation("raise_restored"),
    codes.SWITCH_RULES: Operation("switch_rules"),
    codes.COUNT_QUOTAS: Operation("count_quotas"),
    codes.BEGIN_HISTORY: Operation("begin_history"),
    codes.TELL_TIME: Operation("tell_time"),
    codes.NAME_SESSION: Operation("name_session"),
    codes.AGE_KEPT: Operation("age_kept"),
    codes.RAISE_VERSION: Operation("raise_version"),
    codes.CLOCK_STEPPED: Operation("clock_stepped", since=4),
}
READS: Final = {
    codes.RANGE: Operation("range", Keys.RANGE),
    codes.CHILDREN: Operation("children", Keys.PATH),
    codes.READ_TXN: Operation("read_txn", Keys.TRANSACTION),
    codes.WATCH_HISTORY: Operation("watch_history"),  # the watches of a part name their range themselves
    codes.LEASE_TIME_TO_LIVE: Operation("lease_time_to_live", Keys.NONE),
    codes.LEASE_LIST: Operation("lease_list", Keys.NONE),
    codes.USERS: Operation("users"),
    codes.QUOTAS: Operation("quotas"),
    codes.USAGE: Operation("usage", Keys.PATH),
    codes.LEASE_OWNERS: Operation("lease_owners", Keys.NONE),
    codes.LOG: Operation("log", Keys.RANGE),
    codes.CHANGE: Operation("change"),
    codes.MOMENT: Operation("moment", Keys.PATH),
    codes.STAMPS: Operation("stamps"),
    codes.KEPT_PATHS: Operation("kept_paths"),
    codes.FROM_KEPT: Operation("from_kept"),
    codes.WOULD_DROP: Operation("would_drop"),
}
OPERATIONS: Final = WRITES | READS
