"""A quick way for the commonest transaction: compare one key, then put or delete it, else perhaps get it.

That is each write of Kubernetes, and each compare-and-swap. May know: the shape of a command, the store,
rights, sessions and leases. Whatever is unusual, refused or a retry is left untouched to the general way,
which has the same effect and the same result for all that is done here. No body makes this raise.
"""

from collections.abc import Callable
from typing import Any, Final

from msgpack import Packer, unpackb

from kvstore.base.codes import (
    COMPARE_CREATE,
    COMPARE_MOD,
    COMPARE_VERSION,
    DELETE,
    EQUAL,
    MAX_INTEGER,
    MAX_KEY_BYTES,
    OK,
    PUT,
    RANGE,
    TXN,
)
from kvstore.protocol import UNPACK_ERRORS
from kvstore.protocol.command_decoding import UNGUARDED_BYTES
from kvstore.protocol.fields import CREATE_REVISION, MOD_REVISION, VALUE, VERSION
from kvstore.state_machine.lease_commands import LeaseCommands
from kvstore.state_machine.quotas import why_no_room
from kvstore.state_machine.rights import Rights
from kvstore.state_machine.state import State

SEVEN_ITEMS: Final = b"\x97"  # the first byte of a transaction, and of a delete
# The position in a record of each compare target.
_FIELDS: Final = {COMPARE_CREATE: CREATE_REVISION, COMPARE_MOD: MOD_REVISION, COMPARE_VERSION: VERSION}

_pack: Callable[[Any], bytes] = Packer().pack

type Update = tuple[int, int, int, bytes, int, int, bytes | None, int, bool]
"""(session id, sequence, acknowledged_below, key, the compared position in its record, the number that is
expected there, the new value or None to delete, lease, whether it gets the key otherwise)"""


def decode_update(body: bytes) -> Update | None:
    """Returns None unless the body has this shape, is in a session, and decode_write() would accept it."""
    if len(body) > UNGUARDED_BYTES:
        return None
    try:
        session_id, sequence, below, operation, compares, then, otherwise = unpackb(body, max_array_len=7)
        if not (operation == TXN and type(compares) is type(then) is type(otherwise) is bytes):
            return None
        compare, write = unpackb(compares, max_array_len=5), unpackb(then, max_array_len=5)
        if not (type(compare) is type(write) is list):
            return None
        target, sign, key, range_end, operand = compare
        if len(write) == 5:
            kind, written, value, lease, flags = write
            is_plain = kind == PUT and type(value) is bytes and type(lease) is int
        else:
            kind, written, value, flags = write
            is_plain, value, lease = kind == DELETE and type(value) is bytes and not value, None, 0
    except UNPACK_ERRORS:  # which include those of a list with another length
        return None
    if (
        is_plain
        and int is type(session_id) is type(sequence) is type(below) is type(operation) is type(kind)
        and int is type(target) is type(sign) is type(operand) is type(flags)
        and bytes is type(key) is type(range_end) is type(written)
        and 0 < session_id <= MAX_INTEGER
        and 0 < below <= sequence <= MAX_INTEGER
        and 0 <= operand | lease <= MAX_INTEGER
        and target in _FIELDS
        and sign == EQUAL
        and not (range_end or flags)
        and 0 < len(key) <= MAX_KEY_BYTES
        and written == key
        and (not otherwise or otherwise == _pack((RANGE, key, b"", 0, 0, 0)))
    ):
        return session_id, sequence, below, key, _FIELDS[target], operand, value, lease, bool(otherwise)
    return None


def apply_update(
    update: Update, checksum: int, rights: Rights | None, state: State, leases: LeaseCommands
) -> tuple[bytes, int] | None:
    """Returns the result, and the size of the value that the key had. Returns None if it did nothing."""
    session_id, sequence, below, key, field, operand, value, lease, gets = update
    store, sessions = state.store, state.sessions
    if rights is not None and not (
        rights.writes.has(key)
        and rights.reads.has(key)
        and rights.may_use(sessions.owner_of(session_id))
        and (not lease or rights.may_use(state.leases.owner_of(lease)))
    ):
        return None
    record, revision = store.get(key), store.revision
    holds = operand == (0 if record is None else record[field])
    parts: tuple[Any, ...]
    if not holds:
        found = () if record is None else (record,)
        parts = ((OK, revision, len(found), False, found),) if gets else ()
    elif value is None:
        revision += record is not None
        parts = ((OK, revision, int(record is not None), ()),)
    elif (lease and leases.why_unattachable(lease, key, 0)) or (
        store.quotas.by_path and why_no_room(store, key, value)
    ):
        return None
    else:
        revision += 1
        parts = ((OK, revision, None),)
    result = _pack((OK, revision, holds, parts))
    if not sessions.remember_new(session_id, sequence, below, result, checksum):
        return None
    if holds and value is not None:
        store.put_all(((key, value, lease),))
    elif holds:
        store.delete(key, b"")
    return result, 0 if record is None else len(record[VALUE])
