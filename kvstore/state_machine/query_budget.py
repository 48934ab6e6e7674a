"""A budget for the reads of one call: cheap ones are answered at once, others in steps or not at all.

May know: answers and their sizes, and how many keys a read looks at; nothing of what is read. A read beyond
the bounds is refused as overloaded, and a client that asks again gets its answer.
"""

from collections.abc import Callable
from typing import Final

from raft.state_machine import LongAnswer

# All of these hold for one call of begin_query().
MAX_QUERY_BYTES: Final = 64 << 20  # of results
QUERY_KEYS: Final = 4096  # roughly how many keys are looked at immediately; further reads run in steps
SMALL_RANGE_KEYS: Final = 64  # a range up to this size is small
SMALL_QUERY_KEYS: Final = 2048  # in addition to QUERY_KEYS, and for small ranges only
QUERY_BYTES: Final = 4 << 20  # of results that are not small; small ranges may go on to twice as much
SMALL_RESULT_BYTES: Final = 8192  # a result up to this size is given even beyond MAX_QUERY_BYTES
# Instead of QUERY_KEYS and QUERY_BYTES, for a call that is to answer only what is quick. The results
# of such a call have QUERY_BYTES at most, since they are all in memory at once.
BRIEF_KEYS: Final = 256
BRIEF_BYTES: Final = 256 << 10

TOO_MUCH_AT_ONCE: Final[LongAnswer] = iter(())  # an answer that ends without a result: overloaded


class QueryBudget:
    """What the reads of one call may still cost. Owned by that call and its long answers."""

    __slots__ = ("_ceiling_bytes", "_most_bytes", "keys_left", "size_bytes", "small_keys_left")

    def __init__(self, *, is_brief: bool = False) -> None:
        self.keys_left = BRIEF_KEYS if is_brief else QUERY_KEYS
        self._most_bytes = BRIEF_BYTES if is_brief else QUERY_BYTES
        self._ceiling_bytes = min(QUERY_BYTES, MAX_QUERY_BYTES) if is_brief else MAX_QUERY_BYTES
        self.small_keys_left = SMALL_QUERY_KEYS  # for small ranges, which large ones cannot use up
        self.size_bytes = 0  # of the results that are not small

    def affords(self, keys: int) -> bool:
        """Takes these keys from the budget. Returns False, and takes none, if they are too many."""
        if (
            keys <= SMALL_RANGE_KEYS
            and keys <= self.small_keys_left
            and self.size_bytes < 2 * self._most_bytes
        ):
            self.small_keys_left -= keys
            return True
        if keys <= self.keys_left and self.size_bytes < self._most_bytes:
            self.keys_left -= keys
            return True
        return False

    def admits(self, result: bytes) -> bool:
        """Returns whether there is room for this result, and counts it. One large result is always admitted.

        Otherwise a watcher could never get past a revision that deleted more than MAX_QUERY_BYTES.
        """
        size = len(result)
        if size <= SMALL_RESULT_BYTES:
            return True
        if self.size_bytes and self.size_bytes + size > self._ceiling_bytes:
            return False
        self.size_bytes += size
        return True


def in_steps(steps: Callable[[], LongAnswer], keys: int, batch: QueryBudget) -> bytes | LongAnswer:
    """Does the first step at once if the budget affords its keys: it may be the only step.

    If more steps are needed, a new iterator repeats the first one later. So a long answer that waits keeps
    nothing in memory.
    """
    if batch.affords(keys):
        answer = next(steps())
        if answer is not None:
            return answer
    return admitted(steps(), batch)


def admitted(steps: LongAnswer, batch: QueryBudget) -> LongAnswer:
    """Yields the steps of a long answer, but ends without a result that exceeds the budget."""
    for answer in steps:
        if answer is not None and not batch.admits(answer):
            return
        yield answer


def whole_answer(answer: bytes | LongAnswer) -> bytes:
    if isinstance(answer, bytes):
        return answer
    return next(result for result in answer if result is not None)
