"""The difference between two moments.

May know: the log, and reads of the past. The log names the keys that may differ. Only where it no longer
does, is longer than the path, or names many keys, are all keys compared.
"""

from contextlib import suppress
from typing import Final

from kvstore.base.codes import KEYS_ONLY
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

_FEW_KEYS: Final = 16  # a path of up to this many keys is cheaper to read than its log
_MAX_CHANGED_KEYS: Final = 16  # each costs two requests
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
    changed = yield from _changed_steps(span, first, last, present.count)
    if changed is None:
        return None
    earlier: list[KeyValue] = []
    later: list[KeyValue] = []
    for key in [*sorted(changed), *(key for key, _end in own)]:
        try:
            earlier += yield from records_steps(Keys(key, "key"), first)
            later += yield from records_steps(Keys(key, "key"), last)
        except PermissionDenied:
            if key in changed:  # a right to the keys below a path does not cover its own key
                raise
    return earlier, later


def _changed_steps(span: tuple[bytes, bytes], first: int, last: int, count: int) -> Steps[set[bytes] | None]:
    """Returns the keys that have changed. None if the log lacks some, or a read of all `count` costs less.

    It asks for no values, since a busy key has had many in between.
    """
    changed: set[bytes] = set()
    newest, from_key = last, b""
    for _ in range(1 + count // _KEYS_FOR_A_PAGE):
        body = history.log_body(
            *span, KEYS_ONLY, newest=newest, from_key=from_key, oldest=first + 1, limit=count
        )
        page = yield from page_steps(body)
        changed.update(change.key for _revision, change in page.rows)
        if page.floor > first or len(changed) > _MAX_CHANGED_KEYS:
            return None
        if page.next is None:
            return changed
        newest, from_key = page.next
    return None
