"""`client.quotas`, `client.usage()` and `client.lease_owners()`: who holds how much, and the bounds of paths.

May know: calls, steps, and how these results are encoded.
"""

import builtins
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from kvstore.base.codes import MAX_KEEPALIVES, SET_QUOTA
from kvstore.client import both
from kvstore.client.arguments import Seconds, wrong
from kvstore.client.both import AnyClient, Commands
from kvstore.client.ops.call import only, read_call
from kvstore.client.ops.kv import AnyLease, Consistency, check_limit, lease_id, read_kind
from kvstore.client.ops.paths import bare_name, check, checked
from kvstore.client.ops.tree import tree_path
from kvstore.client.ops.upgrades import write_steps
from kvstore.client.steps import Steps
from kvstore.protocol import MalformedFrame, is_integer, limits


class Quota(NamedTuple):
    """The bounds of a path, of which 0 is none, and what the path holds: its own key and all below it.

    A new quota on a large path needs some seconds until it `is_counted`. Until then it shows too little.
    """

    path: bytes
    max_bytes: int
    max_keys: int
    size_bytes: int
    keys: int
    is_counted: bool


class ChildUsage(NamedTuple):
    """A `name` with a slash at its end stands for all keys below it. Any other is a single key."""

    name: bytes
    keys: int
    size_bytes: int


class Usage(NamedTuple):
    """The keys of a path and below it, and their size with values. `children` are the largest of
    `child_count`, the largest first."""

    revision: int
    keys: int
    size_bytes: int
    child_count: int
    children: list[ChildUsage]


class Quotas(Commands[AnyClient]):
    """The commands for quotas. Changes need `operate`, and raise UpgradeNeeded below cluster version 3."""

    @both.coroutine
    def set(
        self, path: str | bytes, *, size_bytes: int = 0, keys: int = 0, timeout_seconds: Seconds | None = None
    ) -> bool:
        """Bounds a path and all keys below it, in place of its former bounds. Returns whether they differ."""
        check_bound("size_bytes", size_bytes)
        check_bound("keys", keys)
        if not (size_bytes or keys):
            raise TypeError("no bound is named: expected size_bytes or keys. remove() removes a quota")
        steps: Steps[bool] = write_steps(SET_QUOTA, _decode_changed, tree_path(path), size_bytes, keys)
        return self._carry_out(checked(check(bare_name(path)), steps), timeout_seconds)

    @both.coroutine
    def remove(self, path: str | bytes, *, timeout_seconds: Seconds | None = None) -> bool:
        """Removes the quota of a path. Returns whether there was one."""
        steps: Steps[bool] = write_steps(SET_QUOTA, _decode_changed, tree_path(path), 0, 0)
        return self._carry_out(steps, timeout_seconds)

    @both.coroutine
    def list(self, *, timeout_seconds: Seconds | None = None) -> builtins.list[Quota]:
        """Returns the quotas of all paths that the user may read; for an operator, all quotas."""
        steps: Steps[list[Quota]] = _read_steps(limits.quotas_body(), "linearizable", decode_quotas)
        return self._carry_out(steps, timeout_seconds)


def check_bound(name: str, value: int) -> None:
    if not is_integer(value):
        raise ValueError(wrong(name, value, "a whole number from 0 on"))


def usage_steps(path: str | bytes, bare: bytes, limit: int, consistency: Consistency) -> Steps[Usage]:
    """`bare` is what bare_name() says of the path."""
    check_limit(limit)
    steps = _read_steps(limits.usage_body(tree_path(path), limit), consistency, _decode_usage)
    return checked(check(bare, consistency), steps)


def owners_steps(leases: Iterable[int | AnyLease] | None, consistency: Consistency) -> Steps[dict[int, str]]:
    ids = [] if leases is None else [*map(lease_id, leases)]
    owners: dict[int, str] = {}
    for start in (0,) if leases is None else range(0, len(ids), MAX_KEEPALIVES):
        body = limits.lease_owners_body(ids[start : start + MAX_KEEPALIVES])
        owners |= yield from _read_steps(body, consistency, _decode_owners)
    return owners


def _read_steps(body: bytes, consistency: Consistency, decode: Callable[[list[Any]], Any]) -> Steps[Any]:
    return only(read_call(body, decode, read_kind(consistency)))


def _fields(item: Any, *types: type) -> list[Any]:
    """Returns the first fields of an array, if they have these types. Later releases may add others."""
    if type(item) is not list or tuple(map(type, item[: len(types)])) != types:
        raise MalformedFrame("a result about quotas, usage or owners has another shape")
    return item[: len(types)]


def _decode_changed(result: list[Any]) -> bool:
    return bool(_fields(result, int, int, int)[2])


def decode_quotas(result: list[Any]) -> list[Quota]:
    rows = (_fields(item, bytes, int, int, int, int, bool) for item in _fields(result, int, int, list)[2])
    return [Quota(path or b"/", *figures) for path, *figures in rows]


def decode_binding_quotas(result: list[Any]) -> list[Quota]:
    """Also returns the quotas above the user's own paths, if the result has any."""
    return decode_quotas(result) + (decode_quotas([*result[:2], result[3]]) if len(result) > 3 else [])


def _decode_usage(result: list[Any]) -> Usage:
    _, revision, keys, size_bytes, child_count, items = _fields(result, int, int, int, int, int, list)
    children = [ChildUsage(*_fields(item, bytes, int, int)) for item in items]
    return Usage(revision, keys, size_bytes, child_count, children)


def _decode_owners(result: list[Any]) -> dict[int, str]:
    owners: dict[int, str] = {}
    for item in _fields(result, int, int, list)[2]:
        name, ids = _fields(item, str, list)
        if not all(map(is_integer, ids)):
            raise MalformedFrame("the leases of an owner are not ids")
        owners |= dict.fromkeys(ids, name)
    return owners
