"""The size that all clients of a recipe have to agree on: of a semaphore, a double barrier or a partitioner.

May know: the keys of contenders. Each has the value `size=NUMBER`. A key without it, such as that of a
lock, names no size that could be checked.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from kvstore.client.results import KeyValue
from kvstore.errors import NotApplied

_VALUE: Final = re.compile(rb"size=([0-9]{1,20})")


class SizesDiffer(NotApplied):
    """This client names `size` for the recipe `name`, but one that came earlier names `other_size`."""

    __slots__ = ("name", "other_size", "size")

    def __init__(self, name: bytes, size: int, other_size: int) -> None:
        super().__init__(
            f"{name.decode(errors='replace')} is in use with size {other_size}, and this client names "
            f"{size}. To change the size, stop all clients that name the old one, or choose another name"
        )
        self.name = name
        self.size = size
        self.other_size = other_size


def size_value(size: int) -> bytes:
    """Returns the value by which a contender names its size."""
    return b"size=%d" % size


def size_of(contender: KeyValue, default: int) -> int:
    """Returns the size that a contender names, or `default` if it names none."""
    named = _VALUE.fullmatch(contender.value)
    return int(named[1]) if named else default


def check_size(name: bytes, size: int, members: Iterable[KeyValue]) -> None:
    """Raises SizesDiffer unless the oldest member that names a size names this one.

    Only the oldest counts, so that a member which is about to be refused gets no other one refused.
    """
    agreed = next(filter(None, (size_of(member, 0) for member in members)), size)
    if agreed != size:
        raise SizesDiffer(name, size, agreed)
