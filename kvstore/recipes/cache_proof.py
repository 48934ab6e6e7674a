"""Proves to a cache that the store still has the history of its copy, without reading the copy again.

May know: reads, stamps and the state of a cache.

A store that was wiped or put back keeps its id, and gives the same revisions to other writes. But it gives
them at other times. So a record that still has its stamp shows that the history up to it is the same. This
record is the *anchor*. Only what came after it has to be compared.
"""

from __future__ import annotations

from operator import attrgetter
from typing import NamedTuple

from kvstore.client.history.stamps import stamps_call
from kvstore.client.history_results import Stamp
from kvstore.client.ops import kv
from kvstore.client.ops.paging import Pager
from kvstore.client.results import KeyValue
from kvstore.client.steps import Ask, Steps
from kvstore.errors import Compacted, FutureRevision, RequestFailed
from kvstore.recipes.cache_file import State

_mod_revision = attrgetter("mod_revision")


def why_lost(former: State, read: State) -> Steps[str]:
    """Returns how a state that was just read shows that the cluster has lost a former one, or nothing.

    A restore raises the revision of the store, but not those of the keys.
    """
    if read.revision < former.revision:
        return f"the cluster is at revision {read.revision}, and was at {former.revision}"
    for name, item in read.items.items():
        if item.mod_revision <= former.revision and item != former.items.get(name):
            return f"the cluster has an older or another value of {item.key.decode(errors='replace')}"
    gone = (item for name, item in former.items.items() if name not in read.items)
    # The newest is the first that an older copy of the disks lacks.
    newest = max(
        (item for item in gone if item.mod_revision <= former.revision), key=_mod_revision, default=None
    )
    try:
        if newest is None or newest == (yield kv.get_call(newest.key, "linearizable", former.revision)):
            return ""  # the cluster's own history has it, so it was merely deleted
    except Compacted:
        return "" if read.items else "the cluster has none of these keys"
    return f"the cluster has never had {newest.key.decode(errors='replace')} as it was"


class _Anchor(NamedTuple):
    key: bytes
    stamp: Stamp


class Proof:
    """Owned by one cache."""

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self._anchor: _Anchor | None = None
        self._newest: KeyValue | None = None  # the next anchor
        self._deleted_key = b""  # the last one: an equal number of keys would hide that it is back

    def begin(self, state: State) -> None:
        """Takes a state that was read whole."""
        self._anchor, self._deleted_key = None, b""
        self._newest = max(state.items.values(), key=_mod_revision, default=None)

    def note(self, key: bytes, item: KeyValue | None) -> None:
        """Takes a change of the copy."""
        if item is not None:
            self._newest, self._deleted_key = item, b""
        else:
            self._deleted_key = key

    def find_anchor(self, timeout_seconds: float | None) -> Steps[_Anchor | None]:
        """Returns a newer anchor, if there is one. The caller knows whether the same store has answered."""
        if (item := self._newest) is None:
            return None
        try:
            [stamp] = yield Ask(stamps_call([(item.key, item.mod_revision)]), timeout_seconds)
        except RequestFailed:  # an old node, which has no stamps
            stamp = None
        self._newest = None
        return None if stamp is None else _Anchor(item.key, stamp)

    def take_anchor(self, anchor: _Anchor | None) -> None:
        self._anchor = anchor or self._anchor

    def why_other(self, state: State) -> Steps[str]:
        """Returns how the store shows another history than that of the copy, or nothing.

        Raises Compacted if the store no longer knows the revision of the copy.
        """
        shared_revision = 0
        if (anchor := self._anchor) is not None:
            [stamp] = yield stamps_call([(anchor.key, anchor.stamp.revision)])
            if stamp is not None and stamp.time != anchor.stamp.time:
                return f"the cluster has made revision {stamp.revision} anew"
            # Without a stamp, the record was lost, or it was overwritten and compacted.
            shared_revision = 0 if stamp is None else stamp.revision
        try:
            is_same = yield from self._is_same_after(shared_revision, state)
        except FutureRevision:
            is_same = False
        return "" if is_same else f"the cluster has other keys or values at revision {state.revision}"

    def _is_same_after(self, shared_revision: int, state: State) -> Steps[bool]:
        span, found, count = kv.key_prefix(self._prefix), set[KeyValue](), None
        pager = Pager([span], "linearizable", revision=state.revision, min_mod_revision=shared_revision + 1)
        while (call := pager.next_call()) is not None:
            pager.took(page := (yield call))
            count = page.count if count is None else count
            found.update(page.items)
        if self._deleted_key and (yield kv.get_call(self._deleted_key, "linearizable", state.revision)):
            return False
        newer = {item for item in state.items.values() if item.mod_revision > shared_revision}
        return count == len(state.items) and found == newer
