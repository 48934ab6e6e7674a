"""The log: revisions with their stamps and changes, put together from pages.

May know: calls, steps, and how these results are encoded.
"""

from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any, Final, NamedTuple

from kvstore.base.codes import KEYS_ONLY, MAX_INTEGER, MAX_KEY_BYTES
from kvstore.client.history.past import Moment, moment_steps
from kvstore.client.history.spans import Keys, When, milliseconds
from kvstore.client.history.stamps import read_steps, stamps_steps
from kvstore.client.history_results import (
    KeyChange,
    Log,
    LogEntry,
    Page,
    Stamp,
    decode_row,
    decode_stamp,
    fields,
)
from kvstore.client.ops.paths import AmbiguousPath
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import DoubtfulTime, PermissionDenied
from kvstore.protocol import history

_KEYS_FOR_A_PAGE: Final = 32  # a page of the log takes about as long as this many questions about one key


class Revision(NamedTuple):
    """The known and readable `rows` of a revision that changed `total` keys."""

    total: int
    more: bool
    rows: list[tuple[int, KeyChange]]
    stamp: Stamp | None


class LastChange(NamedTuple):
    revision: int
    stamp: Stamp | None
    replaced: KeyValue | None = None  # the version before it, without its value, if the log has told that


def _decode_page(result: list[Any]) -> Page:
    _, revision, floor, cursor, rows, stamps = fields(result, int, int, int, object, list, list)
    following = None if cursor is None else tuple(fields(cursor, int, bytes))
    by_revision = {stamp.revision: stamp for stamp in map(decode_stamp, stamps)}
    return Page(revision, floor, following, [*map(decode_row, rows)], by_revision)


def page_steps(body: bytes) -> Steps[Page]:
    return read_steps(body, _decode_page)


def _decode_revision(result: list[Any]) -> Revision:
    _, _, total, more, rows, stamp = fields(result, int, int, int, object, list, object)
    return Revision(total, bool(more), [*map(decode_row, rows)], stamp and decode_stamp(stamp))


def log_steps(
    keys: Keys,
    since: When | None,
    until: When | None,
    user: str,
    limit: int,
    *,
    values: bool,
    most_rows: int = 0,
) -> Steps[Log]:
    """Leaves out the own key of a path if the user may read only the keys below it.

    After `most_rows` changes, the log ends with the next whole revision.
    """
    try:
        return (yield from _log_steps(keys, since, until, user, limit, values, most_rows))
    except PermissionDenied:
        if keys.match != "tree" or not 0 < len(keys.name) < MAX_KEY_BYTES:
            raise
    return (
        yield from _log_steps(Keys(keys.name + b"/", "prefix"), since, until, user, limit, values, most_rows)
    )


def _log_steps(
    keys: Keys, since: When | None, until: When | None, user: str, limit: int, values: bool, most_rows: int
) -> Steps[Log]:
    key, end, flags = keys.logged
    body = partial(
        history.log_body,
        key,
        end,
        flags if values else flags | KEYS_ONLY,
        oldest=since if isinstance(since, int) else 0,
        since_ms=milliseconds(since) if isinstance(since, datetime) else 0,
        author=user,
    )
    latest = until if isinstance(until, datetime) else None
    newest = until if isinstance(until, int) else 0
    floor_time = None
    with suppress(PermissionDenied):  # the right to read some keys is no right to read their path
        found, floor, floor_time = yield from _end_steps(keys, latest)
        newest = (found or floor) if latest else newest
    entries: list[LogEntry] = []
    cursor: tuple[int, bytes] | None = (newest, b"")
    floor = revision = rows = 0
    # A page may end within a revision. So only the beginning of another one shows that the last is complete.
    while cursor is not None and not 0 < limit < len(entries):
        wanted = limit and limit + 1 - len(entries) + bool(cursor[1])
        asked = body(newest=cursor[0], from_key=cursor[1], limit=wanted)
        page = yield from page_steps(asked)
        cursor, floor, revision = page.next, max(floor, page.floor), revision or page.revision
        _add(entries, page, latest)
        rows += len(page.rows)
        if 0 < most_rows < rows and 1 < len(entries) <= limit:
            limit = len(entries) - 1
    shown = [each._replace(is_whole=each.revision > floor) for each in entries[: limit or None]]
    return Log(shown, len(shown) < len(entries), floor, floor_time, revision)


def _end_steps(keys: Keys, latest: datetime | None) -> Steps[Moment]:
    """A time that a restore has lost names no keys, but it does end a log."""
    try:
        return (yield from moment_steps(keys, milliseconds(latest) if latest else 0))
    except DoubtfulTime as doubt:
        if history.LOST_TEXT not in str(doubt):
            raise
        return (yield from moment_steps(keys, 0))._replace(found=doubt.first_revision)


def _add(entries: list[LogEntry], page: Page, latest: datetime | None) -> None:
    for revision, change in page.rows:
        stamp = page.stamps.get(revision)
        if latest and stamp and stamp.time > latest:
            continue
        if not entries or entries[-1].revision != revision:
            entries.append(LogEntry(revision, stamp, [], is_whole=True))
        entries[-1].changes.append(change)


def revision_page_steps(revision: int, from_key: bytes) -> Steps[Revision]:
    return read_steps(history.change_body(revision, from_key), _decode_revision)


def revision_rows_steps(revision: int) -> Steps[Revision]:
    rows: list[tuple[int, KeyChange]] = []
    while True:
        from_key = rows[-1][1].key + b"\0" if rows else b""
        page = yield from revision_page_steps(revision, from_key)
        rows += page.rows
        if not (page.more and page.rows):
            return page._replace(rows=rows)


def latest_steps(changes: list[KeyChange], oldest: int) -> Steps[dict[bytes, LastChange]]:
    """Finds the last change of each key: in its record, or in the log from `oldest` on if it has none."""
    versions = [(each.key, each.before.mod_revision) for each in changes if each.before is not None]
    stamps = yield from stamps_steps(versions)
    last = yield from last_changes_steps([each.key for each in changes if each.before is None], oldest)
    return last | {key: LastChange(at, stamp) for (key, at), stamp in zip(versions, stamps, strict=True)}


def last_changes_steps(
    keys: list[bytes], oldest: int, *, only_additions: bool = False
) -> Steps[dict[bytes, LastChange]]:
    """Returns each key's last change from `oldest` on, where one is known.

    Many keys are sought in the log of their range, for as long as that is cheaper than asking for each.
    """
    first = min(keys, default=b"")
    if len(keys) > _KEYS_FOR_A_PAGE and max(keys).startswith(first + b"/"):
        # With the key of a path itself, the range would reach out of a kept path, and each page be slow.
        below = yield from _last_in_range_steps([key for key in keys if key != first], oldest, only_additions)
        return below | (yield from _last_in_range_steps([first], oldest, only_additions))
    return (yield from _last_in_range_steps(keys, oldest, only_additions))


def _last_in_range_steps(
    keys: list[bytes], oldest: int, only_additions: bool
) -> Steps[dict[bytes, LastChange]]:
    found: dict[bytes, LastChange] = {}
    missing = set(keys)

    def look(key: bytes, end: bytes, cursor: tuple[int, bytes], limit: int) -> Steps[Page]:
        newest, from_key = cursor
        body = history.log_body(
            key, end, KEYS_ONLY, newest=newest, from_key=from_key, oldest=oldest, limit=limit
        )
        page = yield from page_steps(body)
        for revision, change in page.rows:
            stamp = page.stamps.get(revision)
            if change.key in missing and (not only_additions or (stamp and stamp.is_addition)):
                missing.remove(change.key)
                found[change.key] = LastChange(revision, stamp, change.before)
        return page

    cursor: tuple[int, bytes] | None = (0, b"")
    span = min(keys, default=b""), max(keys, default=b"") + b"\0"
    with suppress(PermissionDenied):  # for keys between them
        for _ in range(len(keys) // _KEYS_FOR_A_PAGE):
            if cursor is None or not missing:
                return found
            cursor = (yield from look(*span, cursor, 0)).next
    for key in sorted(missing) if cursor else ():
        cursor = (0, b"")
        while cursor is not None and key in missing:
            cursor = (yield from look(key, b"", cursor, 0 if only_additions else 1)).next
    return found


def spelling_steps(bare: bytes, since: When | None) -> Steps[None]:
    """Raises AmbiguousPath if a key at or below what bare_name() returned has changed from `since` on.

    With the check of the present, that covers each key that has existed since then.
    """
    for keys in (Keys(bare, "key"), Keys(bare + b"/", "prefix")) if bare else ():
        key, end, flags = keys.logged
        oldest = since if isinstance(since, int) else 0
        since_ms = milliseconds(since) if isinstance(since, datetime) else 0
        cursor: tuple[int, bytes] | None = (0, b"")
        with suppress(PermissionDenied):  # a user does not mean keys that it may not read
            while cursor is not None:
                body = history.log_body(
                    key, end, flags | KEYS_ONLY, newest=cursor[0], oldest=oldest, since_ms=since_ms, limit=1
                )
                page = yield from page_steps(body)
                if page.rows:
                    raise AmbiguousPath(bare)
                cursor = page.next


def after(when: When) -> When:
    """Returns the `since` of the changes that follow a moment."""
    return when if isinstance(when, datetime) else min(when + 1, MAX_INTEGER)
