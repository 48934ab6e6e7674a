"""Unpacks msgpack from untrusted senders, within limits of memory and time.

Knows msgpack and the limits of the protocol, but not what the bytes mean.
"""

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Any, Final, NoReturn

import msgpack

from kvstore.base.codes import MAX_REQUESTS_PER_FRAME


class MalformedFrame(ValueError):
    """The received bytes are not a frame of this protocol. `reason` can be sent back to the sender."""

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


# What msgpack raises for malformed bytes. MemoryError is deliberately not among them.
UNPACK_ERRORS: Final = (ValueError, TypeError, OverflowError, msgpack.UnpackException)

SMALL_FRAME_BYTES: Final = 1024  # unpacked, a frame of this size takes at most 512 KiB and 0.2 ms
# msgpack allocates room for as many items as an array claims to have, before it has seen them. A few bytes
# may hold hundreds of nested arrays.
MAX_ITEMS: Final = 64
LONGEST_ARRAY: Final = 4 * MAX_REQUESTS_PER_FRAME  # of a command, such as the renewal of many leases


def _refuse(*_: object) -> NoReturn:
    raise ValueError("neither a map nor an extension is expected here")


# Options for all unpacking of clients' bytes. An extension costs many times as much as another small item.
# Only the bodies of a frame may number more than MAX_ITEMS; unpack_crowd() handles that case.
GUARD: Final[dict[str, Any]] = {
    "object_hook": _refuse,
    "ext_hook": _refuse,
    "max_ext_len": 0,  # the hook is not called for timestamps
    "max_array_len": MAX_ITEMS,
}


# Without a guard a timestamp of six bytes takes a microsecond; maps are as cheap as arrays.
unpack_small: Callable[[memoryview], Any] = partial(
    msgpack.unpackb, ext_hook=_refuse, max_ext_len=0, max_array_len=MAX_ITEMS
)


def unpack_guarded(blob: bytes | memoryview, *, max_arrays: int) -> Any:
    """Unpacks one object with no map, no extension and at most `max_arrays` arrays.

    Without this limit, a megabyte of empty arrays would become sixty megabytes of objects.
    """
    arrays_left = max_arrays

    def count_array(items: list[Any]) -> list[Any]:
        nonlocal arrays_left
        arrays_left -= 1
        if arrays_left < 0:
            raise ValueError("too many arrays")
        return items

    return msgpack.unpackb(blob, list_hook=count_array, **GUARD)


def unpack_two_arrays(blob: memoryview) -> Any:
    return unpack_guarded(blob, max_arrays=2)


def _read_array_header(unpacker: msgpack.Unpacker) -> int:
    """Returns the length of the array that begins here. Its items are to be read next.

    The unpacker's own method refuses arrays longer than max_array_len if msgpack has no C extension.
    """
    first = unpacker.read_bytes(1)
    if b"\x90" <= first <= b"\x9f":
        return int(first[0] & 0x0F)
    if first not in (b"\xdc", b"\xdd"):
        raise ValueError("not an array")
    return int.from_bytes(unpacker.read_bytes(2 if first == b"\xdc" else 4), "big")


def unpack_long(blob: bytes) -> list[Any]:
    """Unpacks one flat array of at most LONGEST_ARRAY items. Raises one of UNPACK_ERRORS."""
    unpacker = msgpack.Unpacker(max_buffer_size=len(blob), **{**GUARD, "max_array_len": 0})
    unpacker.feed(blob)
    length = _read_array_header(unpacker)
    if length > LONGEST_ARRAY:
        raise ValueError("longer than any array of this protocol")
    items = list(islice(unpacker, length))
    if len(items) != length or unpacker.tell() != len(blob):
        raise ValueError("not one array")
    return items


def unpack_crowd(blob: memoryview) -> list[Any]:
    """Unpacks a request frame with many bodies: an array that contains one flat array.

    Raises MalformedFrame.
    """
    unpacker = msgpack.Unpacker(max_buffer_size=len(blob), **{**GUARD, "max_array_len": 0})
    try:
        unpacker.feed(blob)
        length = _read_array_header(unpacker)
        if length not in (4, 5):
            raise MalformedFrame("a request has 4 or 5 elements")
        items: list[Any] = list(islice(unpacker, 3))
        count = _read_array_header(unpacker)
        if count > MAX_REQUESTS_PER_FRAME:
            raise MalformedFrame("too many requests in one frame")
        bodies = list(islice(unpacker, count))
        items += [bodies, *islice(unpacker, length - 4)]
    except MalformedFrame:
        raise
    except UNPACK_ERRORS:
        raise MalformedFrame("the frame is not one msgpack array") from None
    if len(items) != length or len(bodies) != count or unpacker.tell() != len(blob):
        raise MalformedFrame("the frame is not one msgpack array")
    return items


def error_result(code: int, message: str, *data: int) -> bytes:
    """The packed result of a request that failed."""
    packed: bytes = msgpack.packb((code, message, *data))
    return packed


class Refused(Exception):
    """The command is refused, and changes nothing. `result` says why."""

    def __init__(self, result: bytes) -> None:
        super().__init__(result)
        self.result = result
