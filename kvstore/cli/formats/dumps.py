"""Reads and writes dumps of other stores: those of `consul kv export` and `etcdctl get --prefix -w json`.

A dump is JSON. Its values are in Base64. Its keys are paths, which are stored unchanged below the prefix.
"""

import base64
import binascii
from collections.abc import Sequence
from typing import Any
lazy import json

from kvstore.cli.formats.tree import WHOLE_FILE, Item, check_total, normal_prefix
from kvstore.errors import TreeError
lazy from kvstore.client import KeyValue

DUMPS = ("consul", "etcd")
# What `consul kv export` writes, and what Consul's HTTP API answers.
_CONSUL = (("key", "flags", "value"), ("Key", "Flags", "Value"))
# Without keys, etcd writes the header alone.
_ETCD = frozenset({"header", "kvs", "count", "more"})


def items_of_dump(tree: Any, prefix: str) -> tuple[str, list[Item]] | None:
    """The store's name, and its keys below the prefix. None if the tree is no such dump. Raises TreeError."""
    root = normal_prefix(prefix).encode()
    for names in _CONSUL:
        if tree and _is_table_of(tree, names):
            key, _flags, value = names
            pairs = [(row[key].encode(), _decoded(row[value] or "", row[key])) for row in tree]
            # A folder is a key that ends with a slash and has no value.
            pairs = [pair for pair in pairs if pair[1] or not pair[0].endswith(b"/")]
            return "Consul", below(root, pairs)
    if _is_of_etcd(tree):
        rows = tree.get("kvs") or []
        _check_whole(rows, tree)
        pairs = [
            (_decoded(row["key"], "a key"), _decoded(row.get("value") or "", row["key"]))
            for row in rows
            if not _has_lease(row)
        ]
        return "etcd", below(root, pairs)
    return None


def lacks_only_flags(tree: Any) -> bool:
    """Tells whether `consul kv import` would take these rows. They may just as well be an ordinary list."""
    if not tree or not any(_is_table_of(tree, (key, value)) for key, _flags, value in _CONSUL):
        return False
    try:
        return items_of_dump([{"flags": 0, "Flags": 0, **row} for row in tree], "/") is not None
    except TreeError, UnicodeEncodeError:
        return False


def leased_keys(tree: Any) -> list[bytes]:
    """Returns the keys in a dump of etcd that had a lease. `items_of_dump` leaves them out."""
    rows = tree.get("kvs") or [] if _is_of_etcd(tree) else []
    return [_decoded(row["key"], "a key") for row in rows if _has_lease(row)]


def _has_lease(row: dict[str, Any]) -> bool:
    return row.get("lease") not in (None, 0, "0")  # etcd's JSON gateway writes numbers as texts


def count_flagged(tree: Any) -> int:
    """Counts the keys in a dump of Consul that have flags, for which the store has no place."""
    return sum(bool(row.get("flags") or row.get("Flags")) for row in tree) if isinstance(tree, list) else 0


def _is_of_etcd(tree: Any) -> bool:
    if not isinstance(tree, dict) or "header" not in tree:
        return False
    if "kvs" in tree:
        return _is_table_of(tree["kvs"], ["key"])
    return tree.keys() <= _ETCD and isinstance(tree["header"], dict) and "cluster_id" in tree["header"]


def _check_whole(rows: list[dict[str, Any]], tree: dict[str, Any]) -> None:
    """Raises TreeError if etcd was asked for less than all keys and values."""
    count = tree.get("count")
    if tree.get("more") or count not in (None, len(rows), str(len(rows))):
        raise TreeError(WHOLE_FILE, f"it has only {len(rows)} of {count} keys: get them without --limit")
    if not rows:
        raise TreeError(WHOLE_FILE, "it is a dump of etcd without any key")
    if not any("value" in row for row in rows):
        raise TreeError(
            WHOLE_FILE,
            'no key has a value, as after --keys-only. If all are empty, give one of them "value": ""',
        )


def dump_of(items: Sequence[KeyValue], root: bytes, store: str) -> bytes:
    """Returns a dump with keys relative to `root`. Raises TreeError for a key the format cannot hold."""
    rows: list[dict[str, object]] = []
    for item in items:
        key, value = item.key.removeprefix(root).removeprefix(b"/"), base64.b64encode(item.value).decode()
        if not key:
            raise TreeError(item.key.decode(errors="replace"), f"the root of a dump of {store} has no value")
        if store == "consul":
            try:
                rows.append({"key": key.decode(), "flags": 0, "value": value})
            except UnicodeDecodeError:
                raise TreeError(ascii(key), "Consul has no keys that are not UTF-8") from None
        else:
            numbers = {name: getattr(item, name) for name in ("create_revision", "mod_revision", "version")}
            rows.append({"key": base64.b64encode(key).decode(), **numbers, "value": value})
    if store == "consul":
        return json.dumps(rows, indent="\t").encode() + b"\n"
    newest = max(item.mod_revision for item in items)
    return json.dumps({"header": {"revision": newest}, "kvs": rows, "count": len(rows)}).encode() + b"\n"


def _is_table_of(rows: Any, names: Sequence[str]) -> bool:
    """True for a list of tables that all have these names, with text under the first one."""
    return isinstance(rows, list) and all(
        isinstance(row, dict) and row.keys() >= set(names) and isinstance(row[names[0]], str) for row in rows
    )


def _decoded(text: Any, where: Any) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except binascii.Error, ValueError, TypeError:
        raise TreeError(str(where), "it is not Base64") from None


def below(root: bytes, pairs: list[Item]) -> list[Item]:
    """Puts the root in front of each key. Raises TreeError if that makes too much."""
    check_total(sum(len(root) + len(key) + len(value) for key, value in pairs))
    return [(root + b"/" + key.removeprefix(b"/"), value) for key, value in pairs]
