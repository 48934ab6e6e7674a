"""Recognises counters, whose earlier values would make them give numbers twice.

May know: stamps, and reads of the past. A counter looks like any number, but from cluster version 7 on, the
stamp of an addition says what it is.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from kvstore.client.history.past import records_steps
from kvstore.client.history.spans import Keys
from kvstore.client.history.stamps import stamps_steps
from kvstore.client.history_results import KeyChange, Stamp
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import Compacted
from kvstore.protocol.recipes import MAX_DIGITS

_NUMBER: Final = re.compile(rb"-?[0-9]{1,%d}" % MAX_DIGITS)


def sums_steps(records: Iterable[KeyValue | None]) -> Steps[set[KeyValue]]:
    """Returns those of these versions that an addition has made."""
    numbers = [each for each in records if each and _NUMBER.fullmatch(each.value)]
    stamps = yield from stamps_steps([(each.key, each.mod_revision) for each in numbers])
    return {each for each, stamp in zip(numbers, stamps, strict=True) if stamp and stamp.is_addition}


def set_back_steps(changes: list[KeyChange]) -> Steps[set[bytes]]:
    """Returns the keys of the counters whose additions these planned changes would lose."""
    pairs = [(each.before, each.after) for each in changes if each.before]
    sums = yield from sums_steps(record for pair in pairs for record in pair)
    return {now.key for now, then in pairs if _loses_additions(now, then, sums)}


def _loses_additions(now: KeyValue, then: KeyValue | None, sums: set[KeyValue]) -> bool:
    if then is None or not (_NUMBER.fullmatch(now.value) and _NUMBER.fullmatch(then.value)):
        return now in sums
    is_lowered = int(then.value) < int(now.value)
    if now.create_revision != then.create_revision:  # it was deleted, and has begun anew or was brought back
        return is_lowered and (now in sums or then in sums)
    # A single put is a mistake to take back. Before a later one, there may have been additions.
    return now in sums or (then in sums and is_lowered and now.version > then.version + 1)


def with_last_numbers_steps(
    keys: Keys, changes: list[KeyChange], last: Mapping[bytes, tuple[int, Stamp | None]]
) -> Steps[list[KeyChange]]:
    """Lets each deleted counter return with the number that it had in the end."""
    by_deletion: dict[int, set[bytes]] = {}
    for counter in (yield from sums_steps(each.after for each in changes if not each.before)):
        if counter.key in last:
            by_deletion.setdefault(last[counter.key][0], set()).add(counter.key)
    final: list[KeyValue] = []
    for revision, deleted in by_deletion.items():
        with suppress(Compacted):
            span = keys if len(deleted) > 1 else Keys(min(deleted), "key")
            final += [each for each in (yield from records_steps(span, revision - 1)) if each.key in deleted]
    numbers = {each.key: each for each in (yield from sums_steps(final))}
    return [_with_number(each, numbers.get(each.key)) for each in changes]


def _with_number(change: KeyChange, final: KeyValue | None) -> KeyChange:
    if not (final and change.after):
        return change
    is_same_counter = final.create_revision == change.after.create_revision
    is_further = is_same_counter or int(final.value) > int(change.after.value)
    return change._replace(after=final) if is_further else change
