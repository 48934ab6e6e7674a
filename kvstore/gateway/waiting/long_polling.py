"""Long polling: keeps a request until it has something to tell, or its time is up.

A client that polled for a lock or a change would be late, or cause load. So its request waits here, and is
either reading or resting. The watch hub wakes a resting waiter, which then reads again, so each read checks
its user's rights anew. One change may wake thousands (a thundering herd). So only few read at a time, and
tenants are served round robin.

No wake-up is lost: one that comes during a read is noted, and leads to another read. A resting waiter is no
pending frame, so this class has limits of its own. What a waiter reads, and which result ends its wait, is
left to the subclasses.
"""

from abc import ABC, abstractmethod
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from math import ceil, inf
from typing import ClassVar, Final

from actors.reserve import has_room
from kvstore.gateway.clients.callers import Caller, Tenant
from kvstore.gateway.dependencies import Applier
from kvstore.gateway.pending_requests import PendingFrame
from kvstore.gateway.refusals import CAUSES, Cause, limit_cause
from kvstore.gateway.replies.sender import Replies
from kvstore.protocol.limits import Bound
from raft.actor_messages import Reason

KEY_BYTES: Final = 256  # of a key count as one more waiter
MAX_TIMEOUTS: Final = 256  # handled in one turn
STEP_SECONDS: Final = 0.25  # deadlines are rounded up to this, so that many waiters share one
FINE_SECONDS: Final = 1 / 64  # likewise, the times of delayed jobs


@dataclass(slots=True)
class WaitersWoken:
    """applier to gateway: the wait list or the lines have woken some requests."""


@dataclass(slots=True, eq=False)
class LongPoll:
    frame: PendingFrame  # as the client has sent it
    key: bytes
    tenant: Tenant = field(init=False)
    until: float = field(init=False, default=0.0)
    is_reading: bool = field(init=False, default=False)  # it is a pending frame, or its answer is rendered
    is_woken: bool = field(init=False, default=False)  # since its last read began

    @property
    def weight(self) -> int:
        return 1 + len(self.key) // KEY_BYTES


class LongPolls[Waiting: LongPoll](ABC):
    """Owned by the gateway, which calls `work` from `due_at` on."""

    most_waiters: ClassVar[int]  # with a reserve beyond it
    most_reading: ClassVar[int]
    too_many: ClassVar[Cause]

    def __init__(
        self,
        applier: Applier,
        replies: Replies,
        read: Callable[[PendingFrame, list[bytes], float], None],
        reschedule: Callable[[], None],
    ) -> None:
        """`reschedule` is called when `due_at` has become earlier."""
        self._applier = applier
        self._replies = replies
        self._read = read
        self._reschedule = reschedule
        # Ordered sets of waiters. No group is empty.
        self._waiters: dict[Waiting, None] = {}
        self._by_connection: dict[bytes, dict[Waiting, None]] = {}
        self._by_deadline: dict[float, dict[Waiting, None]] = {}
        self._weight_of: Counter[Tenant] = Counter()
        self._weight = 0  # the sum over all tenants
        self._lined_up: OrderedDict[Tenant, deque[Waiting]] = OrderedDict()  # it is the first tenant's turn
        self._reading: set[Waiting] = set()  # those that have taken a turn
        self._next_deadline = inf  # no waiter has an earlier one
        self.due_at = inf

    def __len__(self) -> int:
        return len(self._waiters)

    def callers(self) -> Iterator[Caller]:
        """Yields the caller of each waiter."""
        return (waiter.frame.caller for waiter in self._waiters)

    @abstractmethod
    def _woken(self) -> list[Waiting] | dict[Waiting, None]:
        """Returns the waiters that the watch hub has woken. The room empties this collection."""

    @abstractmethod
    def _wake_all(self) -> None: ...

    @abstractmethod
    def _read_again(self, waiter: Waiting, now: float) -> None:
        """Begins a read, which must lead to `_rest` or `_end`."""

    @abstractmethod
    def _expire(self, waiter: Waiting) -> None:
        """The time of a resting waiter is up."""

    @abstractmethod
    def _forget(self, waiter: Waiting) -> None:
        """Takes an ended waiter out of the watch hub."""

    def plan(self) -> None:
        has_work = self._woken() or (self._lined_up and len(self._reading) < self.most_reading)
        before, self.due_at = self.due_at, 0.0 if has_work else self._next_deadline
        if self.due_at < before:
            self._reschedule()

    def work(self, now: float) -> None:
        for waiter in self._woken():
            self._wake(waiter)
        self._woken().clear()
        if now >= self._next_deadline:
            self._time_out()
        for _ in range(self.most_reading - len(self._reading)):
            if not self._lined_up:
                break
            tenant, line = self._lined_up.popitem(last=False)
            waiter = line.popleft()
            if line:
                self._lined_up[tenant] = line
            if waiter in self._waiters:
                self._take_turn(waiter, now)
        self.plan()

    def check_rights(self) -> None:
        """Lets all requests read again, because users have changed."""
        if self._waiters:
            self._wake_all()
            self.plan()

    def tick(self, cause: Cause | None, *, is_leader: bool = False) -> None:
        """Forgets askers that have gone. Refuses all others if there is a cause, or the node is cut off."""
        # On a leader, the flag may predate the election.
        if cause is None and not is_leader and self._applier.wait_list.may_miss_changes:
            cause = CAUSES[Reason.NO_LEADER]
        for connection in [each for each in self._by_connection if not self._replies.is_open(each)]:
            for waiter in list(self._by_connection[connection]):
                self._end(waiter)
        if cause is not None:
            for waiter in [each for each in self._waiters if not each.is_reading]:
                self._refuse(waiter, cause)

    def _admit(self, waiter: Waiting, seconds: float, now: float) -> Cause | None:
        """Registers a waiter before its first read, or returns why there is no room for it."""
        frame, weight = waiter.frame, waiter.weight
        tenant = waiter.tenant = frame.caller.tenant
        held = self._weight_of[tenant]
        if 0 < (most := self._applier.watches_allowed(tenant.number)) <= held:
            return limit_cause(Bound("user_watches", tenant.title, held, most, tenant.title, held))
        if not has_room(held + weight, self._weight + weight, self.most_waiters):
            return self.too_many
        self._waiters[waiter] = None
        self._by_connection.setdefault(frame.caller.connection, {})[waiter] = None
        self._weight_of[tenant] = held + weight
        self._weight += weight
        if seconds:  # otherwise its first read is its answer
            until = waiter.until = ceil((now + seconds) / STEP_SECONDS) * STEP_SECONDS
            self._by_deadline.setdefault(until, {})[waiter] = None
            self._next_deadline = min(self._next_deadline, until)
        return None

    def _shorten(self, waiter: Waiting, until: float) -> None:
        if (until := ceil(until / FINE_SECONDS) * FINE_SECONDS) < waiter.until:
            _leave(self._by_deadline, waiter.until, waiter)
            waiter.until = until
            self._by_deadline.setdefault(until, {})[waiter] = None
            self._next_deadline = min(self._next_deadline, until)

    def _wake(self, waiter: Waiting) -> None:
        if not (waiter.is_woken or waiter.is_reading):
            self._line_up(waiter)
        waiter.is_woken = True

    def _line_up(self, waiter: Waiting) -> None:
        self._lined_up.setdefault(waiter.tenant, deque()).append(waiter)

    def _take_turn(self, waiter: Waiting, now: float) -> None:
        waiter.is_reading, waiter.is_woken = True, False
        self._reading.add(waiter)
        self._read_again(waiter, now)

    def _rest(self, waiter: Waiting) -> None:
        """Its read has found nothing to tell."""
        waiter.is_reading = False
        self._reading.discard(waiter)
        if waiter.is_woken:
            self._line_up(waiter)
        self.plan()

    def _time_out(self) -> None:
        """Handles some waiters whose time is up. One that reads or is woken gets the result of its read."""
        for waiter in list(islice(self._by_deadline.get(self._next_deadline, ()), MAX_TIMEOUTS)):
            _leave(self._by_deadline, waiter.until, waiter)
            if not (waiter.is_reading or waiter.is_woken):
                self._expire(waiter)
        self._next_deadline = min(self._by_deadline, default=inf)

    def _refuse(self, waiter: Waiting, cause: Cause) -> None:
        self._end(waiter)
        self._replies.refuse(waiter.frame, cause)

    def _end(self, waiter: Waiting) -> None:
        """The request is answered or refused, or its asker has gone."""
        del self._waiters[waiter]
        _leave(self._by_connection, waiter.frame.caller.connection, waiter)
        _leave(self._by_deadline, waiter.until, waiter)
        self._reading.discard(waiter)
        self._forget(waiter)
        weight = waiter.weight
        self._weight -= weight
        self._weight_of[waiter.tenant] -= weight
        if not self._weight_of[waiter.tenant]:
            del self._weight_of[waiter.tenant]
        self.plan()


def _leave[Name, Waiting: LongPoll](
    groups: dict[Name, dict[Waiting, None]], name: Name, waiter: Waiting
) -> None:
    if (group := groups.get(name)) is not None:
        group.pop(waiter, None)
        if not group:
            del groups[name]
