"""Recognises counters, whose earlier values would make them give numbers twice.

May know: stamps, and reads of the past. A counter looks like any number, but from cluster version 7 on, the
stamp of an addition says what it is.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from kvstore.client.history.list_items import is_repair
from kvstore.client.history.log import LastChange, last_changes_steps, log_steps
from kvstore.client.history.past import records_steps
from kvstore.client.history.spans import Keys
from kvstore.client.history.stamps import stamps_steps
from kvstore.client.history_results import KeyChange, change_of
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import Compacted
from kvstore.protocol.recipes import MAX_DIGITS

type Last = Mapping[bytes, LastChange]

_NUMBER: Final = re.compile(rb"-?[0-9]{1,%d}" % MAX_DIGITS)
_RECENT_CHANGES: Final = 8  # room for a few mistakes, and their repairs
_MOST_PATH_READS: Final = 16  # for large deletions; the keys of smaller ones are read one by one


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
    found, doubtful, raised = set(), [], {}
    for key, now, then, *_ in changes:
        if now is None:
            continue
        stamp = last[key].stamp
        if stamp and stamp.is_addition:
            if not (then and _is_behind(now, then)):
                found.add(key)
        elif then and not _is_next(then, now) and _is_lower(then, now):
            doubtful.append(then)  # additions may have come before the last put
        elif then and stamp and is_repair(stamp) and _is_lower(now, then):
            raised[then] = now
    found |= {each.key for each in (yield from sums_steps(doubtful))}
    # A plan has written these last. Their planned version may be a seed, or older than all stamps.
    repaired = [each for each in doubtful if (stamp := last[each.key].stamp) and is_repair(stamp)]
    found |= {*(yield from _added_since_steps([each for each in repaired if each.key not in found]))}
    return found | (yield from _counted_down_steps(raised))


def _counted_down_steps(present: Mapping[KeyValue, KeyValue]) -> Steps[set[bytes]]:
    """Returns the keys whose present number comes from an addition after their planned version."""
    found, added = set(), (yield from _added_since_steps([*present]))
    for then, now in present.items():
        if now.key in added:
            with suppress(Compacted):
                sums = yield from records_steps(Keys(now.key, "key"), added[now.key])
                found |= {each.key for each in sums if each.value == now.value and not _is_behind(each, then)}
    return found


def _added_since_steps(versions: list[KeyValue]) -> Steps[dict[bytes, int]]:
    """Returns the revision of each key's last addition, if that came after this version."""
    since = {each.key: each.mod_revision for each in versions}
    added = yield from last_changes_steps([*since], min(since.values(), default=0) + 1, only_additions=True)
    return {key: each.revision for key, each in added.items() if each.revision > since[key]}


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

    It gets the number that the plan would leave alone if the key were still there.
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
    for revision, deleted in by_deletion.items():
        is_large = len(deleted) > max(1, len(planned) // _MOST_PATH_READS)
        with suppress(Compacted):
            for span in [keys] if is_large else [Keys(key, "key") for key in deleted]:
                records = yield from records_steps(span, revision - 1)
                final += [each for each in records if each.key in deleted]
    numbers = {each.key: each for each in final if _NUMBER.fullmatch(each.value)}  # it may be purged
    kept = yield from set_back_steps([change_of(key, numbers[key], planned[key]) for key in numbers], written)
    return [each._replace(after=numbers[each.key]) if each.key in kept else each for each in changes]
