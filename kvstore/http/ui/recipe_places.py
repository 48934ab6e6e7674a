"""Tells the contenders for locks from the places of recipes, whose keys have the same form.

May know: the keys that docs/recipes/keys.md describes. Those of a party or a barrier are exactly those of an
election, so they pass for one.
"""

import re
from typing import Final

from kvstore.client import KeyValue, PermissionDenied, RangeResult
from kvstore.client.history.job_keys import STATE, is_state
from kvstore.client.ops.kv import Consistency, range_call
from kvstore.client.steps import Steps

_SIZE: Final = re.compile(
    rb"size=([1-9][0-9]{0,17})"
)  # the value in a semaphore, a double barrier or a partitioner
_LINE_FOR_ADDRESS: Final = re.compile(rb"//[^/]+%2F[^/]+\Z")  # of a registry


def slots_of(name: bytes, contender: KeyValue) -> int:
    """Returns the size of the semaphore for which this key contends, or 0 if it is none."""
    size = _SIZE.fullmatch(contender.value)
    return int(size[1]) if size and not name.endswith(b"/members") else 0


def is_lock(name: bytes, contender: KeyValue, consistency: Consistency = "linearizable") -> Steps[bool]:
    """Tells whether `name` is a lock, a semaphore or an election, judging by one of its contenders."""
    is_of_queue = name.endswith(b"/takers") and contender.value == b"delays"
    is_member = _SIZE.fullmatch(contender.value) and not slots_of(name, contender)
    if is_of_queue or is_member or _LINE_FOR_ADDRESS.search(name):
        return False
    if not name.endswith(STATE):
        return True
    try:
        state: RangeResult = yield range_call((name, name + b"\0"), consistency)
    except PermissionDenied:
        return True
    return not any(map(is_state, state.items))  # otherwise it is the run of a scheduled job
