"""Queries that take several steps: which of them runs next, and which are refused.

Knows tickets and answers; the time is passed in. The answers of a ticket leave in their order. Each query
gets its first step soon, because it may need no other. Only a few of the queries that need more steps run at
a time, the oldest first, until they are finished. This bounds the memory for unfinished answers. Under too
much load, some queries are still answered in time, whereas running all of them would make all of them late.
The number of waiting queries, the memory for their tickets and the time that they may take are bounded.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from raft.state_machine import LongAnswer

TURN_SECONDS: Final = 0.005  # after this time, no further step begins in a turn
MAX_TICKETS: Final = 1024
MAX_AT_WORK: Final = 4  # the most unfinished answers in memory
MAX_KEPT_BYTES: Final = 64 << 20  # for answers that wait for an unfinished one before them; or for one ticket
LONGEST_WAIT_SECONDS: Final = 1.0  # until a ticket's next query begins; its client may be gone after two
LONGEST_WORK_SECONDS: Final = 10.0  # for one query

_ANSWERS: Final = {bytes}

ResultPart = tuple[int, int, int, bytes]
"""(ticket, offset, count, results), as Applied has them."""


class _Open:
    """A ticket with `answers` left from `offset` on, the first of which is unfinished."""

    __slots__ = ("answers", "begun_seconds", "kept_bytes", "offset", "since_seconds", "ticket")

    def __init__(
        self, ticket: int, offset: int, answers: deque[bytes | LongAnswer], kept_bytes: int, now: float
    ) -> None:
        self.ticket = ticket
        self.offset = offset
        self.answers = answers
        self.kept_bytes = kept_bytes
        self.since_seconds = now
        self.begun_seconds = 0.0  # when the present query began to run


class LongQueries:
    """The unfinished tickets, each in one of three places. Owned by one applier."""

    def __init__(self) -> None:
        self._fresh: deque[_Open] = deque()  # wait for the first step of their next query
        self._waiting: deque[_Open] = deque()  # had the first step, and wait for a place in _at_work
        self._at_work: list[_Open] = []  # running, at most MAX_AT_WORK, the oldest first
        self._kept_bytes = 0  # sum over all of them
        self._refused: list[int] = []  # tickets whose query ended without an answer in this turn
        self._steps = 0  # steps of running queries; every second step goes to the oldest
        self._is_freshs_turn = True

    def __bool__(self) -> bool:
        return bool(self._fresh or self._waiting or self._at_work)

    def __len__(self) -> int:
        return len(self._fresh) + len(self._waiting) + len(self._at_work)

    def clear(self) -> None:
        """Drop all tickets."""
        self._fresh.clear()
        self._waiting.clear()
        self._at_work.clear()
        self._kept_bytes = 0

    def take(
        self, ticket: int, answers: Sequence[bytes | LongAnswer], now: float
    ) -> tuple[list[ResultPart], bool]:
        """Take a ticket. Returns the answers that can leave now, and whether there is room for the rest."""
        if set(map(type, answers)) == _ANSWERS:
            return [(ticket, 0, len(answers), b"".join(answers))], True  # type: ignore[arg-type]
        waiting = deque(answers)
        ready = _ready(waiting)
        parts = [(ticket, 0, len(ready), b"".join(ready))] if ready else []
        kept_bytes = sum(len(answer) for answer in waiting if isinstance(answer, bytes))
        if self and (len(self) >= MAX_TICKETS or self._kept_bytes + kept_bytes > MAX_KEPT_BYTES):
            return parts, False
        self._fresh.append(_Open(ticket, len(ready), waiting, kept_bytes, now))
        self._kept_bytes += kept_bytes
        return parts, True

    def work(self, now: Callable[[], float]) -> tuple[list[ResultPart], list[int]]:
        """Run steps for one turn. Returns finished answers, and tickets whose other queries are refused."""
        parts: list[ResultPart] = []
        at = began = now()
        overdue = self._overdue(at)
        while self and at - began < TURN_SECONDS:
            self._begin(at)
            if self._fresh and (self._is_freshs_turn or not self._at_work):
                self._step_fresh(parts, at)
            else:
                self._step_at_work(parts, at)
            self._is_freshs_turn = not self._is_freshs_turn
            at = now()
        refused, self._refused = self._refused, []
        return parts, overdue + refused

    def _overdue(self, at: float) -> list[int]:
        """Drop tickets that have waited or run too long, and return them."""
        gone = [each for each in self._at_work if at - each.begun_seconds > LONGEST_WORK_SECONDS]
        self._at_work = [each for each in self._at_work if each not in gone]
        for line in (self._fresh, self._waiting):
            while line and at - line[0].since_seconds > LONGEST_WAIT_SECONDS:
                gone.append(line.popleft())
        self._kept_bytes -= sum(each.kept_bytes for each in gone)
        return [each.ticket for each in gone]

    def _begin(self, at: float) -> None:
        while self._waiting and len(self._at_work) < MAX_AT_WORK:
            entry = self._waiting.popleft()
            entry.begun_seconds = at
            self._at_work.append(entry)

    def _step_fresh(self, parts: list[ResultPart], at: float) -> None:
        entry = self._fresh.popleft()
        if not self._step(entry, parts):
            self._waiting.append(entry)
        else:
            self._go_on(entry, at)

    def _go_on(self, entry: _Open, at: float) -> None:
        """Queue a ticket for its next query, if it has one."""
        if entry.answers:
            entry.since_seconds = at
            self._fresh.append(entry)

    def _step_at_work(self, parts: list[ResultPart], at: float) -> None:
        """Run one step. The oldest query gets half of the steps, so that it ends; the others take turns."""
        self._steps += 1
        others = len(self._at_work) - 1
        place = 1 + self._steps // 2 % others if self._steps % 2 == 0 and others else 0
        entry = self._at_work[place]
        if self._step(entry, parts):
            del self._at_work[place]
            self._go_on(entry, at)

    def _step(self, entry: _Open, parts: list[ResultPart]) -> bool:
        """Run one step of a query. True if the query is finished, with an answer or without.

        Without one, the later queries of its ticket are refused, too.
        """
        long = entry.answers[0]
        assert not isinstance(long, bytes), f"ticket {entry.ticket} waits for a finished answer"
        try:
            answer = next(long)
        except StopIteration:
            self._refused.append(entry.ticket)
            self._kept_bytes -= entry.kept_bytes
            entry.answers.clear()
            return True
        if answer is None:
            return False
        entry.answers.popleft()
        ready = [answer, *_ready(entry.answers)]
        parts.append((entry.ticket, entry.offset, len(ready), b"".join(ready)))
        entry.offset += len(ready)
        kept_bytes = sum(map(len, ready)) - len(answer)
        entry.kept_bytes -= kept_bytes
        self._kept_bytes -= kept_bytes
        return True


def _ready(waiting: deque[bytes | LongAnswer]) -> list[bytes]:
    """Takes the finished answers from the front."""
    ready: list[bytes] = []
    while waiting and isinstance(answer := waiting[0], bytes):
        ready.append(answer)
        waiting.popleft()
    return ready
