"""The log of a path for the page: its recent changes or deletions, with times, authors and messages.

May know: the client, and how a request asks. Keys are text, as in `store_as_json.py`.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from starlette.routing import Route

from kvstore.client import AsyncClient, PermissionDenied, Right
from kvstore.client.history_results import LogEntry
from kvstore.client.ops.tree import tree_path
from kvstore.http.answers import Found
from kvstore.http.lease_listing import Reading
from kvstore.http.past_reader import PastReader
from kvstore.http.store_as_json import Question, places_of, route, text_of, told

PAGE_REVISIONS: Final = 25
SEARCHED_REVISIONS: Final = 2000  # for the deletions of one answer
SHOWN_KEYS: Final = 20  # of one revision


def changes_routes(client: AsyncClient, *, user: str = "", rights: Sequence[Right] = ()) -> list[Route]:
    return [route("changes", partial(_changes, client, user, rights))]


async def _changes(
    client: AsyncClient, user: str, rights: Sequence[Right], asked: Question, reading: Reading
) -> Found:
    """The revisions up to `until` that changed `path`; with `deleted` 1, those that deleted keys there.

    `go_on_at` is the `until` of the next page, or 0 at the end. Every change after revision `floor` is known.
    """
    path, only_deleted = tree_path(asked.key("path")), bool(asked.number("deleted"))
    limit = SEARCHED_REVISIONS if only_deleted else PAGE_REVISIONS
    history = PastReader(client, reading).history
    try:
        log = await history.log(path, until=asked.number("until") or None, limit=limit, values=False)
    except PermissionDenied as error:
        if path or not (places := await places_of(client, user, rights, reading)):
            raise
        return {"entries": [], "go_on_at": 0, "places": places, "refusal": str(error)}
    entries = log.entries
    if only_deleted:
        entries = [each for each in map(_deletions, entries) if each.changes]
    is_cut = len(entries) > PAGE_REVISIONS
    last = entries[PAGE_REVISIONS - 1] if is_cut else log.entries[-1] if log.more else None
    return {
        "entries": [*map(_entry, entries[:PAGE_REVISIONS])],
        "go_on_at": last.revision - 1 if last else 0,
        "floor": log.floor,
        "floor_time": log.floor_time and log.floor_time.timestamp(),
    }


def _deletions(entry: LogEntry) -> LogEntry:
    return entry._replace(changes=[change for change in entry.changes if change.kind == "deleted"])


def _entry(entry: LogEntry) -> Found:
    return {
        "revision": entry.revision,
        **told(entry.stamp),
        "keys": [[text_of(change.key), change.kind] for change in entry.changes[:SHOWN_KEYS]],
        "count": len(entry.changes),
        "is_whole": entry.is_whole,
    }
