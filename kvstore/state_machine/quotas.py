"""The commands and the read of quotas, and the refusal of a write that would exceed one.

May know: the store with its quotas, rights and the protocol. Sessions remember refusals, so their texts must
be the same on all nodes.

A worker has to claim a job before it can delete it, and to move a job that fails. So from cluster version 4
on, two kinds of writes need no room. An *exempt key* is the only key of its lease, and is empty or has a
small value under a lock's name; the bounds on leases bound such keys. A *move* makes only names longer.
From version 7 on, a put with a TTL is never exempt, and the commands of workers ask no quota. A writer
could still repeat that without bound, by moving a key away from what it got without room. So a path that is
far above its quota takes a new key only in place of much more, and no exempt key of a key's lease, since
nothing bounds the number of those.
"""

from collections import Counter
from collections.abc import Callable, Collection
from typing import Any, Final

import msgpack

from kvstore.base.codes import MAX_QUOTAS, OK, QUOTA_TEXT, SPACE_EXCEEDED, TOO_LARGE
from kvstore.protocol import KeyValue
from kvstore.protocol.fields import KEY, VALUE
from kvstore.protocol.key_paths import below
from kvstore.protocol.leases import MAX_EXEMPT_BYTES, line_of_key
from kvstore.protocol.limits import Bound, is_nearly_full
from kvstore.protocol.recipes import is_keys_lease
from kvstore.protocol.unpacking import error_result
from kvstore.state_machine.rights import Rights, path_text
from kvstore.store.quotas import Quota
from kvstore.store.store import Store
from kvstore.store.versions import records_bytes

COUNTED_KEYS: Final = 8192  # by one command: some milliseconds. The result of a logged command depends on it
_LEFT_BYTES: Final = 32 << 10  # more than a moved job can leave behind in its claim and notes

TOO_MANY: Final = error_result(TOO_LARGE, f"there are {MAX_QUOTAS} quotas, and cannot be more")

_pack: Callable[[Any], bytes] = msgpack.Packer().pack

type Puts = Collection[tuple[KeyValue | None, KeyValue]]  # the record before and after each
type WhyNoRoom = Callable[[Store, Puts, Collection[KeyValue]], bytes | None]


def set_quota(store: Store, path: bytes, max_bytes: int, max_keys: int) -> bytes:
    """Carries out a SET_QUOTA. Without any bound, it removes the quota."""
    quotas = store.quotas
    known = quotas.by_path.get(path)
    is_new = (max_bytes, max_keys) != ((0, 0) if known is None else (known.max_bytes, known.max_keys))
    if known is not None and not (max_bytes or max_keys):
        quotas.remove(path)
    elif known is not None:
        known.max_bytes, known.max_keys = max_bytes, max_keys
    elif is_new:
        if len(quotas.by_path) >= MAX_QUOTAS:
            return TOO_MANY
        own = store.records_of(store.keys(path, b"", 1))
        quota = Quota(path, max_bytes, max_keys, records_bytes(own), len(own), below(path)[0])
        quotas.add(quota)
        _count_some(store, quota)
    return _pack((OK, store.revision, int(is_new)))


def count_quotas(store: Store) -> bytes:
    """Carries out a COUNT_QUOTAS: counts further keys for the first quota that lacks some."""
    for quota in store.quotas.in_order():
        if quota.uncounted_from:
            _count_some(store, quota)
            break
    return _pack((OK, store.revision))


def _count_some(store: Store, quota: Quota) -> None:
    names = store.keys(quota.uncounted_from, below(quota.path)[1], COUNTED_KEYS + 1)
    quota.uncounted_from = names.pop() if len(names) > COUNTED_KEYS else b""
    quota.keys += len(names)
    quota.size_bytes += records_bytes(store.records_of(names))


def counts_left(store: Store) -> int:
    """Returns how many COUNT_QUOTAS it takes to count all keys."""
    return sum(
        1 + store.count(quota.uncounted_from, below(quota.path)[1]) // COUNTED_KEYS
        for quota in store.quotas.by_path.values()
        if quota.uncounted_from
    )


# ---------------------------------------------------------------- writes that do not fit


def why_no_room(store: Store, key: bytes, value: bytes, lease: int = 0) -> bytes | None:
    """Returns the result that refuses a put, or None if it fits."""
    previous = store.get(key)
    more_bytes = len(key) + len(value) if previous is None else len(value) - len(previous[VALUE])
    for quota in store.quotas.of(key):
        if refusal := _refusal(quota, more_bytes, int(previous is None)):
            return None if _is_exempt(store, key, value, lease) else refusal
    return None


def _is_exempt(store: Store, key: bytes, value: bytes, lease: int, removed: Collection[bytes] = ()) -> bool:
    if not (store.quotas.exempts_keys and lease):
        return False
    if value and (len(value) > MAX_EXEMPT_BYTES or line_of_key(key, lease) is None):
        return False
    if is_keys_lease(lease, store.revision) and store.quotas.far_exceeded(key):
        return False
    return all(other == key or other in removed for other in store.leased_keys(lease))


def why_no_room_for_all(
    store: Store, puts: Puts, removed: Collection[KeyValue], *, may_exempt: bool = True
) -> bytes | None:
    """Does the same for a transaction, of which only the net effect counts."""
    changes = [(record, -1) for record in removed]
    gone, created = {record[KEY] for record in removed}, Counter[Quota]()
    for before, after in puts:
        key, value, *_, lease = after
        if before is None and may_exempt and _is_exempt(store, key, value, lease, gone):
            may_exempt = False
        elif before is None:
            changes.append((after, 1))
            created.update(store.quotas.far_exceeded(key))
        else:
            changes += (before, -1), (after, 1)
    growth: dict[Quota, tuple[int, int, int]] = {}
    for (key, value, *_), sign in changes:
        for quota in store.quotas.of(key):
            names, values, keys = growth.get(quota, (0, 0, 0))
            growth[quota] = names + sign * len(key), values + sign * len(value), keys + sign
    for quota, (names, values, keys) in growth.items():
        if created[quota] and names + values + created[quota] * _LEFT_BYTES > 0:
            return _refusal(quota, max(1, names + values), created[quota])
        is_move = store.quotas.exempts_keys and values <= 0 and keys <= 0
        if not is_move and (refusal := _refusal(quota, names + values, keys)):
            return refusal
    return None


def _refusal(quota: Quota, more_bytes: int, more_keys: int) -> bytes | None:
    if quota.lacks_bytes(more_bytes):
        figures = f"{quota.size_bytes} of {quota.max_bytes} bytes, and has no room for {more_bytes} more"
    elif quota.lacks_keys(more_keys):
        figures = f"{quota.keys} of {quota.max_keys} keys, and has no room for {more_keys} more"
    else:
        return None
    remedy = "delete keys there, or have an operator raise the quota"
    return error_result(SPACE_EXCEEDED, f"{QUOTA_TEXT}{path_text(quota.path)} holds {figures}: {remedy}")


# ---------------------------------------------------------------- questions


def list_quotas(store: Store, rights: Rights | None) -> bytes:
    """Answers QUOTAS. A user sees the quotas of the paths that it may read, and an operator sees all.

    A second list has the other quotas that bound the user's writes, so that it can check a plan before the
    first write. A refusal would tell it the same figures.
    """
    items, above = [], []
    for each in store.quotas.in_order():
        row = each.path, each.max_bytes, each.max_keys, each.size_bytes, each.keys, not each.uncounted_from
        if rights is None or rights.operates or rights.reads.covers(*below(each.path)):
            items.append(row)
        elif rights.writes.has(each.path) or rights.writes.overlaps(*below(each.path)):
            above.append(row)
    return _pack((OK, store.revision, items, above) if above else (OK, store.revision, items))


def nearly_full_quotas(store: Store) -> list[Bound]:
    return [
        Bound(kind, path_text(quota.path), used, most)
        for quota in store.quotas.by_path.values()
        for kind, used, most in (
            ("quota_bytes", quota.size_bytes, quota.max_bytes),
            ("quota_keys", quota.keys, quota.max_keys),
        )
        if is_nearly_full(used, most)
    ]
