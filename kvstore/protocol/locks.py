"""The read TURN: has this contender its turn? In a frame of kind WAIT, the node keeps it until that changes.

The name comes apart from the folder, because `/a/read/1f` is a reader of `/a`, and also a plain contender for
`/a/read`. The lease is named, because `/a/10` may be the key of lease 16, or of lease 10 in decimal digits.
"""

import re
from typing import Final

import msgpack

from kvstore.base.codes import PLACE, TURN
from kvstore.protocol.fields import CREATE_REVISION, KEY, LEASE
from kvstore.protocol.frames import KeyValue
from kvstore.protocol.leases import line_of_key

# The states in a result: [0, revision, state].
WAITING: Final = 0
HELD: Final = 1
GONE: Final = 2
# PLACE has two more, and a fourth element: the other size, or the milliseconds until a delayed job is due.
OTHER_SIZE: Final = 3
UNCLAIMED: Final = 4  # it has to wait, but those before it have not taken a free job yet

_SIZE: Final = re.compile(rb"size=([0-9]{1,20})").fullmatch

MAX_WAIT_MS: Final = 60_000
MAX_SLOTS: Final = 10_000  # of a semaphore
MAX_LINE_KEYS: Final = 20_000  # contenders for one lock

OF_READERS: Final = b"read/"
FOLDERS: Final = b"", b"/read", b"/write"  # after the name: where contenders are


def turn_body(name: bytes, folder: int, lease: int, token: int, wait_ms: int) -> bytes:
    body: bytes = msgpack.packb((TURN, name, folder, lease, token, wait_ms))
    return body


def place_body(name: bytes, size: int, lease: int, token: int, wait_ms: int) -> bytes:
    body: bytes = msgpack.packb((PLACE, name, size, lease, token, wait_ms))
    return body


def line_of(name: bytes, size: int) -> bytes:
    """Returns the name below which the contenders of a PLACE stand."""
    return name if size else name + b"/takers"


def size_value(size: int) -> bytes:
    """Returns the value by which a contender names its size."""
    return b"size=%d" % size


def size_in(value: bytes) -> int:
    """Returns the size that a contender's value names. 0: none, as that of a lock."""
    named = _SIZE(value)
    return int(named[1]) if named else 0


def key_of(name: bytes, folder: int, lease: int) -> bytes:
    return b"%b%b/%x" % (name, FOLDERS[folder], lease)


def is_contender(name: bytes, record: KeyValue) -> bool:
    """Takes a key below the name. A tombstone is no contender, because it has no lease."""
    line = line_of_key(record[KEY], record[LEASE])
    return line is not None and line[len(name) :] in FOLDERS


def has_place(record: KeyValue | None, lease: int, token: int) -> bool:
    return record is not None and record[CREATE_REVISION] == token and record[LEASE] == lease != 0
