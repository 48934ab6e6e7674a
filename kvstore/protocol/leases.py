"""Encodes the commands and reads that concern leases.

Knows msgpack and the numbers of the protocol. Encoders trust their caller; `command_decoding.py` checks what
clients send. Only a leader proposes the last three commands, and no client can send them.
"""

from collections.abc import Callable, Sequence
from itertools import chain
from typing import Any, Final

import msgpack

from kvstore.base.codes import (
    INTERNAL_BYTE,
    LEASE_EXPIRE,
    LEASE_GRANT,
    LEASE_KEEPALIVE,
    LEASE_LIST,
    LEASE_REVOKE,
    LEASE_TICK,
    LEASE_TIME_TO_LIVE,
    RAISE_RESTORED,
    TAG_BYTES,
    USER_TAG,
)

_SIGN: Final = 1 << 63  # a client of etcd may choose a negative id, which is stored without this bit
MAX_EXEMPT_BYTES: Final = 256  # of the value of a lock's key that a full path or store still takes

_pack: Callable[[Any], bytes] = msgpack.Packer().pack

# How ownerless_grant_body() begins: the tag of user 0, an array of six items, and no session.
OWNERLESS_GRANT: Final = USER_TAG.ljust(TAG_BYTES, b"\0") + bytes((0x96, 0, 0, 0, LEASE_GRANT))


def line_of_key(key: bytes, lease: int) -> bytes | None:
    """Returns what comes before the lease's id in a key, or None if the key does not end with it.

    Such a key is a contender for a lock. Most clients write hexadecimal digits, and etcd's client for Node.js
    decimal ones. The result of a logged RAISE_RESTORED depends on this rule.
    """
    line, slash, digits = key.rpartition(b"/")
    number = lease - _SIGN if digits.startswith(b"-") else lease
    is_named_after_lease = lease and slash and digits.lstrip(b"0") in (b"%x" % number, b"%d" % number)
    return line if is_named_after_lease else None


def grant_body(
    session_id: int, sequence: int, acknowledged_below: int, ttl_seconds: int, lease: int = 0
) -> bytes:
    """`lease` 0: the cluster chooses a free id."""
    return _pack((session_id, sequence, acknowledged_below, LEASE_GRANT, ttl_seconds, lease))


def ownerless_grant_body(ttl_seconds: int, lease: int) -> bytes:
    """A grant that an operator sends in root's name, alone in its frame, so that no user owns the lease."""
    return OWNERLESS_GRANT + _pack(ttl_seconds) + _pack(lease)


def revoke_body(session_id: int, sequence: int, acknowledged_below: int, lease: int) -> bytes:
    return _pack((session_id, sequence, acknowledged_below, LEASE_REVOKE, lease))


def keepalive_body(leases: Sequence[int]) -> bytes:
    """A renewal has no session, because a repeated renewal should renew again."""
    return _pack((0, 0, 0, LEASE_KEEPALIVE, *leases))


def time_to_live_body(lease: int, flags: int = 0) -> bytes:
    return _pack((LEASE_TIME_TO_LIVE, lease, flags))


def list_body() -> bytes:
    return _pack((LEASE_LIST,))


def page_body(after: int, limit: int, flags: int = 0) -> bytes:
    """A LEASE_LIST of some ids. Nodes before 3.0 refuse it."""
    return _pack((LEASE_LIST, after, limit, flags))


def tick_body(time_ms: int, seen_index: int, earlier: Sequence[tuple[int, int]] = ()) -> bytes:
    """`seen_index` is the last entry that was applied when the clock showed `time_ms`. `earlier` has such
    pairs for earlier moments, in order. During a grace their times are later than `time_ms`."""
    return INTERNAL_BYTE + _pack((LEASE_TICK, *chain.from_iterable(earlier), time_ms, seen_index))


def expire_body(time_ms: int, leases: Sequence[int]) -> bytes:
    return INTERNAL_BYTE + _pack((LEASE_EXPIRE, time_ms, *leases))


def bump_restored_body(revision: int) -> bytes:
    """Bumps the revision of a restored store, and with it the ids of new leases and sessions."""
    return INTERNAL_BYTE + _pack((RAISE_RESTORED, revision))
