"""Purges: which earlier values the history has, and their removal from one key or a whole path.

May know: calls, steps and the log. A node purges one key at a time.
"""

from contextlib import suppress
from typing import Any, NamedTuple

from kvstore.base.codes import KEYS_ONLY, MAX_KEY_BYTES, PURGE_HISTORY
from kvstore.client.history.log import page_steps
from kvstore.client.history.spans import Keys
from kvstore.client.history_results import Purged, fields
from kvstore.client.ops.upgrades import write_steps
from kvstore.client.steps import Steps
from kvstore.errors import BadRequest, PermissionDenied
from kvstore.protocol import history


class Earlier(NamedTuple):
    """How many earlier `values` of a key are known, and the `revision` of its last change."""

    values: int
    revision: int


def earlier_steps(keys: Keys) -> Steps[dict[bytes, Earlier]]:
    """Returns the keys that have earlier values. It needs the right to read them, and reads no value."""
    key, end, flags = keys.logged
    found: dict[bytes, Earlier] = {}
    cursor: tuple[int, bytes] | None = (0, b"")
    while cursor is not None:
        body = history.log_body(key, end, flags | KEYS_ONLY, newest=cursor[0], from_key=cursor[1])
        page = yield from page_steps(body)
        for revision, change in page.rows:
            values, last = found.get(change.key, (0, revision))
            is_known = change.before is not None and not history.is_purged(change.before)
            found[change.key] = Earlier(values + is_known, last)
        cursor = page.next
    return {key: each for key, each in found.items() if each.values}


def below_steps(key: bytes) -> Steps[dict[bytes, Earlier]]:
    """Does the same for the keys below a key, which need not begin with a slash."""
    prefix = key.removesuffix(b"/") + b"/"
    found = (yield from earlier_steps(Keys(prefix, "prefix"))) if len(prefix) <= MAX_KEY_BYTES else {}
    return {each: earlier for each, earlier in found.items() if each != key}


def keys_steps(keys: list[bytes]) -> Steps[Purged]:
    """Purges each of these keys. There is at least one."""
    values = 0
    for key in keys:
        purged: Purged = yield from write_steps(PURGE_HISTORY, _decode, key)
        values += purged.values
    return purged._replace(values=values)


def purge_steps(key: bytes, *, recursive: bool) -> Steps[Purged]:
    if recursive:
        return (yield from keys_steps([key, *(yield from below_steps(key))]))
    purged = yield from keys_steps([key])
    with suppress(PermissionDenied):  # an operator need not be allowed to read
        if not purged.values and (below := (yield from below_steps(key))):
            raise BadRequest(
                f"nothing was purged: {key.decode(errors='replace')} has no earlier value, but "
                f"{len(below)} keys below it have. Pass recursive=True"
            )
    return purged


def _decode(result: list[Any]) -> Purged:
    return Purged(*fields(result, int, int, int, int)[1:])
