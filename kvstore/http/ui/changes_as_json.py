"""The log of a path for the web UI: its recent changes or deletions, with times, authors and messages.

May know: the client, and how a request asks. Keys are text, as in `store_as_json.py`.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from starlette.routing import Route

from kvstore.client import AsyncClient, Compacted, KeptPath, PermissionDenied, Right, TooLarge
from kvstore.client.history import job_keys
from kvstore.client.history.log import log_steps
from kvstore.client.history.past import moment_steps
from kvstore.client.history.spans import Keys
from kvstore.client.history_results import KeyChange, LogEntry
from kvstore.client.ops.kv import key_prefix
from kvstore.client.ops.tree import tree_path
from kvstore.http.ui.answers import Found, text_of
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.own_rights import OwnRights
from kvstore.http.ui.past_reader import PastReader
from kvstore.http.ui.read_routes import Question, route
from kvstore.http.ui.store_as_json import told

PAGE_REVISIONS: Final = 25
SEARCHED_REVISIONS: Final = 2000  # for one answer that leaves some out
MAX_JOBS: Final = 500  # that one answer looks up
PAGE_KEYS: Final = 10_000  # after so many changes, a page ends with the next whole revision
SLOW_PAGE_KEYS: Final = 1000  # the same for compacted revisions: fewer than a node sends at once
SHOWN_KEYS: Final = 20  # of one revision
WIDE_KEYS: Final = 4096  # a path with more is slow to search for its compacted revisions
_SHOWN_CLIENT: Final = re.compile(r"""(['"])(.{1,256})\1 \(unverified\)""")  # as in Stamp.author
_SHOWN_KEY: Final = re.compile(r"(.{1,256}) \(key (.{1,256})\)")


def changes_routes(client: AsyncClient, *, user: str = "", rights: Sequence[Right] = ()) -> list[Route]:
    return [route("changes", partial(_changes, client, OwnRights(client, user, rights)))]


async def _changes(client: AsyncClient, rights: OwnRights, asked: Question, reading: Reading) -> Found:
    """The revisions up to `until` that changed `path`; with `deleted` 1, those that deleted keys there.

    `user` selects an author. With `hide` 1, the routine of jobs and leases is left out, and `hidden` counts
    its revisions. `go_on_at` is the `until` of the next page, or 0 at the end. Every change after revision
    `floor` is known.
    """
    path, reader = tree_path(asked.key("path")), PastReader(client, reading)
    try:
        wide_floor = await _floor_if_wide(reader, path)
    except PermissionDenied as error:
        if path or not (places := await rights.places(reading)):
            raise
        return {"entries": [], "go_on_at": 0, "places": places, "refusal": str(error)}
    for author in _names_for(asked.key("user").decode(errors="replace")):
        found = await _page(reader, asked, author, wide_floor)
        if found["entries"] or found["hidden"]:
            break
    return found


def _names_for(typed: str) -> list[str]:
    """Returns the names to try for an author. A node knows only exact ones, not the table's words."""
    if client := _SHOWN_CLIENT.search(typed):
        return [client[2]]
    name = typed.removeprefix("lease revoked, ")
    if with_key := _SHOWN_KEY.fullmatch(name):
        return [f"{with_key[1]}/{with_key[2]}"]
    return [*dict.fromkeys((name, name.lower(), name.capitalize()))]


async def _page(reader: PastReader, asked: Question, author: str, wide_floor: int) -> Found:
    path, only_deleted, hides = tree_path(asked.key("path")), asked.number("deleted"), asked.number("hide")
    routine, until = Routine(reader), asked.number("until")
    # For each page of compacted revisions, a node sorts all keys of the path. So such a page is read only on
    # demand, and only once.
    is_slow = 0 < until <= wide_floor
    since = wide_floor + 1 if wide_floor and not is_slow else None
    entries: list[LogEntry] = []
    hidden = 0
    # Most lists fill their page at once, and are read again every few seconds.
    for limit in (PAGE_REVISIONS,) if is_slow else (PAGE_REVISIONS, SEARCHED_REVISIONS):
        most_rows = SLOW_PAGE_KEYS if is_slow else PAGE_KEYS
        log = await reader.run(
            log_steps(
                Keys(path, "tree"), since, until or None, author, limit, values=False, most_rows=most_rows
            )
        )
        for entry in log.entries:
            until = entry.revision - 1 if log.more or entry is not log.entries[-1] else 0
            shown = _deletions(entry) if only_deleted else entry
            if shown.changes and hides and await routine.has(entry):
                hidden += 1
            elif shown.changes:
                entries.append(shown)
            if len(entries) == PAGE_REVISIONS:
                break
        if len(entries) == PAGE_REVISIONS or not log.more or len(log.entries) < limit:
            break
    kept = [] if all(each.is_whole for each in entries) else await reader.history.kept()
    return {
        "entries": [_entry(each, kept) for each in entries],
        "hidden": hidden,
        "go_on_at": (until if log.entries else 0) or (wide_floor if since else 0),
        "floor": log.floor,
        "floor_time": log.floor_time and log.floor_time.timestamp(),
    }


async def _floor_if_wide(reader: PastReader, path: bytes) -> int:
    """Returns the last compacted revision of a path with many keys, and otherwise 0."""
    with suppress(TooLarge):  # the longest keys have none below them
        if (await reader.range(key_prefix(path + b"/"), count_only=True)).count > WIDE_KEYS:
            floor = (await reader.run(moment_steps(Keys(path, "tree"), 0))).floor
            return floor if floor > 1 else 0
    return 0


class Routine:
    """Recognises the revisions that programs make all the time: those of nothing but leases and jobs."""

    def __init__(self, reader: PastReader) -> None:
        self._reader = reader
        self._is_job: dict[bytes, bool] = {}  # by the key that would have the state

    async def has(self, entry: LogEntry) -> bool:
        if entry.stamp and entry.stamp.cause != "write":
            return True
        if entry.stamp and (entry.stamp.message or entry.stamp.piece):  # somebody had something to say
            return False
        lasting = [each for each in entry.changes if each.kind != "deleted"]
        queued = job_keys.of_queues(lasting) | job_keys.moved_by_workers(entry.changes)
        for change in entry.changes:
            is_leased = all(each.lease for each in (change.before, change.after) if each)
            is_leased &= bool(change.before or change.after)
            if not (is_leased or change.key in queued or await self._is_of_schedule(change, entry.revision)):
                return False
        return True

    async def _is_of_schedule(self, change: KeyChange, revision: int) -> bool:
        """The log has no values here, and only its value tells a job's state from a setting of that name."""
        key = job_keys.state_key(change.key)
        if not key or change.kind == "deleted":  # no worker deletes them
            return False
        if key not in self._is_job and len(self._is_job) < MAX_JOBS:
            self._is_job[key] = False
            with suppress(Compacted, PermissionDenied):
                found = (await self._reader.range((key, b""))).items
                found = found or (await self._reader.range((key, b""), revision=revision)).items
                self._is_job[key] = any(map(job_keys.is_state, found))
        return self._is_job.get(key, False)


def _deletions(entry: LogEntry) -> LogEntry:
    return entry._replace(changes=[change for change in entry.changes if change.kind == "deleted"])


def _is_kept(entry: LogEntry, kept: list[KeptPath]) -> bool:
    """A kept path has revisions that the log of a path above it knows only in part."""
    paths = tuple(each.path + b"/" for each in kept if each.floor < entry.revision)
    return any((change.key + b"/").startswith(paths) for change in entry.changes)


def _entry(entry: LogEntry, kept: list[KeptPath]) -> Found:
    return {
        "revision": entry.revision,
        **told(entry.stamp),
        "keys": [[text_of(change.key), change.kind] for change in entry.changes[:SHOWN_KEYS]],
        "count": len(entry.changes),
        "is_whole": entry.is_whole,
        "can_undo": entry.is_whole or _is_kept(entry, kept),
        **({"piece": str(entry.stamp.piece)} if entry.stamp and entry.stamp.piece else {}),
    }
