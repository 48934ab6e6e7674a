"""What format 2 says about a stream, in places that format 1 leaves unused.

The notes have the layout of each type of the user's, and the spare places: the fields and attributes that
have their default wherever they occur. A reader may drop a spare place that it does not know.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

import msgpack

from raft.core.errors import Outdated
from raft.replicated.own_types import TUPLE, Own

NOTES_FORMAT: Final = 2
# A whole stream with notes begins with its count as a signed number of 32 bits, which format 1 never has.
NOTED: Final = b"\xd2"
# Before the name of a frozen type, among a snapshot's spare places: one value of it has had several holders.
SHARED: Final = "*"


class Layout(NamedTuple):
    layout: int
    names: list[str]  # of the fields of a named tuple
    aliases: list[str]
    bits: Mapping[str, int] = {}  # of a Flag


class Notes(NamedTuple):
    layouts: dict[str, Layout]
    spare: frozenset[str]


def _layout(own: Own) -> tuple[object, ...]:
    layout = own.layout, own.names if own.layout == TUPLE else (), own.aliases
    return (*layout, own.bits) if own.bits else layout


def written(types: Iterable[Own], spare: Iterable[str] = ()) -> bytes:
    layouts = {own.tag: _layout(own) for own in types}
    return msgpack.packb((NOTES_FORMAT, layouts, sorted(spare)))  # type: ignore[no-any-return]


@lru_cache(maxsize=256)
def parsed(data: bytes) -> Notes:
    """Raises ValueError, or Outdated for a later format."""
    try:
        form, *rest = msgpack.unpackb(data)
        if type(form) is int and form > NOTES_FORMAT:
            raise Outdated(f"the format {form} of a later release of Assent")
        layouts, spare = rest
        if not all(isinstance(place, str) for place in spare):
            raise TypeError("a spare place is no text")
        return Notes({tag: Layout(*each) for tag, each in layouts.items()}, frozenset(spare))
    except (TypeError, AttributeError, msgpack.UnpackException) as error:
        raise ValueError(f"these bytes are no stored values: {error!r}") from error


@lru_cache(maxsize=256)
def trailer(types: tuple[Own, ...], spare: frozenset[str]) -> bytes:
    """Follows the stream. Its end has the size of the notes, so a reader of the whole can begin with them."""
    notes = written(types, spare)
    return msgpack.packb(notes) + len(notes).to_bytes(4)  # type: ignore[no-any-return]


def at_end_of(data: bytes) -> bytes:
    return data[-4 - int.from_bytes(data[-4:]) : -4]
