"""The arguments of `client.history`: which keys are meant, and which moment.

May know: paths and ranges of keys.
"""

from datetime import datetime
from typing import Literal, NamedTuple

from kvstore.base.codes import TREE_ONLY
from kvstore.client.arguments import wrong
from kvstore.client.history_results import EPOCH, MILLISECOND
from kvstore.client.ops import kv, tree
from kvstore.protocol import is_integer
from kvstore.protocol.key_paths import SEPARATOR, below, is_at_or_below, normal_path, tree_range

type Match = Literal["tree", "key", "prefix"]
type When = int | datetime


class Keys(NamedTuple):
    """A path with all keys below it, one key, or all keys with a prefix. A path is in normal form."""

    name: bytes
    match: Match

    def __str__(self) -> str:
        return (self.name or (b"/" if self.match == "tree" else b"all keys")).decode(errors="replace")

    @property
    def spans(self) -> list[tuple[bytes, bytes]]:
        if self.match == "tree":
            return tree.spans_of(self.name)
        return [(self.name, b"") if self.match == "key" else kv.key_prefix(self.name)]

    @property
    def logged(self) -> tuple[bytes, bytes, int]:
        """The range and the flags of a LOG."""
        if self.match != "tree":
            return *self.spans[0], 0
        return (*tree_range(self.name), TREE_ONLY) if self.name else (*below(b""), 0)

    @property
    def path(self) -> bytes:
        """The longest path that contains them all. It is empty, too, for keys that are in no path."""
        if not self.name.startswith(SEPARATOR):
            return b""
        path = self.name.rpartition(SEPARATOR)[0] if self.match == "prefix" else self.name
        return normal_path(path) if is_at_or_below(path, normal_path(path)) else b""

    def has(self, key: bytes) -> bool:
        if self.match == "tree":
            return is_at_or_below(key, self.name)
        return key == self.name if self.match == "key" else key.startswith(self.name)


def keys_of(path: str | bytes, match: Match) -> Keys:
    if match == "tree":
        return Keys(tree.tree_path(path), match)
    if match not in ("key", "prefix"):
        raise ValueError(f"match: {match!r} is none of tree, key, prefix")
    name = kv.to_bytes(path, "path")
    (kv.one_key if match == "key" else kv.key_prefix)(name)  # raises if it is empty or too long
    return Keys(name, match)


def check_when(name: str, when: When) -> None:
    if isinstance(when, datetime):
        if when.utcoffset() is None:
            raise ValueError(f"{name}: {when} has no time zone: add one, for example with astimezone()")
    elif not (is_integer(when) and when):
        raise ValueError(wrong(name, when, "a revision from 1 on, or a datetime with a time zone"))


def milliseconds(time: datetime) -> int:
    return max(0, (time - EPOCH) // MILLISECOND)


def common_prefix(first: bytes, last: bytes) -> bytes:
    while not last.startswith(first):
        first = first[:-1]
    return first
