"""The difference between two moments.

May know: the log, and reads of the past. The log names the keys that may differ. Only where it no longer
does, or is longer than the path, are all keys compared.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from kvstore.client.history.log import page_steps
from kvstore.client.history.past import differences, read_past, records_steps, revision_steps
from kvstore.client.history.spans import Keys, When
from kvstore.client.history_results import KeyChange
from kvstore.client.ops.kv import range_call
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import BadRequest, PermissionDenied, UpgradeNeeded
from kvstore.protocol import history

type Versions = tuple[list[KeyValue], list[KeyValue]]  # at two revisions

_FEW_KEYS: Final = 16  # cost less than a look at the log
_KEYS_FOR_A_PAGE: Final = 8192  # a full page of the log takes half as long as comparing this many keys


def diff_steps(keys: Keys, start: When, end: When | None) -> Steps[list[KeyChange]]:
    first = yield from revision_steps(keys, start)
    last = 0 if end is None else (yield from revision_steps(keys, end))
    return differences(*(yield from versions_steps(keys, first, last)))


def versions_steps(keys: Keys, first: int, last: int) -> Steps[Versions]:
    """Returns the records at two revisions, of at least those keys that differ. A `last` of 0 means now."""
    if 0 < last < first:
        later, earlier = yield from versions_steps(keys, last, first)
        return earlier, later
    with suppress(BadRequest, UpgradeNeeded):  # cluster version 2 has no log
        if logged := (yield from _logged_steps(keys, first, last)):
            return logged
    return (yield from records_steps(keys, first)), (yield from records_steps(keys, last))


def _logged_steps(keys: Keys, first: int, last: int) -> Steps[Versions | None]:
    *own, span = keys.spans
    present = yield range_call(span, "linearizable", count_only=True)
    last = last or present.revision
    if present.count <= _FEW_KEYS:
        return None
    for revision in first, last:  # a log does not refuse a revision that is yet to come, or that is lost
        yield from read_past(
            range_call(span, "linearizable", revision=revision, limit=1, keys_only=True, uncounted=True)
        )
    changes = yield from _changes_steps(span, first, last, 1 + present.count // _KEYS_FOR_A_PAGE)
    if changes is None:
        return None
    earlier = [each.before for each in changes if each.before]
    later = [each.after for each in changes if each.after]
    for key, _end in own:
        with suppress(PermissionDenied):  # a right to the keys below a path does not cover its own key
            earlier += yield from records_steps(Keys(key, "key"), first)
            later += yield from records_steps(Keys(key, "key"), last)
    return earlier, later


def _changes_steps(
    span: tuple[bytes, bytes], first: int, last: int, pages: int
) -> Steps[list[KeyChange] | None]:
    """Sums up the changes of each key. Returns None unless so many pages of the log have them all."""
    changes: dict[bytes, KeyChange] = {}
    newest, from_key = last, b""
    for _ in range(pages):
        body = history.log_body(*span, newest=newest, from_key=from_key, oldest=first + 1)
        page = yield from page_steps(body)
        if page.floor > first:
            return None
        for _revision, change in page.rows:  # the newest first
            if change.before is None and change.kind != "created":
                return None
            changes[change.key] = changes.get(change.key, change)._replace(before=change.before)
        if page.next is None:
            return [*changes.values()]
        newest, from_key = page.next
    return None
