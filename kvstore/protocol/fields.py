"""The names of the fields of records, events, commands and reads, as in `record[MOD_REVISION]`.

Knows only positions, which docs/protocol.md fixes. These items stay tuples and lists, because a node makes
several for each put, and a NamedTuple takes much longer to build.
"""

from typing import Final

# A KeyValue: a record, or any other version of a key.
KEY: Final = 0
VALUE: Final = 1
CREATE_REVISION: Final = 2
MOD_REVISION: Final = 3
VERSION: Final = 4  # 0 in a tombstone
LEASE: Final = 5
RECORD_FIELDS: Final = 6

# An Event is its type, followed by a KeyValue. A FullEvent also has the previous record.
EVENT_KEY: Final = 1
EVENT_VALUE: Final = 2
EVENT_MOD_REVISION: Final = 4
EVENT_PREVIOUS: Final = 7
FULL_EVENT_FIELDS: Final = 8

# A decoded command: [session_id, sequence, acknowledged_below, operation, argument, …].
SESSION_ID: Final = 0
OPERATION: Final = 3
FIRST_ARGUMENT: Final = 4
DELETE_RANGE_END: Final = 5
QUOTA_MAX_BYTES: Final = 5  # of SET_QUOTA; max_keys follows
LIMIT_VALUE: Final = 7  # of a CHANGE_USER with the action SET_LIMIT

# A decoded read, or an operation of a transaction: [kind, operand, …]. `command[OPERATION:]` has this shape.
KIND: Final = 0
FIRST_OPERAND: Final = 1

# A RANGE, as a read or in a transaction.
RANGE_KEY: Final = 1
RANGE_END: Final = 2
RANGE_LIMIT: Final = 3
RANGE_REVISION: Final = 4
RANGE_FLAGS: Final = 5
RANGE_FIELDS: Final = 6  # of the short form. In the long form a Selection follows
RANGE_SORT_TARGET: Final = 6  # the first field of that Selection

# Other reads.
READ_PATH: Final = 1  # of CHILDREN
READ_REVISION: Final = 4  # of RANGE and CHILDREN
LOG_SINCE_MS: Final = 7
WATCH_START_REVISION: Final = 3

# A nested transaction: [TXN, the transaction].
NESTED: Final = 1

# A result: [code, revision, …].
RESULT_REVISION: Final = 1
