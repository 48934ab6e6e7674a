"""The binary format of protobuf, for the messages of `messages.py`.

A message is a sequence of fields. Each begins with a tag: the field's number and wire type, which says where
the value ends. Tags, lengths and whole numbers are varints: seven bits in a byte, the lowest first, and the
highest bit set in all bytes but the last.

The readers and writers for a message's fields are prepared once, for the first message of its kind.
"""

import functools
import sys
from collections.abc import Callable
from enum import IntEnum
from typing import Any

from kvstore.etcd.proto.fields import BOOL, BYTES, INT64, STRING, UINT32, Field, Kind, Message, kind_of

MAX_DEPTH = 100  # of messages in messages, as in Google's decoders
MAX_MESSAGES = 20_000  # in a request: more than the largest transaction has

_VARINT, _FIXED64, _SIZED, _GROUP, _GROUP_END, _FIXED32 = range(6)

_new = object.__new__


class Malformed(ValueError):
    """The bytes are not a valid message of the expected kind."""


# --- encoding ---


# Consecutive answers repeat the same sizes, ids and revisions.
@functools.lru_cache(1 << 14)
def varint(number: int) -> bytes:
    """A negative number is written as its two's complement of 64 bits, which takes ten bytes."""
    number &= 0xFFFF_FFFF_FFFF_FFFF
    encoded = bytearray()
    while number > 127:
        encoded.append(number & 127 | 128)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def encode(message: Message) -> bytes:
    """Fields that are zero, empty or None are left out. The others come in the order of their numbers."""
    buffer = bytearray()
    append(message, buffer)
    return bytes(buffer)


def append(message: Message, buffer: bytearray) -> None:
    """Like `encode`, but appends to a buffer."""
    values = message.__dict__
    for name, tag, write, is_choice in _WRITERS.get(type(message)) or _prepare_writers(type(message)):
        if name not in values:
            continue
        value = values[name]
        if not value and (value is None or not is_choice):
            continue
        if write is _VARINT:
            buffer += tag + varint(value)
        elif write is _SIZED:
            buffer += tag + varint(len(value))
            buffer += value
        else:
            write(buffer, tag, value)


# How a field is written: a number or bytes right in the loop, anything else by a function.
_Writer = Callable[[bytearray, bytes, Any], None]


# For each message its fields: name, tag, writer, and whether a zero is written as well.
_Writers = tuple[tuple[str, bytes, Any, bool], ...]
_WRITERS: dict[type[Message], _Writers] = {}


def _prepare_writers(kind: type[Message]) -> _Writers:
    _WRITERS[kind] = tuple(_writer(kind, name, field) for name, field in kind.FIELDS.items())
    return _WRITERS[kind]


def _writer(owner: type[Message], name: str, field: Field) -> tuple[str, bytes, Any, bool]:
    kind = kind_of(owner, field)
    wire_type = _wire_type(kind)
    write: int | _Writer = wire_type
    if isinstance(kind, type) and issubclass(kind, Message):
        write = _write_messages if field.is_repeated else _write_message
    elif field.is_repeated:
        write = (
            _write_packed if wire_type == _VARINT else _write_texts if kind is STRING else _write_all_bytes
        )
    elif kind is STRING:
        write = _write_text
    tag = varint(field.number << 3 | (_SIZED if write is _write_packed else wire_type))
    return name, tag, write, field.is_choice


def _write_message(buffer: bytearray, tag: bytes, message: Message) -> None:
    body = bytearray()
    append(message, body)
    buffer += tag + varint(len(body))
    buffer += body


def _write_messages(buffer: bytearray, tag: bytes, messages: list[Message]) -> None:
    for message in messages:
        _write_message(buffer, tag, message)


def _write_text(buffer: bytearray, tag: bytes, text: str) -> None:
    body = text.encode()
    buffer += tag + varint(len(body)) + body


def _write_texts(buffer: bytearray, tag: bytes, texts: list[str]) -> None:
    for text in texts:
        _write_text(buffer, tag, text)


def _write_all_bytes(buffer: bytearray, tag: bytes, items: list[bytes]) -> None:
    for body in items:
        buffer += tag + varint(len(body)) + body


def _write_packed(buffer: bytearray, tag: bytes, numbers: list[int]) -> None:
    body = b"".join(map(varint, numbers))
    buffer += tag + varint(len(body)) + body


# --- decoding ---


class _Bounds:
    """Limits depth and number of messages: two bytes can decode to a message of two hundred in memory."""

    __slots__ = ("depth", "messages_left")

    def __init__(self, max_messages: int) -> None:
        self.depth = 0
        self.messages_left = max_messages

    def enter(self) -> None:
        self.depth += 1
        self.messages_left -= 1
        if self.depth > MAX_DEPTH:
            raise Malformed(f"more than {MAX_DEPTH} messages within each other")
        if self.messages_left < 0:
            raise Malformed("too many messages")


def decode[M: Message](
    kind: type[M], data: bytes | bytearray | memoryview, max_messages: int = sys.maxsize
) -> M:
    """Unknown fields are skipped, since newer clients may send them.

    If a field occurs twice, the last value wins; a message that occurs twice is merged.
    """
    message = _new(kind)
    try:
        _fill(message, data if type(data) is bytes else bytes(data), 0, len(data), _Bounds(max_messages))
    except IndexError:
        raise Malformed(f"{kind.__name__} ends within a number") from None
    except Malformed as error:
        raise Malformed(f"{kind.__name__}: {error}") from None
    return message


def _fill(message: Message, data: bytes, at: int, end: int, bounds: _Bounds) -> None:
    readers = _READERS.get(type(message)) or _prepare_readers(type(message))
    values = message.__dict__
    while at < end:
        tag = data[at]
        at += 1
        if tag > 127:
            tag, at = read_varint(data, at - 1)
        known = readers.get(tag)
        if known is None:
            at = _skip(message, tag, data, at, end, bounds)
            continue
        name, read, rivals = known
        number = data[at]
        at += 1
        if number > 127:
            if data[at] < 128:  # most lengths
                number += (data[at] - 1) << 7
                at += 1
            else:
                number, at = read_varint(data, at - 1)
        if rivals:
            for rival in rivals:
                values.pop(rival, None)
        if tag & 7 == _VARINT:
            values[name] = read(number, values.get(name))
            continue
        start, at = at, at + number
        if at > end:
            raise Malformed(f"{name} is longer than its message")
        if read is None:
            values[name] = data[start:at]
        else:
            values[name] = read(data, start, at, values.get(name), bounds)
    if at > end:
        raise Malformed("a number is longer than its message")


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns the number and the position after it."""
    number = shift = 0
    while True:
        byte = data[at]
        at += 1
        number |= (byte & 127) << shift
        if byte < 128:
            return number & 0xFFFF_FFFF_FFFF_FFFF, at
        shift += 7
        if shift == 70:
            raise Malformed("a number has more than ten bytes")


def _skip(message: Message, tag: int, data: bytes, at: int, end: int, bounds: _Bounds) -> int:
    """Skips a field that this message does not have. Returns where the next field begins."""
    number, wire_type = tag >> 3, tag & 7
    for name, field in message.FIELDS.items():
        if field.number == number:
            raise Malformed(f"{name} has the wrong wire type {wire_type}")
    if number == 0 or wire_type > _FIXED32 or wire_type == _GROUP_END:
        raise Malformed(f"there is no field {number} of wire type {wire_type}")
    if wire_type == _VARINT:
        at = read_varint(data, at)[1]
    elif wire_type == _SIZED:
        length, at = read_varint(data, at)
        at += length
    elif wire_type == _GROUP:
        at = _skip_group(number, data, at, end, bounds)
    else:
        at += 8 if wire_type == _FIXED64 else 4
    if at > end:
        raise Malformed(f"field {number} is longer than its message")
    return at


def _skip_group(number: int, data: bytes, at: int, end: int, bounds: _Bounds) -> int:
    """Groups are fields between two tags. New messages have none, but old decoders read them."""
    bounds.enter()
    while at < end:
        tag, at = read_varint(data, at)
        if tag == number << 3 | _GROUP_END:
            bounds.depth -= 1
            return at
        at = _skip(_NOTHING, tag, data, at, end, bounds)
    raise Malformed(f"group {number} does not end")


class _Nothing(Message):
    """A message without fields, used to skip all fields of a group as unknown."""


_NOTHING = _Nothing()


# Takes a number, or the position of the value in the data, and then the field's current value.
_Reader = Callable[..., Any]


# For each message and tag: the name of the field, how it is read, and the other members of its `oneof`.
_Readers = dict[int, tuple[str, Any, tuple[str, ...]]]
_READERS: dict[type[Message], _Readers] = {}


def _prepare_readers(kind: type[Message]) -> _Readers:
    choices = [name for name, field in kind.FIELDS.items() if field.is_choice]
    readers: _Readers = {}
    for name, field in kind.FIELDS.items():
        rivals = tuple(each for each in choices if each != name) if field.is_choice else ()
        field_kind = kind_of(kind, field)
        wire_type = _wire_type(field_kind)
        read = _number_reader(field_kind) if wire_type == _VARINT else _sized_reader(field_kind)
        if field.is_repeated:
            if wire_type == _VARINT:
                assert read is not None
                readers[field.number << 3 | _SIZED] = name, _packed(read), rivals
            read = _adding(read, wire_type)
        readers[field.number << 3 | wire_type] = name, read, rivals
    _READERS[kind] = readers
    return readers


def _wire_type(kind: Kind) -> int:
    is_number = kind not in (BYTES, STRING) and not (isinstance(kind, type) and issubclass(kind, Message))
    return _VARINT if is_number else _SIZED


def _number_reader(kind: Kind) -> _Reader:
    if isinstance(kind, type) and issubclass(kind, IntEnum):
        members = {member.value: member for member in kind}
        # A number without a name stays a number: newer clients may know its name.
        return lambda number, _: members[number] if number in members else _signed(number & 0xFFFF_FFFF, 32)
    if kind is INT64:
        return lambda number, _: _signed(number, 64) if number >> 63 else number
    if kind is BOOL:
        return lambda number, _: number != 0
    if kind is UINT32:
        return lambda number, _: number & 0xFFFF_FFFF
    return lambda number, _: number


def _signed(number: int, bits: int) -> int:
    return number - (1 << bits) if number >> bits - 1 else number


def _sized_reader(kind: Kind) -> _Reader | None:
    """Returns the reader of a field with a length. None for bytes: the loop takes them itself."""
    if isinstance(kind, type) and issubclass(kind, Message):
        return functools.partial(_read_message, kind)
    return _read_text if kind is STRING else None


def _read_message(
    kind: type[Message], data: bytes, start: int, end: int, merged: Message | None, bounds: _Bounds
) -> Message:
    bounds.enter()
    message = merged or _new(kind)
    _fill(message, data, start, end, bounds)
    bounds.depth -= 1
    return message


def _read_text(data: bytes, start: int, end: int, _: object, _bounds: _Bounds) -> str:
    try:
        return data[start:end].decode()
    except UnicodeDecodeError:
        raise Malformed("a text is not UTF-8") from None


def _adding(read: _Reader | None, wire_type: int) -> _Reader:
    """Returns a reader that appends one item to a list."""

    def add_number(number: int, items: list[Any] | None) -> list[Any]:
        assert read is not None
        return _added(items, read(number, None))

    def add_sized(data: bytes, start: int, end: int, items: list[Any] | None, bounds: _Bounds) -> list[Any]:
        return _added(items, data[start:end] if read is None else read(data, start, end, None, bounds))

    return add_number if wire_type == _VARINT else add_sized


def _added(items: list[Any] | None, item: object) -> list[Any]:
    if items is None:
        return [item]
    items.append(item)
    return items


def _packed(read: _Reader) -> _Reader:
    """Returns a reader for a packed list, whose numbers have no tags of their own."""

    def add_all(data: bytes, start: int, end: int, items: list[Any] | None, bounds: _Bounds) -> list[Any]:
        items = items or []
        while start < end:
            number, start = read_varint(data, start)
            items.append(read(number, None))
        if start > end:
            raise Malformed("a number is longer than its list")
        return items

    return add_all
