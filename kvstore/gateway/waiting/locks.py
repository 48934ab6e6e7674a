"""The long poll of a lock's contender: it ends when its turn has come, its key is gone, or its time is up.

Every answer is the result of an ordinary read, TURN or PLACE, which checks the user's rights. A request joins
its line before the first read, so no change falls between the two. The reads are local: a state that has the
contender's key is no older than its claim, and a turn lasts as long as the key. Only if this node lacks the
claim is the read repeated as a linearizable one.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import msgpack

from kvstore import protocol
from kvstore.base.codes import LIMIT_TEXT, PLACE, TURN
from kvstore.gateway.dependencies import Applier
from kvstore.gateway.json.operations import TIMEOUT_SECONDS
from kvstore.gateway.pending_requests import InternalRead, PendingFrame
from kvstore.gateway.refusals import Cause
from kvstore.gateway.replies.sender import Replies
from kvstore.gateway.waiting.long_polling import LongPoll, LongPolls
from kvstore.protocol.command_decoding import decode_read
from kvstore.protocol.fields import KIND
from kvstore.protocol.locks import MAX_WAIT_MS, UNCLAIMED, WAITING, key_of, line_of
from kvstore.protocol.users import user_tag_and_body

MAX_LOCK_WAITERS: Final = 20_000
_WAITS: Final = WAITING, UNCLAIMED
MAX_READS: Final = 256  # under way; the applier would refuse a larger crowd that needs the store read


@dataclass(slots=True, eq=False)
class _LockWaiter(LongPoll, InternalRead):
    lock_waiters: LockWaiters
    body: bytes
    name: bytes
    token: int
    kind: int  # of its present or next read
    sources: tuple[bytes, ...] = ()

    def on_result(self, result: bytes) -> None:
        self.lock_waiters._on_result(self, result)

    def on_refusal(self, cause: Cause) -> None:
        if self in self.lock_waiters._waiters:
            self.lock_waiters._refuse(self, cause)


@dataclass(slots=True)
class _SingleRead(InternalRead):
    """The only read of a request that has no room to wait, but may be the first of its line."""

    replies: Replies
    frame: PendingFrame
    no_room: Cause
    wants_to_wait: bool

    def on_result(self, result: bytes) -> None:
        if self.wants_to_wait and result[1] == protocol.OK and msgpack.unpackb(result)[2] in _WAITS:
            self.replies.refuse_overloaded(self.frame, self.no_room)
        else:
            self.replies.answer(self.frame, 0, 1, result)

    def on_refusal(self, cause: Cause) -> None:
        self.replies.refuse(self.frame, cause)


class LockWaiters(LongPolls[_LockWaiter]):
    """Serves frames of kind WAIT, and the waits of `lock` and `take` in JSON."""

    most_waiters, most_reading = MAX_LOCK_WAITERS, MAX_READS
    too_many = Cause(protocol.OVERLOADED, f"{LIMIT_TEXT}too many contenders wait at this node")

    def __init__(
        self,
        applier: Applier,
        replies: Replies,
        read: Callable[[PendingFrame, list[bytes], float], None],
        reschedule: Callable[[], None],
        now: Callable[[], float],
    ) -> None:
        super().__init__(applier, replies, read, reschedule)
        self._now = now
        self._lines = applier.lines

    def take_all(self, frame: PendingFrame, bodies: list[bytes], now: float) -> None:
        """Takes a frame of kind WAIT. Its requests are answered one by one, in any order."""
        frame.request = None  # or the last waiter would keep the bodies of all
        for place, body in enumerate(bodies):
            self.take(frame if len(bodies) == 1 else frame.part(place, [body]), body, now)

    def take(self, frame: PendingFrame, body: bytes, now: float, kind: int = protocol.STALE_READ) -> None:
        """Takes a frame with one request. `kind` is that of the first read."""
        read = decode_read(user_tag_and_body(body)[1])
        if isinstance(read, bytes):  # the error of a malformed body
            self._replies.answer(frame, 0, 1, read)
            return
        if read[KIND] not in (TURN, PLACE):
            self._replies.answer_at_once(
                frame, protocol.BAD_REQUEST, "a frame of kind WAIT takes only TURN and PLACE"
            )
            return
        operation, name, folder, lease, token, wait_ms = read
        sources: tuple[bytes, ...] = ()
        if operation == PLACE:  # its second argument is a size
            sources = () if folder else (name + b"/jobs", name + b"/jobs-later")
            name, folder = line_of(name, folder), 0
        key = key_of(name, folder, lease)
        waiter = _LockWaiter(frame, key, self, body, name, token, kind, sources)
        if (cause := self._admit(waiter, min(wait_ms, MAX_WAIT_MS) / 1000, now)) is not None:
            self._begin_read(
                frame, body, protocol.READ, _SingleRead(self._replies, frame, cause, wait_ms > 0), now
            )
            return
        self._lines.add(waiter)
        if self._lined_up or len(self._reading) >= self.most_reading:
            self._wake(waiter)
        else:
            self._take_turn(waiter, now)
        self.plan()

    def tick(self, cause: Cause | None, *, is_leader: bool = False) -> None:
        self._lines.sweep()
        super().tick(cause, is_leader=is_leader)

    def _on_result(self, waiter: _LockWaiter, result: bytes) -> None:
        if waiter not in self._waiters:
            return
        if result[1] == protocol.OK:  # the code follows the array's head
            _, revision, state, *detail = msgpack.unpackb(result)
            now = self._now()
            if revision < waiter.token and waiter.kind != protocol.READ:  # this node lacks the claim yet
                waiter.kind = protocol.READ
                self._read_again(waiter, now)
                return
            if state in _WAITS and now < waiter.until:
                if any(detail):
                    self._shorten(waiter, now + detail[0] / 1000)  # a delayed job is due then
                waiter.kind = protocol.STALE_READ
                self._rest(waiter)
                return
        self._end(waiter)
        self._replies.answer(waiter.frame, 0, 1, result)

    def _woken(self) -> dict[_LockWaiter, None]:
        return self._lines.woken

    def _wake_all(self) -> None:
        self._lines.wake_all()

    def _read_again(self, waiter: _LockWaiter, now: float) -> None:
        self._begin_read(waiter.frame, waiter.body, waiter.kind, waiter, now)

    def _begin_read(
        self, asked: PendingFrame, body: bytes, kind: int, read: InternalRead, now: float
    ) -> None:
        end = now + TIMEOUT_SECONDS
        frame = PendingFrame(asked.connection, 0, 1, 1, len(body), end, False, kind, now, asked.caller, read)
        self._read(frame, [body], now)

    def _expire(self, waiter: _LockWaiter) -> None:
        self._wake(waiter)

    def _forget(self, waiter: _LockWaiter) -> None:
        self._lines.remove(waiter)
