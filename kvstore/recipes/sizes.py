"""The size that all clients of a recipe have to agree on: of a semaphore, a double barrier or a partitioner.

May know: the keys of contenders. Each has the value `size=NUMBER`. A key without it, such as that of a
lock, names no size that could be checked.
"""

from collections.abc import Iterable

from kvstore.client.results import KeyValue
from kvstore.errors import NotApplied
from kvstore.protocol.locks import size_in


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


def check_size(name: bytes, size: int, members: Iterable[KeyValue]) -> None:
    """Raises SizesDiffer unless the oldest member that names a size names this one.

    Only the oldest counts, so that a member which is about to be refused gets no other one refused.
    """
    agreed = next(filter(None, (size_in(member.value) for member in members)), size)
    if agreed != size:
        raise SizesDiffer(name, size, agreed)
