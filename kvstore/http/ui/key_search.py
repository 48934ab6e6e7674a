"""The search for keys by any part of their names.

May know: reads of the past, and rights. Nodes search only by prefix, so this reads the names of all keys that
the user may read. One answer reads a bounded number of them, and says where to go on.
"""

from collections.abc import AsyncIterator, Iterator, Sequence
from time import monotonic
from typing import Final, NamedTuple

from kvstore.base.codes import READS, TREE
from kvstore.client import RangeResult, Right
from kvstore.client.ops.kv import key_prefix
from kvstore.http.ui.past_reader import PastReader

PAGE_NAMES: Final = 5000  # of one read
SEARCH_SECONDS: Final = 1.0  # after this, one answer begins no further read
_NO_END: Final = b"\0"
ALL_KEYS: Final = (b"\0", _NO_END)

Span = tuple[bytes, bytes]


class Hits(NamedTuple):
    """The keys that were found. Those after `go_on_after` are not searched yet; it is empty if all are."""

    keys: list[bytes]
    go_on_after: bytes


def readable_spans(rights: Sequence[Right]) -> Iterator[Span]:
    for right in rights:
        if right.allows & READS and right.scope == TREE:
            yield key_prefix(right.key + b"/")
        if right.allows & READS and right.key:
            yield right.key, (right.scope != TREE and right.range_end) or right.key + b"\0"


async def name_pages(
    reader: PastReader, spans: Sequence[Span], *, after: bytes = b"", revision: int = 0
) -> AsyncIterator[RangeResult]:
    """Yields the keys after the key `after`, without their values. Spans may overlap."""
    for first, end in sorted(spans):
        more = True
        while more and ((start := max(first, after + b"\0")) < end or end == _NO_END):
            page = await reader.range((start, end), limit=PAGE_NAMES, revision=revision, keys_only=True)
            more, after = page.more, page.items[-1].key if page.items else after
            yield page


async def keys_containing(
    reader: PastReader, text: bytes, spans: Sequence[Span], *, after: bytes, revision: int, most: int
) -> Hits:
    """Returns up to `most` keys after the key `after`. Upper and lower case count as the same."""
    sought, found, until = _folded(text), list[bytes](), monotonic() + SEARCH_SECONDS
    async for page in name_pages(reader, spans, after=after, revision=revision):
        found += [item.key for item in page.items if sought in _folded(item.key)]
        if len(found) > most:
            return Hits(found[:most], found[most - 1])
        if page.more and monotonic() >= until:
            return Hits(found, page.items[-1].key)
    return Hits(found, b"")


def _folded(name: bytes) -> str:
    return name.decode("utf-8", "surrogateescape").casefold()
