"""Encodes transactions, and decodes them into checked trees of operations.

Pure and deterministic, like `command_decoding.py`, which passes in its checks of single operations. Each list
in a transaction is one bin with flat msgpack arrays one after the other. So msgpack is never nested, however
deep transactions are. All checks that need no store are made here: limits, types, and keys that are put
twice. None depends on which branch will be carried out.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from operator import itemgetter
from typing import Any, Final, NamedTuple

import msgpack

from kvstore.base import codes
from kvstore.base.codes import (
    DELETE,
    MAX_BOUND_BYTES,
    MAX_KEY_BYTES,
    MAX_TXN_DEPTH,
    MAX_TXN_ITEMS,
    MAX_TXN_OPERATIONS,
    PUT,
    RANGE,
    READ_TXN,
    TXN,
)
from kvstore.protocol.frames import is_integer
from kvstore.protocol.unpacking import GUARD, UNPACK_ERRORS, error_result

OperationCheck = Callable[[list[Any]], bytes | None]
"""Returns the error result of one operation, [op, argument, …], or None."""

# Lists of this size together take at most a megabyte and two milliseconds to unpack, whatever they hold.
_SMALL_BYTES: Final = 16_384
_MAX_ITEMS: Final = 12  # of an operation
_SHORT_ITEMS: Final = 8

# All threads share it: see the packer in `frames.py`.
_pack: Callable[[Any], bytes] = msgpack.Packer().pack

MALFORMED_LIST: Final = error_result(
    codes.BAD_REQUEST, "a list in a transaction is not a stream of flat msgpack arrays"
)
BAD_LISTS: Final = error_result(codes.BAD_REQUEST, "a transaction has three lists of type bin")
BAD_COMPARE: Final = error_result(codes.BAD_REQUEST, "a compare has target, result, key, range_end, operand")
COMPARE_KEY_EMPTY: Final = error_result(codes.EMPTY_KEY, "key is not provided")
COMPARE_KEY_TOO_LARGE: Final = error_result(codes.TOO_LARGE, f"a key has at most {MAX_KEY_BYTES} bytes")
DUPLICATE: Final = error_result(codes.DUPLICATE_KEY, "duplicate key given in txn request")
TOO_MANY: Final = error_result(codes.TOO_MANY_OPERATIONS, "too many operations in txn request")
TOO_DEEP: Final = error_result(
    codes.TOO_MANY_OPERATIONS, f"transactions are nested more than {MAX_TXN_DEPTH} deep"
)


class Transaction(NamedTuple):
    """`then` is carried out if all compares hold, `otherwise` if not. A nested transaction is [TXN,
    Transaction]."""

    compares: list[list[Any]]  # [target, result, key, range_end, operand]
    then: list[list[Any]]  # [op, argument, …]
    otherwise: list[list[Any]]
    has_put: bool  # in either branch, at any depth: the store may grow

    def is_short(self) -> bool:
        """Tells whether it has a few compares and operations only, so that decoding it took no time."""
        operations = self.then + self.otherwise
        return len(self.compares) + len(operations) <= _SHORT_ITEMS and TXN not in map(_kind_of, operations)


_kind_of: Final = itemgetter(0)


class _Refused(Exception):
    """Ends the decoding. `args` has the error result."""


# ---------------------------------------------------------------- writing


def encode_list(items: Iterable[Sequence[Any]]) -> bytes:
    """Encodes compares or operations. A nested transaction is (TXN, and its three encoded lists)."""
    return b"".join(map(_pack, map(tuple, items)))


def transaction_body(
    session_id: int, sequence: int, acknowledged_below: int, compares: bytes, then: bytes, otherwise: bytes
) -> bytes:
    return _pack((session_id, sequence, acknowledged_below, TXN, compares, then, otherwise))


def read_transaction_body(compares: bytes, then: bytes, otherwise: bytes) -> bytes:
    return _pack((READ_TXN, compares, then, otherwise))


# ---------------------------------------------------------------- reading


def decode_transaction(lists: Sequence[Any], check: OperationCheck) -> Transaction | bytes:
    """Returns a checked transaction, or the error result.

    A small one is first unpacked without a guard, which is faster. The checks accept nothing that the guard
    would refuse. Errors always come from the guarded way, so that they do not depend on msgpack's build.
    """
    if len(lists) != 3 or not (type(lists[0]) is type(lists[1]) is type(lists[2]) is bytes):
        return BAD_LISTS
    if len(lists[0]) + len(lists[1]) + len(lists[2]) <= _SMALL_BYTES:
        try:
            return _UnguardedDecoder(check).whole(lists)
        except _UNUSUAL:
            pass
    try:
        return _Decoder(check).whole(lists)
    except _Refused as refused:
        result: bytes = refused.args[0]
        return result


_UNUSUAL: Final = (_Refused, *UNPACK_ERRORS)


class _Decoder:
    """Owned by one call of decode_transaction()."""

    __slots__ = ("_check", "_items_left", "_writes")

    def __init__(self, check: OperationCheck) -> None:
        self._check = check
        self._items_left = MAX_TXN_ITEMS
        self._writes = 0  # puts and deletes, at any depth

    def whole(self, lists: Sequence[Any]) -> Transaction:
        transaction = self._transaction(lists, MAX_TXN_OPERATIONS, 1)
        if self._writes > 1 and transaction.has_put:
            _check_branch(transaction.then)
            _check_branch(transaction.otherwise)
        return transaction

    def _transaction(self, lists: Sequence[Any], limit: int, depth: int) -> Transaction:
        """`limit` applies to each list, as in etcd. Nested transactions get `limit` minus the longest
        list."""
        if depth > MAX_TXN_DEPTH:
            raise _Refused(TOO_DEEP)
        if len(lists) != 3 or not (type(lists[0]) is type(lists[1]) is type(lists[2]) is bytes):
            raise _Refused(BAD_LISTS)
        items = self._items
        compares, then, otherwise = items(lists[0], limit), items(lists[1], limit), items(lists[2], limit)
        for compare in compares:
            error = _compare_error(compare)
            if error is not None:
                raise _Refused(error)
        has_put = False
        for operation in then + otherwise:
            if operation and operation[0] == TXN and type(operation[0]) is int:
                rest = limit - max(len(compares), len(then), len(otherwise))
                nested = self._transaction(operation[1:], rest, depth + 1)
                operation[1:] = [nested]
                has_put = has_put or nested.has_put
                continue
            error = self._check(operation)
            if error is not None:
                raise _Refused(error)
            if operation[0] != RANGE:
                self._writes += 1
                has_put = has_put or operation[0] == PUT
        return tuple.__new__(Transaction, (compares, then, otherwise, has_put))

    def _items(self, blob: bytes, limit: int) -> list[list[Any]]:
        """Unpacks the arrays of a list. Nested ones are refused at once, to save memory."""
        if not blob:
            return []
        is_inside = False

        def count_array(items: list[Any]) -> list[Any]:
            nonlocal is_inside
            if is_inside:
                raise ValueError("an array in an array")
            is_inside = True
            return items

        unpacker = msgpack.Unpacker(max_buffer_size=len(blob), list_hook=count_array, **GUARD)
        items: list[list[Any]] = []
        end = 0  # of the last complete item
        try:
            unpacker.feed(blob)
            for item in unpacker:
                if type(item) is not list:
                    raise _Refused(MALFORMED_LIST)
                is_inside, end = False, unpacker.tell()
                items.append(item)
                self._items_left -= 1
                if len(items) > limit or self._items_left < 0:
                    raise _Refused(TOO_MANY)
        except UNPACK_ERRORS:
            raise _Refused(MALFORMED_LIST) from None
        if end != len(blob):
            raise _Refused(MALFORMED_LIST)
        return items


class _UnguardedDecoder(_Decoder):
    """Also raises UNPACK_ERRORS. It needs no Unpacker, which takes longer to make than to use."""

    __slots__ = ()

    def _items(self, blob: bytes, limit: int) -> list[list[Any]]:
        items: list[list[Any]] = []
        while blob:
            try:
                item, blob = msgpack.unpackb(blob, max_array_len=_MAX_ITEMS), b""
            except msgpack.ExtraData as more:
                item, blob = more.unpacked, more.extra
            items.append(item)
            self._items_left -= 1
            if type(item) is not list or len(items) > limit or self._items_left < 0:
                raise _Refused(MALFORMED_LIST)
        return items


def _compare_error(compare: list[Any]) -> bytes | None:
    if len(compare) != 5:
        return BAD_COMPARE
    target, result, key, range_end, operand = compare
    if not (type(target) is type(result) is int and type(key) is type(range_end) is bytes):
        return BAD_COMPARE
    if not (codes.COMPARE_VERSION <= target <= codes.COMPARE_LEASE and codes.EQUAL <= result <= codes.LESS):
        return BAD_COMPARE
    if target == codes.COMPARE_VALUE:
        if type(operand) is not bytes:
            return BAD_COMPARE
    elif not is_integer(operand):
        return BAD_COMPARE
    if not key:
        return COMPARE_KEY_EMPTY
    if len(key) > (MAX_BOUND_BYTES if range_end else MAX_KEY_BYTES) or len(range_end) > MAX_BOUND_BYTES:
        return COMPARE_KEY_TOO_LARGE
    return None


# ---------------------------------------------------------------- keys that are put twice

_Range = tuple[bytes, bytes]


def has_duplicate_key(operations: list[list[Any]]) -> bool:
    """Whether a branch puts a key twice, or puts one that it deletes. Only the keys of operations count."""
    try:
        _check_branch(operations)
    except _Refused:
        return True
    return False


def _check_branch(operations: list[list[Any]]) -> tuple[list[bytes], list[_Range]]:
    """Returns the keys that a branch puts and the ranges that it deletes, at any depth.

    Refuses a key that is put twice, or put and deleted. The two branches of a nested transaction may put the
    same key, because only one is carried out. A key may be deleted twice. (etcd overlooks a put in one nested
    transaction and a delete in a later one.)
    """
    owners: dict[bytes, int] = {}  # by key: the place of the operation that puts it
    deletes: list[tuple[_Range, int]] = []
    for place, operation in enumerate(operations):
        if operation[0] == PUT:
            _own(owners, [operation[1]], place)
        elif operation[0] == DELETE:
            deletes.append(((operation[1], operation[2]), place))
        elif operation[0] == TXN:
            for branch in (operation[1].then, operation[1].otherwise):
                keys, ranges = _check_branch(branch)
                _own(owners, keys, place)
                deletes += [(each, place) for each in ranges]
    if owners and deletes:
        _check_deletes(owners, deletes)
    return list(owners), [each for each, _ in deletes]


def _own(owners: dict[bytes, int], keys: list[bytes], place: int) -> None:
    for key in keys:
        if owners.setdefault(key, place) != place:
            raise _Refused(DUPLICATE)


def _check_deletes(owners: dict[bytes, int], deletes: list[tuple[_Range, int]]) -> None:
    """Refuses a deleted range with a key that another operation puts."""
    keys = sorted(owners)
    same_until = list(range(1, len(keys) + 1))  # keys[i:same_until[i]] have the same owner
    for at in range(len(keys) - 2, -1, -1):
        if owners[keys[at]] == owners[keys[at + 1]]:
            same_until[at] = same_until[at + 1]
    for (key, range_end), place in deletes:
        low = bisect_left(keys, key)
        if not range_end:
            high = low + 1 if keys[low : low + 1] == [key] else low
        elif range_end == b"\x00":
            high = len(keys)
        else:
            high = bisect_left(keys, range_end)
        if low < high and (owners[keys[low]] != place or same_until[low] < high):
            raise _Refused(DUPLICATE)
