"""The history of one key, newest first, as far back as the store or a kept path knows it.

May know: the client. Past versions are read one revision at a time, and the log tells which revision deleted
the key. Nodes of version 0.2 have no log, so there the watch history is searched for that revision.
"""

from __future__ import annotations

from contextlib import suppress
from time import monotonic
from typing import Final, NamedTuple

from kvstore.client import AsyncClient, Compacted, KeyValue, UpgradeNeeded
from kvstore.client.ops.kv import history_call
from kvstore.client.results import History
from kvstore.http.lease_listing import Reading
from kvstore.http.past_reader import PastReader

PAGE: Final = 20
WINDOW_REVISIONS: Final = 16_384  # searched together; a node makes one page of them, unless they are large
SEARCH_SECONDS: Final = 1.5  # after this, one answer searches no further window


class Past(NamedTuple):
    """Past versions of a key, newest first, and how to continue further back.

    `then` is "more": there may be more at or before `go_on_at`. "absent": the key did not exist at
    `go_on_at`, and may have existed before. "compacted": earlier versions are unknown.
    """

    versions: list[KeyValue]
    then: str
    go_on_at: int


async def past_versions(reader: PastReader, key: bytes, revision: int) -> Past:
    """Returns the versions of the key at `revision` and before. Revision 0 means now."""
    found: list[KeyValue] = []
    while len(found) < PAGE:
        try:
            page = await reader.range((key, b""), revision=revision)
        except Compacted:
            return Past(found, "compacted", 0)
        if not page.items:
            return Past(found, "absent", revision or page.revision)
        found += page.items
        revision = page.items[0].mod_revision - 1
    return Past(found, "more", revision)


class Search(NamedTuple):
    """The revision that deleted the key, or 0 if none was found. In that case `go_on_at` and earlier
    revisions remain to be searched; 0 means that none remain."""

    deleted_at: int
    go_on_at: int


async def last_deletion(client: AsyncClient, key: bytes, revision: int, reading: Reading) -> Search:
    """Looks for the revision that deleted a key which does not exist at this one."""
    with suppress(UpgradeNeeded):
        history = PastReader(client, reading).history
        log = await history.log(key, match="key", until=revision or None, limit=1, values=False)
        return Search(sum(each.revision for each in log.entries if each.changes[0].kind == "deleted"), 0)
    seconds = reading["timeout_seconds"]
    until = monotonic() + SEARCH_SECONDS
    while revision > 0 and monotonic() < until:
        first = max(1, revision - WINDOW_REVISIONS + 1)
        deleted_at, oldest = await _last_deletion_in(client, key, first, revision, seconds)
        if deleted_at:
            return Search(deleted_at, 0)
        revision = 0 if oldest > first else first - 1
    return Search(0, revision)


async def _last_deletion_in(
    client: AsyncClient, key: bytes, first: int, last: int, seconds: float
) -> tuple[int, int]:
    """Returns the revision of the deletion, or 0, and the oldest revision that could be searched."""
    deleted_at, start = 0, first
    while start <= last:
        try:
            page: History = await client.lowlevel.ask(history_call(key, b"", start, 0), seconds)
        except Compacted as error:
            first = start = error.compact_revision
            continue
        for batch in page.batches:
            if batch.revision <= last and any(event.is_delete for event in batch.events):
                deleted_at = batch.revision
        if not page.more:
            break
        start = page.batches[-1].revision + 1
    return deleted_at, first
