"""Compares the file of an import with the store: what is put, what is deleted, and what is left alone.

Knows the blocking client's reads. It writes nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvstore.cli.formats.tree import Item
from kvstore.errors import TooLarge
from kvstore.protocol_codes import MAX_KEY_BYTES

if TYPE_CHECKING:
    from kvstore.client import Client, KeyValue

EXISTS: Final = "it exists"
LEASED: Final = "it belongs to a lease"
_ITEM: Final = re.compile(rb"(0|[1-9][0-9]*)(/|\Z)")  # how a key of an item goes on below its list
_READ_WIDTH: Final = 60  # a transaction of reads has at most this many groups of this many reads


class Contents(NamedTuple):
    """What a file says."""

    items: list[Item]
    lists: Sequence[bytes] = ()  # the paths of the lists that lie in no other list
    skipped: Sequence[bytes] = ()  # keys that the file has without a value to store; they stay as they are


class Storing(NamedTuple):
    """The options of `import` that say how keys are stored."""

    root: str  # in normal form
    replace: bool = False
    if_absent: bool = False
    message: str = ""
    yes: bool = False


class Changes(NamedTuple):
    """What an import does. No key is in two of `puts`, `deletes` and `left_out`."""

    puts: dict[bytes, bytes]  # also those that are stored already
    deletes: list[bytes]
    left_out: dict[bytes, str]  # each key with the reason
    present: dict[bytes, KeyValue]  # the stored keys among all these

    def before(self, key: bytes) -> bytes | None:
        return self.present[key].value if key in self.present else None

    def differing(self) -> dict[bytes, bytes]:
        """Returns the puts that change a value, or create a key."""
        return {key: value for key, value in self.puts.items() if self.before(key) != value}


def changes_of(client: Client, contents: Contents, how: Storing) -> Changes:
    wanted = dict(contents.items)
    if how.replace:
        found = client.walk(how.root)
    else:  # the root may have many other keys, which the user may not even be allowed to read
        found = _concerned(client, [*wanted], () if how.if_absent else contents.lists)
    present = {item.key: item for item in found}
    reason = EXISTS if how.if_absent else LEASED
    left_out = {key: reason for key, item in present.items() if item.lease or how.if_absent}
    puts = {key: value for key, value in wanted.items() if key not in left_out}
    deletes = sorted(present.keys() - wanted.keys() - left_out.keys() - set(contents.skipped))
    return Changes(puts, deletes, left_out, present)


def items_of_former_lists(client: Client, contents: Contents, root: bytes) -> list[bytes]:
    """Returns the stored keys of each list in whose place the file has a single value or a table."""
    paths = set()
    for key, _value in contents.items:
        while key and len(key) >= len(root) and key not in paths:
            paths.add(key)
            key = key.rpartition(b"/")[0]
    lists = set(contents.lists)
    others = [path for path in sorted(paths) if path + b"/0" not in paths and not _is_in(path, lists)]
    others = [path for path in others if len(path) + 2 <= MAX_KEY_BYTES]
    former = {path for path, item in _read(client, others, b"/0") if _ITEM.match(item.key, len(path) + 1)}
    stored = _read(client, sorted(former), b"/")
    return sorted({item.key for path, item in stored if _ITEM.match(item.key, len(path) + 1)} - paths)


def _is_in(path: bytes, lists: set[bytes]) -> bool:
    while path and path not in lists:
        path = path.rpartition(b"/")[0]
    return bool(path)


def _concerned(client: Client, keys: list[bytes], lists: Sequence[bytes]) -> Iterator[KeyValue]:
    """Yields those of the keys that exist, and all that is stored of the lists."""
    for _key, item in _read(client, keys):
        yield item
    for _path, item in _read(client, lists):
        if item.value == b"[]":  # the list was empty
            yield item
    for path, item in _read(client, lists, b"/"):
        if _ITEM.match(item.key, len(path) + 1):
            yield item


def _read(client: Client, paths: Sequence[bytes], below: bytes = b"") -> Iterator[tuple[bytes, KeyValue]]:
    """Yields each path with its own key, or with each key that goes on with `below`. Reads many at once."""
    from kvstore.client import Operation
    from kvstore.client.ops.packing import in_groups

    most = _READ_WIDTH * _READ_WIDTH
    pending = [paths[start : start + most] for start in range(0, len(paths), most)]
    while pending:
        some = pending.pop()
        if len(some) == 1:
            yield from ((some[0], item) for item in _read_one(client, some[0], below))
            continue
        reads = [Operation.prefix(path + below) if below else Operation.get(path) for path in some]
        try:
            groups: list[Any] = client.txn().then(*in_groups(reads, _READ_WIDTH)).commit().results
        except TooLarge:
            pending += some[len(some) // 2 :], some[: len(some) // 2]
            continue
        for path, found in zip(some, (each for group in groups for each in group.results), strict=True):
            if below and found.more:
                pending.append([path])
            elif found is not None:
                yield from ((path, item) for item in (found.items if below else [found]))


def _read_one(client: Client, path: bytes, below: bytes) -> Iterator[KeyValue]:
    if below:
        for page in client.pages(path + below):
            yield from page.items
    elif (item := client.get(path)) is not None:
        yield item
