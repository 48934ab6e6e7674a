"""Recognises counters, whose earlier values would make them give numbers twice.

May know: stamps, and reads of the past. A counter looks like any number, but from cluster version 7 on, the
stamp of an addition says what it is.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping
from contextlib import suppress
from operator import itemgetter
from typing import Final

from kvstore.client.history.list_items import is_repair
from kvstore.client.history.log import LastChange, last_changes_steps, log_steps
from kvstore.client.history.past import records_steps
from kvstore.client.history.spans import Keys, common_prefix
from kvstore.client.history.stamps import stamps_steps
from kvstore.client.history_results import KeyChange, change_of
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import Compacted
from kvstore.protocol.recipes import MAX_DIGITS

type Last = Mapping[bytes, LastChange]

_NUMBER: Final = re.compile(rb"-?[0-9]{1,%d}" % MAX_DIGITS)
_RECENT_CHANGES: Final = 8  # room for a few mistakes, and their repairs
_KEYS_FOR_A_REQUEST: Final = 64  # a request of its own is worth skipping this many keys


def sums_steps(records: Iterable[KeyValue | None]) -> Steps[set[KeyValue]]:
    """Returns those of these versions that an addition has made."""
    numbers = [each for each in records if each and _NUMBER.fullmatch(each.value)]
    stamps = yield from stamps_steps([(each.key, each.mod_revision) for each in numbers])
    return {each for each, stamp in zip(numbers, stamps, strict=True) if stamp and stamp.is_addition}


def restored_sums_steps(records: Iterable[KeyValue]) -> Steps[set[bytes]]:
    """Returns the keys of those that are counters, although a plan has written them last."""
    numbers, found = [each for each in records if _NUMBER.fullmatch(each.value)], set()
    stamps = yield from stamps_steps([(each.key, each.mod_revision) for each in numbers])
    for number, stamp in zip(numbers, stamps, strict=True):
        if stamp and is_repair(stamp):
            log = yield from log_steps(Keys(number.key, "key"), None, None, "", _RECENT_CHANGES, values=False)
            if any(each.stamp and each.stamp.is_addition for each in log.entries):
                found.add(number.key)
    return found


def set_back_steps(changes: list[KeyChange], last: Last) -> Steps[set[bytes]]:
    """Returns the keys of the counters whose additions these planned changes would lose."""
    found, doubtful = set(), []
    for key, now, then, *_ in changes:
        if now is None:
            continue
        stamp = last[key].stamp
        if stamp and stamp.is_addition:
            if not (then and _is_behind(now, then)):
                found.add(key)
        elif then and not _is_next(then, now) and _is_lower(then, now):
            doubtful.append(then)  # additions may have come before the last put
    found |= {each.key for each in (yield from sums_steps(doubtful))}
    # A plan has written these last. Their planned version may be a seed, or older than all stamps.
    repaired = [each for each in doubtful if (stamp := last[each.key].stamp) and is_repair(stamp)]
    return found | (yield from _added_since_steps([each for each in repaired if each.key not in found]))


def _added_since_steps(versions: list[KeyValue]) -> Steps[set[bytes]]:
    since = {each.key: each.mod_revision for each in versions}
    added = yield from last_changes_steps([*since], min(since.values(), default=0) + 1, only_additions=True)
    return {key for key, each in added.items() if each.revision > since[key]}


def _is_behind(counter: KeyValue, planned: KeyValue) -> bool:
    """Tells whether a counter needs its higher number back, because a delete or a restore has lost that."""
    has_gone_on = counter.create_revision == planned.create_revision and counter.version > planned.version
    return not has_gone_on and _is_lower(counter, planned)


def _is_next(earlier: KeyValue, later: KeyValue) -> bool:
    return (earlier.create_revision, earlier.version + 1) == (later.create_revision, later.version)


def _is_lower(one: KeyValue, other: KeyValue) -> bool:
    are_numbers = _NUMBER.fullmatch(one.value) and _NUMBER.fullmatch(other.value)
    return bool(are_numbers) and int(one.value) < int(other.value)


def with_last_numbers_steps(keys: Keys, changes: list[KeyChange], last: Last) -> Steps[list[KeyChange]]:
    """Lets each deleted counter return with the number that it had in the end.

    It gets the number that the plan would leave alone if the key were still there. But that may
    lie below the planned number only if additions alone have led there.
    """
    planned = {
        each.key: each.after for each in changes if each.after and not each.before and each.key in last
    }
    ends = [
        end for key, then in planned.items() if _NUMBER.fullmatch(then.value) and (end := last[key].replaced)
    ]
    stamps = yield from stamps_steps([(each.key, each.mod_revision) for each in ends])
    written: dict[bytes, LastChange] = {}
    by_deletion: dict[int, set[bytes]] = {}
    for end, stamp in zip(ends, stamps, strict=True):
        is_later = end.mod_revision != planned[end.key].mod_revision
        if stamp and (stamp.is_addition or (is_later and is_repair(stamp))):
            written[end.key] = LastChange(end.mod_revision, stamp)
            by_deletion.setdefault(last[end.key].revision, set()).add(end.key)
    final: list[KeyValue] = []
    ordered = sorted(planned)
    for revision, deleted in by_deletion.items():
        with suppress(Compacted):
            for span in _spans_of(deleted, keys, ordered):
                records = yield from records_steps(span, revision - 1)
                final += [each for each in records if each.key in deleted]
    numbers = {each.key: each for each in final if _NUMBER.fullmatch(each.value)}  # it may be purged
    kept = yield from set_back_steps([change_of(key, numbers[key], planned[key]) for key in numbers], written)
    for key in [key for key in kept if _is_lower(numbers[key], planned[key])]:
        if not (yield from _has_only_additions_steps(planned[key], numbers[key])):
            kept.remove(key)  # it has not counted down, but was reset
    return [each._replace(after=numbers[each.key]) if each.key in kept else each for each in changes]


def _spans_of(wanted: set[bytes], keys: Keys, ordered: list[bytes]) -> list[Keys]:
    """Returns one span around the wanted keys, unless too many of the `ordered` ones lie in it."""
    prefix = common_prefix(min(wanted), max(wanted))
    cut = itemgetter(slice(len(prefix)))
    count = bisect_right(ordered, prefix, key=cut) - bisect_left(ordered, prefix, key=cut)
    if len(wanted) == 1 or count > _KEYS_FOR_A_REQUEST * len(wanted):
        return [Keys(key, "key") for key in wanted]
    return [Keys(prefix, "prefix") if len(prefix) > len(keys.name) else keys]


def _has_only_additions_steps(earlier: KeyValue, later: KeyValue) -> Steps[bool]:
    since, until = earlier.mod_revision + 1, later.mod_revision
    log = yield from log_steps(Keys(later.key, "key"), since, until, "", 0, values=False)
    # The versions tell how many changes there were, even if a compaction has cut the log.
    additions = sum(bool(each.stamp and each.stamp.is_addition) for each in log.entries)
    return additions == later.version - earlier.version
