"""Queries that take several steps: which of them runs next, and which are refused.

Knows tickets and answers; the time is passed in. The answers of a ticket leave in their order. Each query
gets its first step soon, because it may need no other. Only a few of the queries that need more steps run at
a time, the oldest first, until they are finished. This bounds the memory for unfinished answers. Under too
much load, some queries are still answered in time, whereas running all of them would make all of them late.
The number of waiting queries, the memory for their tickets and the time that they may take are bounded.

Each ticket has an owner. The owners take turns by the time that their steps took, and each bound has a
reserve that one owner cannot use up.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from actors.reserve import has_room
from raft.state_machine import LongAnswer

TURN_SECONDS: Final = 0.005  # after this time, no further step begins in a turn
TURN_BYTES: Final = 512 << 10  # nor after this many bytes of answers, which the same turn has to send
OWNER_SECONDS: Final = 0.001  # what an owner may take when its turn comes; one step may exceed it
MIN_STEP_SECONDS: Final = 0.000_1  # what a step counts for, however quick it was
PIECE_READS: Final = 256  # of a ticket that was put off, these are begun in one step
MAX_TICKETS: Final = 1024
MAX_AT_WORK: Final = 4  # the most unfinished answers in memory; as many again for owners that have none
MAX_KEPT_BYTES: Final = 64 << 20  # for answers that wait for an unfinished one before them; or for one ticket
LONGEST_WAIT_SECONDS: Final = 1.0  # until a ticket's next query begins; its client may be gone after two
LONGEST_WORK_SECONDS: Final = 10.0  # for one query

_ANSWERS: Final = {bytes}

_Next = bytes | LongAnswer | list[bytes]
"""An answer, an unfinished one, or queries that were not begun."""

ResultPart = tuple[int, int, int, bytes]
"""(ticket, offset, count, results), as Applied has them."""


class _Open:
    """A ticket with `answers` left from `offset` on, the first of which is unfinished."""

    __slots__ = ("answers", "begun_seconds", "kept_bytes", "offset", "since_seconds", "ticket")

    def __init__(self, ticket: int, offset: int, answers: deque[_Next], kept_bytes: int, now: float) -> None:
        self.ticket = ticket
        self.offset = offset
        self.answers = answers
        self.kept_bytes = kept_bytes
        self.since_seconds = now
        self.begun_seconds = 0.0  # when the present query began to run


class _Line:
    """The unfinished tickets of one owner, each in one of three places."""

    __slots__ = ("at_work", "debt_seconds", "fresh", "is_freshs_turn", "kept_bytes", "steps", "waiting")

    def __init__(self) -> None:
        self.fresh: deque[_Open] = deque()  # wait for the first step of their next query
        self.waiting: deque[_Open] = deque()  # had the first step, and wait for a place in at_work
        self.at_work: list[_Open] = []  # running, at most MAX_AT_WORK, the oldest first
        self.kept_bytes = 0  # sum over all of them
        self.steps = 0  # steps of running queries; every second step goes to the oldest
        self.is_freshs_turn = True
        self.debt_seconds = 0.0  # what its steps took beyond its turns

    def __len__(self) -> int:
        return len(self.fresh) + len(self.waiting) + len(self.at_work)


class LongQueries:
    """The unfinished tickets. Owned by one applier."""

    def __init__(self, begin: Callable[[list[bytes]], Sequence[bytes | LongAnswer]]) -> None:
        """`begin` begins queries that were put off."""
        self._begin_queries = begin
        self._lines: OrderedDict[int, _Line] = OrderedDict()  # by owner, none empty; it is the first's turn
        self._count = self._at_work = self._kept_bytes = 0  # sums over the lines
        self._refused: list[int] = []  # tickets whose query ended without an answer in this turn

    def __len__(self) -> int:
        return self._count

    def clear(self) -> None:
        """Drop all tickets."""
        self._lines.clear()
        self._count = self._at_work = self._kept_bytes = 0

    def take(
        self, ticket: int, answers: Sequence[bytes | LongAnswer], now: float, owner: int = 0
    ) -> tuple[list[ResultPart], bool]:
        """Take a ticket. Returns the answers that can leave now, and whether there is room for the rest."""
        if set(map(type, answers)) == _ANSWERS:
            return [(ticket, 0, len(answers), b"".join(answers))], True  # type: ignore[arg-type]
        waiting: deque[_Next] = deque(answers)
        ready = _ready(waiting)
        parts = [(ticket, 0, len(ready), b"".join(ready))] if ready else []
        return parts, self._add(owner, _Open(ticket, len(ready), waiting, _bytes_of(waiting), now))

    def put_off(self, ticket: int, bodies: list[bytes], now: float, owner: int) -> bool:
        """Take a ticket whose queries are to be begun in pieces. Returns False if there is no room."""
        pieces = (bodies[at : at + PIECE_READS] for at in range(0, len(bodies), PIECE_READS))
        return self._add(owner, _Open(ticket, 0, deque(pieces), 0, now))

    def _add(self, owner: int, entry: _Open) -> bool:
        line, more = self._lines.get(owner) or _Line(), entry.kept_bytes
        if self._count and not (
            has_room(len(line) + 1, self._count + 1, MAX_TICKETS)
            and has_room(line.kept_bytes + more, self._kept_bytes + more, MAX_KEPT_BYTES)
        ):
            return False
        self._lines[owner] = line
        line.fresh.append(entry)
        self._count += 1
        self._keep(line, more)
        return True

    def _keep(self, line: _Line, size_bytes: int) -> None:
        line.kept_bytes += size_bytes
        self._kept_bytes += size_bytes

    def work(self, now: Callable[[], float]) -> tuple[list[ResultPart], list[int]]:
        """Run steps for one turn. Returns finished answers, and tickets whose other queries are refused."""
        parts: list[ResultPart] = []
        at = began = now()
        self._drop_overdue(at)
        size_bytes = 0
        # The owner of the oldest running query gets as much time as all other running ones, so that it ends.
        running = [line for line in self._lines.values() if line.at_work]
        oldest = min(running, key=lambda line: line.at_work[0].begun_seconds, default=None)
        while self._lines and at - began < TURN_SECONDS and size_bytes < TURN_BYTES:
            owner, line = next(iter(self._lines.items()))
            self._begin(line, at)
            if line.debt_seconds > 0.0 or not (line.fresh or line.at_work):
                weight = max(1, len(running) - 1) if line is oldest else 1
                line.debt_seconds = max(line.debt_seconds, 0.0) - weight * OWNER_SECONDS
                self._lines.move_to_end(owner)
                continue
            is_fresh = line.fresh and (line.is_freshs_turn or not line.at_work)
            line.is_freshs_turn = not line.is_freshs_turn
            part = self._step_fresh(line, at) if is_fresh else self._step_at_work(line, at)
            if part is not None:
                parts.append(part)
                size_bytes += len(part[3])
            before, at = at, now()
            line.debt_seconds += max(at - before, MIN_STEP_SECONDS)
            if not line:
                del self._lines[owner]
        refused, self._refused = self._refused, []
        return parts, refused

    def _drop_overdue(self, at: float) -> None:
        """Drop tickets that have waited or run too long."""
        for owner, line in list(self._lines.items()):
            gone = [each for each in line.at_work if at - each.begun_seconds > LONGEST_WORK_SECONDS]
            for entry in gone:
                line.at_work.remove(entry)
                self._at_work -= 1
            for queue in (line.fresh, line.waiting):
                while queue and at - queue[0].since_seconds > LONGEST_WAIT_SECONDS:
                    gone.append(queue.popleft())
            for entry in gone:
                self._refuse(line, entry)
            self._count -= len(gone)
            if gone and not line:
                del self._lines[owner]

    def _refuse(self, line: _Line, entry: _Open) -> None:
        self._refused.append(entry.ticket)
        self._keep(line, -entry.kept_bytes)
        entry.answers.clear()

    def _begin(self, line: _Line, at: float) -> None:
        while line.waiting and self._at_work < (MAX_AT_WORK if line.at_work else 2 * MAX_AT_WORK):
            entry = line.waiting.popleft()
            entry.begun_seconds = at
            line.at_work.append(entry)
            self._at_work += 1

    def _step_fresh(self, line: _Line, at: float) -> ResultPart | None:
        entry = line.fresh.popleft()
        is_finished, part = self._step(line, entry)
        if is_finished:
            self._go_on(line, entry, at)
        else:
            line.waiting.append(entry)
        return part

    def _go_on(self, line: _Line, entry: _Open, at: float) -> None:
        """Queue a ticket for its next query, if it has one."""
        if entry.answers:
            entry.since_seconds = at
            line.fresh.append(entry)
        else:
            self._count -= 1

    def _step_at_work(self, line: _Line, at: float) -> ResultPart | None:
        """Run one step. The oldest query gets half of the steps, so that it ends; the others take turns."""
        line.steps += 1
        others = len(line.at_work) - 1
        place = 1 + line.steps // 2 % others if line.steps % 2 == 0 and others else 0
        entry = line.at_work[place]
        is_finished, part = self._step(line, entry)
        if is_finished:
            del line.at_work[place]
            self._at_work -= 1
            self._go_on(line, entry, at)
        return part

    def _step(self, line: _Line, entry: _Open) -> tuple[bool, ResultPart | None]:
        """Run one step of a query. Returns whether the query is finished, and the answers that can leave.

        If it ends without an answer, the later queries of its ticket are refused, too.
        """
        first = entry.answers[0]
        assert not isinstance(first, bytes), f"ticket {entry.ticket} waits for a finished answer"
        if isinstance(first, list):
            made = self._begin_queries(first)
        else:
            try:
                answer = next(first)
            except StopIteration:
                self._refuse(line, entry)
                return True, None
            if answer is None:
                return False, None
            made = [answer]
        entry.answers.popleft()
        entry.answers.extendleft(reversed(made))
        ready = _ready(entry.answers)
        results = b"".join(ready)
        more_bytes = _bytes_of(made) - len(results)
        entry.kept_bytes += more_bytes
        self._keep(line, more_bytes)
        entry.offset += len(ready)
        return True, (entry.ticket, entry.offset - len(ready), len(ready), results) if ready else None


def _bytes_of(answers: Iterable[_Next]) -> int:
    return sum(len(answer) for answer in answers if isinstance(answer, bytes))


def _ready(waiting: deque[_Next]) -> list[bytes]:
    """Takes the finished answers from the front."""
    ready: list[bytes] = []
    while waiting and isinstance(answer := waiting[0], bytes):
        ready.append(answer)
        waiting.popleft()
    return ready
