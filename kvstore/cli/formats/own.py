"""Reads what `assent get -w json` writes, for one key or for a prefix. Its keys are whole, unlike an
export's."""

import base64
from contextlib import suppress
from typing import Any, Final, NamedTuple

from kvstore.cli.formats.dumps import below
from kvstore.cli.formats.tree import WHOLE_FILE, Item, normal_prefix
from kvstore.errors import TreeError
from kvstore.protocol.key_paths import is_at_or_below

_RANGE: Final = {"revision", "count", "more", "items"}
_RECORD: Final = {"key", "create_revision", "mod_revision", "version", "lease"}


class OwnDump(NamedTuple):
    """The keys of a file."""

    items: list[Item]
    is_moved: bool  # the keys got the prefix in front of their names
    left_out: list[tuple[bytes, str]]  # each key with the reason


def own_dump(tree: Any, prefix: str) -> OwnDump | None:
    """Returns None if the tree is something else. Raises TreeError.

    Keys keep their names if all are below the prefix already.
    """
    rows = _rows(tree)
    if rows is None:
        return None
    items, left_out = [], []
    for row in rows:
        key = _bytes(row["key"], "a key")
        if not key:
            raise TreeError(WHOLE_FILE, "it has an empty key")
        if "value" not in row:
            raise TreeError(WHOLE_FILE, "it has keys without values: get them without --keys-only")
        if row["lease"]:
            left_out.append((key, "it belonged to a lease"))
        elif row["create_revision"] == 0:
            left_out.append((key, "its value was purged"))
        else:
            items.append((key, _bytes(row["value"], key.decode(errors="replace"))))
    root = normal_prefix(prefix).encode()
    if not root or all(is_at_or_below(key, root) for key, _ in items):
        return OwnDump(items, False, left_out)
    return OwnDump(below(root, items), True, left_out)


def _rows(tree: Any) -> list[dict[str, Any]] | None:
    if not isinstance(tree, dict):
        return None
    if tree.keys() == _RECORD | {"value"}:
        return [tree]
    rows = tree.get("items")
    if tree.keys() in ({"revision", "items"}, {"path", "items"}) and rows and _have(rows, {"has_value"}):
        raise TreeError(WHOLE_FILE, "it is from `assent ls` or `tree`: use `assent get --prefix -w json`")
    if tree.keys() != _RANGE or not _have(rows, _RECORD):
        return None
    if tree["more"]:
        count = len(tree["items"])
        raise TreeError(WHOLE_FILE, f"it has only {count} of {tree['count']} keys: get them without --limit")
    if not rows:
        raise TreeError(WHOLE_FILE, "it is from `assent get`, which found no key")
    return list(rows)


def _have(rows: Any, names: set[str]) -> bool:
    return isinstance(rows, list) and all(isinstance(row, dict) and row.keys() >= names for row in rows)


def _bytes(written: Any, where: str) -> bytes:
    with suppress(ValueError, TypeError, KeyError):
        if isinstance(written, str):
            return written.encode()
        return base64.b64decode(written["base64"], validate=True)
    raise TreeError(where, 'expected a text, or {"base64": "…"}')
