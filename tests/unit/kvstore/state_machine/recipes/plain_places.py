"""What a queue holds, and what PLACE ought to answer, from all records of a store by key.

Shares no code with the product.
"""

import re

from tests.unit.kvstore.state_machine.plain_locks import GONE, HELD, WAITING, contenders

OTHER_SIZE, UNCLAIMED = 3, 4
ID = rb"\d{3}-[0-9a-fA-F]+-[^/]*"
CLAIM = b"/claim"
SEEN_DELAYS = 32


def named(records, prefix, pattern):
    """Returns the keys that have this pattern after the prefix, in order."""
    below = (key for key in records if key.startswith(prefix))
    return sorted(key for key in below if re.fullmatch(pattern, key[len(prefix) :]))


def free_jobs(records, name):
    return [key for key in named(records, name + b"/jobs/", ID) if key + CLAIM not in records]


def delayed_jobs(records, name):
    """Returns the time, id and key of each, the earliest first."""
    prefix = name + b"/jobs-later/"
    keys = named(records, prefix, rb"\d{15}-" + ID)
    return [(int(key[len(prefix) :][:15]), key[len(prefix) + 16 :], key) for key in keys]


def place_of(records, name, size, lease, token, now_ms):
    """Returns the state and the detail."""
    line = name if size else name + b"/takers"
    own = records.get(b"%b/%x" % (line, lease))
    if not lease or own is None or (own[2], own[5]) != (token, lease):
        return GONE, 0
    by_age = sorted(records.values(), key=lambda record: record[2])
    before = [each for each in by_age if each[2] < token and any(contenders([each], line))]
    return _slot(before, size) if size else _job(records, name, len(before), now_ms)


def _slot(before, size):
    sizes = [int(each[1][5:]) if re.fullmatch(rb"size=\d+", each[1]) else 0 for each in before]
    for record, other in zip(before[:size], sizes):
        if other not in (0, size) and record[4] > 1:
            return OTHER_SIZE, other
    return HELD if len(before) < size and set(sizes) <= {size} else WAITING, 0


def _job(records, name, before, now_ms):
    waits = [0] * len(free_jobs(records, name))
    waits += [max(0, due - now_ms) for due, _, _ in delayed_jobs(records, name)[:SEEN_DELAYS]]
    if waits[before : before + 1] == [0]:
        return HELD, 0
    return UNCLAIMED if waits[:1] == [0] else WAITING, sum(waits[before : before + 1])
