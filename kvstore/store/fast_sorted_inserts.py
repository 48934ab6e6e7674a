"""Fast ways to add keys to a SortedList when they come in order, and to read a range of it.

The store has a SortedList of its keys beside the dict of their records, because ranges need an order. With a
million keys, a new key takes 5 µs there. `bisect.insort` on a list takes 132 µs, because it moves half of the
list. Overwriting a key does not touch the SortedList.

May know: the layout of a SortedList in `sortedcontainers` 2.x. It has inner lists of about a thousand items,
the last item of each, their number, and an index that is made on demand. The tests check the layout with the
library's own check. Its update() would either sort a million keys again, in one long turn, or add them one by
one, which takes three times as long as reading them.
"""

from __future__ import annotations

from bisect import bisect_left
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
