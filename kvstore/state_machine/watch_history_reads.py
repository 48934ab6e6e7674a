"""Reads of the watch history: their pages, and what a page costs.

May know: the store, the watch hub and the protocol. A page has whole revisions, so its cost depends on the
first one. How much follows is bounded by versions and bytes. A revision that changed very many keys is a page
of its own, made in steps.
"""

from collections.abc import Callable, Generator
from typing import Any, Final

import msgpack

from kvstore.base.codes import TREE_ONLY
from kvstore.protocol import MAX_PREVIOUS_BYTES, OK, PREV_KV, KeyValue
from kvstore.protocol.fields import WATCH_START_REVISION
from kvstore.protocol.revision_errors import compacted
from kvstore.store.change_history import STEP_VERSIONS, events_in, range_filter
from kvstore.store.store import Store
from kvstore.store.versions import RecordBefore, change_revision, change_versions, with_previous
from kvstore.watch.hub import WatchHub
from raft.state_machine import LongAnswer

DEFAULT_HISTORY_BYTES: Final = 1 << 20  # of one page, if the read sets no limit
MAX_HISTORY_BYTES: Final = 4 << 20
HISTORY_KEYS: Final = 1024  # a megabyte of history costs as much as a look at this many keys

_packer: Final = msgpack.Packer()
_pack: Final[Callable[[Any], bytes]] = _packer.pack


def keys_of_page(store: Store, read: list[Any]) -> int:
    """Returns the cost of a page, as a number of keys that are looked at."""
    _, _, _, start_revision, limit_bytes, flags = read
    if not 0 < start_revision <= store.revision:  # nothing to read, as for most requests that will wait
        return 0
    keys = HISTORY_KEYS * (DEFAULT_HISTORY_BYTES + _limit_bytes(limit_bytes)) // (2 * DEFAULT_HISTORY_BYTES)
    keys += store.history.size_at(start_revision)
    return 2 * keys if flags & PREV_KV else keys


def history_page(store: Store, hub: WatchHub, read: list[Any], max_scanned_versions: int) -> bytes:
    _, key, range_end, start_revision, limit_bytes, flags = read
    is_tree = bool(flags & TREE_ONLY)
    epoch, sequence = hub.position(key, range_end, is_full=bool(flags & PREV_KV), is_tree=is_tree)
    current = store.revision
    if start_revision == 0:
        return _pack((OK, current, epoch, sequence, False, ()))
    record_before = _kept_before(store) if flags & PREV_KV else None
    page = store.history.read(
        key,
        range_end,
        start_revision,
        _limit_bytes(limit_bytes),
        max_scanned_versions,
        record_before,
        is_tree=is_tree,
        by_key=store.by_key,
    )
    if page is None:
        return compacted(store.history.oldest_start)
    return _pack((OK, current, epoch, sequence, page.more, page.revisions))


def history_in_steps(
    store_of: Callable[[], Store], hub: WatchHub, read: list[Any], max_scanned_versions: int
) -> LongAnswer:
    """Makes the page of history_page() in one step, or in several if it begins with a long revision.

    Many reads may wait behind their first step, so that step keeps nothing in memory.
    """
    if _is_long(store_of(), read[WATCH_START_REVISION]):
        yield None
        while _is_long(store_of(), read[WATCH_START_REVISION]):
            answer = yield from _long_revision(store_of, hub, read)
            if answer is not None:
                yield answer
                return
    yield history_page(store_of(), hub, read, max_scanned_versions)


def _is_long(store: Store, start_revision: int) -> bool:
    history = store.history
    return 0 < start_revision >= history.oldest_start and history.size_at(start_revision) > STEP_VERSIONS


def _long_revision(
    store_of: Callable[[], Store], hub: WatchHub, read: list[Any]
) -> Generator[None, None, bytes | None]:
    """Returns the page as of the first step.

    Returns None if that revision was compacted meanwhile, or if a snapshot was restored.
    """
    _, key, range_end, start_revision, _, flags = read
    store, is_full, is_tree = store_of(), bool(flags & PREV_KV), bool(flags & TREE_ONLY)
    newest, position = store.revision, hub.position(key, range_end, is_full=is_full, is_tree=is_tree)
    change = store.history.at(start_revision)
    revision, versions = change_revision(change), change_versions(change)
    oldest = store.oldest_revision
    concerns, record_before, left_bytes = (
        range_filter(key, range_end, is_tree=is_tree),
        _kept_before(store),
        MAX_PREVIOUS_BYTES,
    )
    count, parts = 0, list[bytes]()
    for first in range(0, len(versions), STEP_VERSIONS):
        if first:
            yield None
            if store_of() is not store or oldest != store.oldest_revision >= revision:
                return None  # compaction may be removing versions from this very list
        events: list[Any] = events_in((revision, versions[first : first + STEP_VERSIONS]), concerns)
        if is_full:
            events, left_bytes = with_previous(events, record_before, left_bytes)
        count += len(events)
        parts.append(b"".join(map(_pack, events)))
    array, more = _packer.pack_array_header, revision < newest
    head = (array(6), *map(_pack, (OK, newest, *position, more)))
    if not count and not more:
        return b"".join((*head, array(0)))
    return b"".join((*head, array(1), array(2), _pack(revision), array(count), *parts))


def _kept_before(store: Store) -> RecordBefore:
    def kept_before(name: bytes, revision: int) -> KeyValue | None:
        """Returns None for an event at the compacted revision: the record before it is forgotten."""
        return store.record_before(name, revision) if revision > store.oldest_revision else None

    return kept_before


def _limit_bytes(asked: int) -> int:
    return min(asked or DEFAULT_HISTORY_BYTES, MAX_HISTORY_BYTES)
