"""All calls that are not finished: their number, their size and their deadlines.

During an outage, a program can submit calls faster than they end. Admission control bounds their number and
bytes, and refuses further ones at once. The deadlines lie in a min-heap with lazy deletion, since nearly all
calls end before theirs.

- Each call that is admitted ends once, by finish().
- The limits hold for the calls of the program, not for the few that the client makes for itself, nor for the
  waits of its locks.
- Nothing here refers to a call that has ended. Its result may be large, and its error holds its caller's
  frames.

May know: calls, and time as it is passed in.
"""

from collections import deque
from heapq import heapify, heappop, heappush
from itertools import takewhile
from operator import attrgetter
from typing import Any, Final

from kvstore.base.codes import WAIT
from kvstore.client.ops.call import Call
from kvstore.errors import Overloaded

MAX_QUEUED_BYTES: Final = 64 << 20
_MIN_HEAP_ENTRIES: Final = 1024
_MIN_QUEUED_CALLS: Final = 64

_sequence_of = attrgetter("sequence")


class PendingCalls:
    """Admits calls, finds those that are due, and ends them. Owned by the core."""

    __slots__ = ("_deadlines", "_max_outstanding", "_open", "outstanding", "outstanding_bytes", "serial")

    def __init__(self, max_outstanding: int) -> None:
        self.outstanding = 0  # calls of the program that are not finished, <= _max_outstanding
        self.outstanding_bytes = 0  # <= MAX_QUEUED_BYTES
        self._max_outstanding = max_outstanding
        self._open: dict[int, Call] = {}  # by serial
        # A heap of deadlines and serials. A finished call leaves its entry until its time has come, or until
        # such entries are the greater part.
        self._deadlines: list[tuple[float, int]] = []
        self.serial = 0

    def admit(self, call: Call) -> None:
        """Takes a new call. Raises Overloaded, and changes nothing, if there are too many."""
        if not call.is_internal and call.kind != WAIT:
            size_bytes = self.outstanding_bytes + call.size_bytes
            if self.outstanding >= self._max_outstanding or size_bytes > MAX_QUEUED_BYTES:
                raise Overloaded("too many requests of this client are waiting for their answers")
            self.outstanding += 1
            self.outstanding_bytes = size_bytes
        call.serial = self.serial = serial = self.serial + 1
        self._open[serial] = call
        deadlines = self._deadlines
        heappush(deadlines, (call.deadline, serial))
        if len(deadlines) > _MIN_HEAP_ENTRIES and len(deadlines) > 5 * len(self._open):
            self._deadlines = [entry for entry in deadlines if entry[1] in self._open]
            heapify(self._deadlines)

    def queue(self, call: Call, queue: deque[Call] | list[Call]) -> None:
        """Appends a call to a queue.

        While no node is in reach, nothing is taken from the queues. So finished calls are removed here, once
        they are the greater part.
        """
        if len(queue) > _MIN_QUEUED_CALLS and len(queue) > 5 * len(self._open):
            waiting = [each for each in queue if not each.done]
            queue.clear()
            queue.extend(waiting)
        queue.append(call)

    def __contains__(self, call: Call) -> bool:
        return self._open.get(call.serial) is call

    def get(self, serial: int) -> Call | None:
        """Returns the call with this serial, unless it has ended."""
        call = self._open.get(serial)
        return None if call is None or call.done else call

    def all(self) -> list[Call]:
        """Returns the calls whose callbacks have not returned yet, the oldest first."""
        return list(self._open.values())

    def next_deadline(self) -> float | None:
        deadlines = self._deadlines
        while deadlines and deadlines[0][1] not in self._open:
            heappop(deadlines)
        return deadlines[0][0] if deadlines else None

    def due(self, now: float) -> list[Call]:
        """Returns the calls whose deadline has passed. The caller must finish them."""
        calls = []
        while (deadline := self.next_deadline()) is not None and deadline <= now:
            calls.append(self._open[heappop(self._deadlines)[1]])
        return calls

    def finish(self, call: Call, value: Any, error: Exception | None) -> None:
        """Ends a call, and calls its callback."""
        assert not call.done, f"finished twice: kind {call.kind}, sequence {call.sequence}"
        call.value = value
        call.error = error
        call.done = True
        serial = call.serial
        if not call.is_internal and call.kind != WAIT:
            self.outstanding -= 1
            self.outstanding_bytes -= call.size_bytes
        if error is not None and not (call.is_paced and isinstance(error, Overloaded)):
            call.release()
        call.callback(call)
        # This comes last, so that an interrupt leaves no caller waiting for a call that nobody knows.
        self._open.pop(serial, None)  # the call that opens a session was never admitted


def restore_order(writes: deque[Call]) -> None:
    """Sorts the writes that were sent before, at the front of their queue, by their sequences."""
    sent = sorted(takewhile(_sequence_of, writes), key=_sequence_of, reverse=True)
    for _ in sent:
        writes.popleft()
    writes.extendleft(sent)
