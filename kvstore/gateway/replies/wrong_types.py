"""Tells a client which argument of a binary request has a wrong type. Pure.

The state machine says only that some argument is wrong, and its results must never change. So the gateway
adds the details to the message, once a request has failed.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgpack

from kvstore.base import codes
from kvstore.protocol import UNPACK_ERRORS, Request
from kvstore.protocol.operations import OPERATIONS, READS, WRITES, Operation
from kvstore.protocol.unpacking import error_result
from kvstore.protocol.users import user_tag_and_body

# These two bound the work for one reply. Mistakes beyond them keep the general message.
SEARCHED_BYTES: Final = 16 << 10
_MAX_ITEMS: Final = 2048

find_bad_request: Final = re.compile(rb"\x92\x01[\xa0-\xbf\xd9]").search
# MessagePack's types, each with the highest first byte of a run.
_TYPES: Final = (
    *((0x7F, "int"), (0x8F, "map"), (0x9F, "array"), (0xBF, "str"), (0xC0, "nil"), (0xC1, "the byte c1")),
    *((0xC3, "bool"), (0xC6, "bin"), (0xC9, "ext"), (0xCB, "float"), (0xD3, "int"), (0xD8, "ext")),
    *((0xDB, "str"), (0xDD, "array"), (0xDF, "map"), (0xFF, "int")),
)
_LISTS: Final = "compares", "then", "otherwise"
# An argument's name tells its type. All others are int.
_WANTED: Final = {
    **dict.fromkeys(("key", "value", "range_end", "path", "start_after", "from_key", "last_key"), "bin"),
    **dict.fromkeys(("nonce", "user", "digits", "once", "job", "ends", "writes", *_LISTS), "bin"),
    **dict.fromkeys(("name", "message", "author", "error"), "str"),
}
# The arguments of operations whose rows do not list them. Those after a slash may be absent, or repeated.
_ARGUMENTS: Final = {
    codes.PUT: "key value lease flags",
    codes.DELETE: "key range_end flags",
    codes.TXN: " ".join(_LISTS),
    codes.READ_TXN: " ".join(_LISTS),
    codes.PUT_TTL: "key value ttl flags compares",
    codes.ENQUEUE: "key priority delay_ms once once_ms / value",
    codes.OPEN_SESSION: "nonce",
    codes.CHANGE_USER: "action user /",
    codes.WITH_MESSAGE: "message operation /",
    codes.LEASE_KEEPALIVE: "id / id",
    codes.RANGE: "key range_end limit revision flags "
    "/ sort_target sort_order min_mod max_mod min_create max_create",
    codes.WATCH_HISTORY: "key range_end start_revision limit_bytes flags",
    codes.USERS: "user /",
    codes.LEASE_LIST: "/ after limit flags",
    codes.LEASE_OWNERS: "/ id",
    codes.LOG: "key range_end flags newest from_key oldest since limit author",
    codes.STAMPS: "/ key revision",
    codes.FROM_KEPT: "operation /",
}


class _Wrong(Exception):
    """Ends the search. It has the explanation."""


class _Reader:
    """Looks at the type of each item before it unpacks it, so nothing nested is ever built."""

    def __init__(self, data: bytes, budget: Iterator[int]) -> None:
        self._data = data
        self._budget = budget  # one step for each item; all readers of a reply share it
        self._unpacker = msgpack.Unpacker(max_buffer_size=len(data) + 1, raw=True)
        self._unpacker.feed(data)

    def has_more(self) -> bool:
        return bool(self._unpacker.tell() < len(self._data))

    def take(self, name: str, wanted: str) -> Any:
        """Of an array, it returns the length."""
        if next(self._budget, None) is None or not self.has_more():
            raise ValueError("nothing more to look at")
        first = self._data[self._unpacker.tell()]
        if (given := next(kind for last, kind in _TYPES if first <= last)) != wanted:
            raise _Wrong(f"{name} must be {wanted}, not {given}")
        return self._unpacker.read_array_header() if wanted == "array" else self._unpacker.unpack()

    def check_body(self, *, is_write: bool) -> None:
        head = ("session_id", "sequence", "acknowledged_below") if is_write else ()
        count = self.take("a body", "array")
        for name in head:
            self.take(name, "int")
        self._check_operation(count - len(head), WRITES if is_write else READS, 0)

    def _check_operation(self, count: int, known: Mapping[int, Operation], depth: int) -> None:
        code = self.take("operation", "int")
        if code not in known or count < 1 or depth > codes.MAX_TXN_DEPTH:
            raise ValueError("the message says enough")
        title = known[code].name.upper()
        before, slash, after = _ARGUMENTS.get(code, " ".join(known[code].arguments or ())).partition("/")
        names, further, count = before.split(), after.split(), count - 1
        if count < len(names) or (count > len(names) and not slash):
            raise _Wrong(f"{title} takes {len(names)} arguments ({', '.join(names) or 'none'}), not {count}")
        for at, name in enumerate((names + further * min(count, _MAX_ITEMS))[:count]):
            if name == "operation":
                self._check_operation(count - at, known, depth + 1)
                return
            item = self.take(f"{title}: {name}", _WANTED.get(name, "int"))
            if name in _LISTS:
                _Reader(item, self._budget).check_list(name, depth + 1)

    def check_list(self, name: str, depth: int) -> None:
        while self.has_more():
            count = self.take(f"each item of {name}", "array")
            if name != "compares":
                self._check_operation(count, OPERATIONS, depth)
            elif count == 5:
                target = self.take("compare: target", "int")
                for each in ("result", "key", "range_end"):
                    self.take(f"compare: {each}", _WANTED.get(each, "int"))
                self.take("compare: operand", "bin" if target == codes.COMPARE_VALUE else "int")
            else:
                raise ValueError("the message says enough")


def explained_frame(payload: bytes, reason: str) -> str:
    """Returns the reason for which a frame cannot be read, with the item of a wrong type if it has one."""
    if not payload.startswith(codes.VERSION_BYTE):
        return reason
    reader = _Reader(payload[1:SEARCHED_BYTES], iter(range(_MAX_ITEMS)))
    try:
        if (count := reader.take("a request", "array")) in (4, 5):
            for name in ("kind", "first_request_id", "timeout_ms"):
                reader.take(name, "int")
            for _ in range(reader.take("bodies", "array")):
                reader.take("each body", "bin")
            if count == 5:
                reader.take("confirmed_below", "int")
    except _Wrong as wrong:
        return f"{reason}; {wrong}"
    except UNPACK_ERRORS:
        pass
    return reason


def explained(results: bytes, request: Request, first_request_id: int) -> bytes:
    """Returns the results of reads or writes, which begin at this id, with details in their messages."""
    unpacker = msgpack.Unpacker(max_buffer_size=SEARCHED_BYTES)
    unpacker.feed(results[:SEARCHED_BYTES])
    parts, end, budget = [], 0, iter(range(_MAX_ITEMS))
    for body in request.bodies[first_request_id - request.first_request_id :]:
        try:
            unpacker.skip()
        except msgpack.OutOfData:
            break
        result, end = results[end : unpacker.tell()], unpacker.tell()
        if find_bad_request(result, 0, 3):
            try:
                _Reader(user_tag_and_body(body)[1], budget).check_body(is_write=request.kind == codes.WRITE)
            except _Wrong as wrong:
                code, message = msgpack.unpackb(result)
                result = error_result(code, f"{message}; {wrong}")
            except UNPACK_ERRORS:
                pass
        parts.append(result)
    return b"".join([*parts, results[end:]])
