"""Fast ways to add keys to a SortedList when they come in order, and to read or remove a range of it.

The store has a SortedList of its keys beside the dict of their records, because ranges need an order. With a
million keys, a new key takes 5 µs there. `bisect.insort` on a list takes 132 µs, because it moves half of the
list. Overwriting a key does not touch the SortedList.

May know: the layout of a SortedList in `sortedcontainers` 2.x. It has inner lists of about a thousand items,
the last item of each, their number, and an index that is made on demand. The tests check the layout with the
library's own check. Its update() would either sort a million keys again, in one long turn, or add them one by
one, which takes three times as long as reading them.
"""

from bisect import bisect_left, bisect_right, insort
from typing import Any, Final

RUN_KEYS: Final = 1000  # of one inner list, as the library fills them


def extend_in_order(index: Any, keys: list[bytes]) -> None:
    """Adds `keys`, which are in order and follow all others. The work is in proportion to their number."""
    if not keys:
        return
    lists, maxes = index._lists, index._maxes
    assert not maxes or maxes[-1] < keys[0], f"{keys[0]!r} does not follow {maxes[-1]!r}"
    start = 0
    if lists and len(lists[-1]) < RUN_KEYS:
        start = min(len(keys), RUN_KEYS - len(lists[-1]))
        lists[-1].extend(keys[:start])
        maxes[-1] = keys[start - 1]
    for at in range(start, len(keys), RUN_KEYS):
        run = keys[at : at + RUN_KEYS]
        lists.append(run)
        maxes.append(run[-1])
    index._len += len(keys)
    index._index.clear()


def add_key(index: Any, key: bytes) -> None:
    """Does index.add(key), with a third of the work if the key is the last one and no index was made."""
    maxes = index._maxes
    if index._index or not maxes or key <= maxes[-1]:
        index.add(key)
        return
    last = index._lists[-1]
    if len(last) < RUN_KEYS:
        last.append(key)
        maxes[-1] = key
    else:
        index._lists.append([key])
        maxes.append(key)
    index._len += 1


def add_keys(index: Any, keys: list[bytes]) -> None:
    """Adds new `keys`, which are in order. Those that belong to one inner list are added together."""
    lists, maxes, start = index._lists, index._maxes, 0
    while start < len(keys) and (at := bisect_left(maxes, keys[start])) < len(maxes):
        end = bisect_left(keys, maxes[at], start)
        run = lists[at]
        if end - start == 1:
            insort(run, keys[start])
        else:
            run += keys[start:end]
            run.sort()
        if len(run) > 2 * RUN_KEYS:
            _replace_runs(index, at, at + 1, run)
        start = end
    index._len += start
    index._index.clear()
    extend_in_order(index, keys[start:])


def remove_keys(index: Any, first: bytes, last: bytes) -> None:
    """Removes these two keys and all between them, with one step for each inner list."""
    lists, maxes = index._lists, index._maxes
    low, high = bisect_left(maxes, first), bisect_left(maxes, last)
    left = lists[low][: bisect_left(lists[low], first)] + lists[high][bisect_right(lists[high], last) :]
    index._len -= sum(map(len, lists[low : high + 1])) - len(left)
    if len(left) < RUN_KEYS // 2 and high + 1 < len(lists):  # only the last inner list may be that short
        high += 1
        left += lists[high]
    _replace_runs(index, low, high + 1, left)


def _replace_runs(index: Any, low: int, high: int, keys: list[bytes]) -> None:
    """Puts these keys in the place of the inner lists from `low` up to `high`, in equal parts."""
    count = len(keys) // RUN_KEYS or min(1, len(keys))
    runs = [keys[len(keys) * part // count : len(keys) * (part + 1) // count] for part in range(count)]
    index._lists[low:high], index._maxes[low:high] = runs, [run[-1] for run in runs]
    index._index.clear()


def keys_between(index: Any, start: bytes, end: bytes | None, most: int) -> list[bytes]:
    """Returns the first `most` keys of [start, end). Unlike the library, this needs no index of positions."""
    lists = index._lists
    found: list[bytes] = []
    at = bisect_left(index._maxes, start)
    while at < len(lists) and len(found) < most:
        run = lists[at]
        low = 0 if found else bisect_left(run, start)
        high = len(run) if end is None else bisect_left(run, end, low)
        found += run[low : min(high, low + most - len(found))]
        if high < len(run):
            break
        at += 1
    return found
