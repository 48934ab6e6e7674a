"""Fair shares: how many calls each caller of a proxy has at the cluster, so that none holds up the others.

A caller is a user, or a connection if nobody has to log in. While it is alone, it may use half of what the
proxy's client can have in flight. Beside another caller, it gets a small window, plus as many calls as were
answered in the last moment. So the window hinders only a caller whose calls would wait at the node anyway.

A caller that a node refuses as overloaded backs off by itself, and the others go on.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from kvstore.base.codes import WRITE
from kvstore.client import AssentError, AsyncClient, Overloaded
from kvstore.client.aio.acting_for_user import user_tag_of
from kvstore.client.ops.call import Call
from kvstore.etcd.callers import BYTE_COUNT, READ_COUNT, WRITE_COUNT, Callers
from kvstore.etcd.method import Caller

# Windows are counted in units: one for each call, and one for this many bytes of its request or answer.
UNIT_BYTES: Final = 16 << 10
LARGE_BYTES: Final = 64 << 10
WINDOW_ALONE: Final = 2048
WINDOW_SHARED: Final = 64
MOMENT_SECONDS: Final = 0.05
SHARED_SECONDS: Final = 1.0  # after the last call of another caller
MAX_WAITING_BYTES: Final = 64 << 20  # of one caller
CALL_BYTES: Final = 1024  # what a waiting call takes beside its body
FIRST_PAUSE_SECONDS: Final = 0.01
MAX_PAUSE_SECONDS: Final = 0.2
KEPT_CALLERS: Final = 1024  # then the idle ones are forgotten

Callback = Callable[[Call], None]


class Shares:
    """Owned by the proxy."""

    def __init__(self, client: AsyncClient, has_memory: Callable[[int], bool]) -> None:
        """`has_memory` tells whether a large answer of a read may be kept. If not, it is read again later."""
        self.has_memory = has_memory
        self.send = client.lowlevel.submit
        self.timeout_seconds = client.lowlevel.timeout_seconds
        self.callers = Callers(client)
        self.last: Share | None = None  # that has made a call
        self.shared_until = 0.0
        self._shares: dict[int | str, Share] = {}
        self._most_shares = KEPT_CALLERS
        self._bulk = asyncio.Lock()

    def of(self, caller: Caller) -> Share:
        assert caller.user is not None, "the caller is not known yet"
        who = caller.user or caller.address
        share = self._shares.get(who)
        if share is None:
            if len(self._shares) >= self._most_shares:
                self._shares = {other: each for other, each in self._shares.items() if not each.is_idle}
                self._most_shares = KEPT_CALLERS + 2 * len(self._shares)
            share = self._shares[who] = Share(self, user_tag_of(caller.user) if caller.user else b"")
        share.tally = self.callers.tallies[caller.user_name, caller.address]
        return share

    async def give_way(self) -> None:
        """To be awaited before some milliseconds of work. Only one such piece runs between two looks at the
        sockets, so a small call waits for one piece, and not for one of each long answer."""
        async with self._bulk:
            await asyncio.sleep(0)


class Share:
    """The calls of one caller: those at the cluster, and those that wait for their turn."""

    def __init__(self, all_shares: Shares, tag: bytes) -> None:
        self.page_bytes = 0  # of the last page of a range, which is the estimate for the next one
        self.tally = [0, 0, 0]  # of the connection that called last: see Callers
        self.fetching = asyncio.Lock()  # held while the changes of a kept list are read
        self._all_shares = all_shares
        self._tag = tag
        self._units = 0  # of the calls at the cluster
        self._waiting: deque[Call] = deque()
        self._waiting_bytes = 0
        self._answered = 0  # calls since the present moment began
        self._answered_before = 0  # and in the moment before
        self._moment_ends_at = 0.0
        self._pause_seconds = FIRST_PAUSE_SECONDS
        self._is_paused = False

    @property
    def is_idle(self) -> bool:
        return not (self._units or self._waiting)

    def ask(self, call: Call, timeout_seconds: float | None, answer_bytes: int = 0) -> asyncio.Future[Any]:
        """Like submit(), but returns a future of the result."""
        future = call.token = asyncio.get_running_loop().create_future()
        try:
            self.submit(call, resolve, timeout_seconds, answer_bytes)
        except AssentError as error:
            future.set_exception(error)
        return future

    def submit(
        self, call: Call, callback: Callback, timeout_seconds: float | None, answer_bytes: int = 0
    ) -> None:
        """Sends a call when it has its turn, and calls back at its end. If this raises, it does not."""
        all_shares, now = self._all_shares, monotonic()
        if all_shares.last is not self:
            all_shares.shared_until = now + SHARED_SECONDS if all_shares.last is not None else 0.0
            all_shares.last = self
        seconds = all_shares.timeout_seconds if timeout_seconds is None else timeout_seconds
        units = 1 + (call.size_bytes + answer_bytes) // UNIT_BYTES
        self.tally[WRITE_COUNT if call.kind == WRITE else READ_COUNT] += 1
        self.tally[BYTE_COUNT] += call.size_bytes
        call.token = callback, call.token, units
        call.callback, call.tag, call.is_paced = self._on_end, self._tag, True
        if not self._waiting and (self._units + units <= WINDOW_SHARED or self._has_room(units, now)):
            all_shares.send(call, seconds)
            self._units += units
        elif self._waiting_bytes + call.size_bytes > MAX_WAITING_BYTES:
            raise Overloaded("too many requests of this caller are queued")
        else:
            call.deadline = now + seconds
            self._waiting.append(call)
            self._waiting_bytes += call.size_bytes + CALL_BYTES

    def _has_room(self, units: int, now: float) -> bool:
        if not self._units or now >= self._all_shares.shared_until:
            return self._units < WINDOW_ALONE
        if now >= self._moment_ends_at:
            is_next = now < self._moment_ends_at + MOMENT_SECONDS
            self._answered_before, self._answered = self._answered if is_next else 0, 0
            self._moment_ends_at = now + MOMENT_SECONDS
        return self._units + units <= min(WINDOW_SHARED + self._answered_before, WINDOW_ALONE)

    def _on_end(self, call: Call) -> None:
        callback, token, units = call.token
        self._units -= units
        is_large = type(call.value) is bytes and len(call.value) >= LARGE_BYTES and call.kind != WRITE
        if is_large and not self._all_shares.has_memory(len(call.value)):
            call.value, call.error = None, Overloaded("the memory has no room for the answer")
        if call.error is None:
            self._answered += 1
            self._pause_seconds = FIRST_PAUSE_SECONDS
        elif isinstance(call.error, Overloaded) and call.deadline > monotonic():
            self._put_off(call)
            return
        call.token = token
        callback(call)
        if self._waiting and not self._is_paused:
            self._pause(0.0)  # the client is in the middle of reading answers

    def _put_off(self, call: Call) -> None:
        """Lets a refused call wait again. It keeps its error, which ends it if its deadline comes first."""
        self._waiting.appendleft(call)
        self._waiting_bytes += call.size_bytes + CALL_BYTES
        # This way, only a few calls are tried again at once.
        self._all_shares.shared_until = monotonic() + SHARED_SECONDS
        if not self._is_paused:
            self._pause(self._pause_seconds)
            self._pause_seconds = min(1.5 * self._pause_seconds, MAX_PAUSE_SECONDS)

    def _pause(self, seconds: float) -> None:
        self._is_paused = True
        asyncio.get_running_loop().call_later(seconds, self._send_waiting)

    def _send_waiting(self) -> None:
        """Ends the pause. If calls go on waiting, others are at the cluster, whose ends lead here again."""
        self._is_paused, now = False, monotonic()
        while self._waiting and self._has_room(self._waiting[0].token[2], now):
            call = self._waiting.popleft()
            self._waiting_bytes -= call.size_bytes + CALL_BYTES
            callback, token, units = call.token
            try:
                if call.deadline <= now:
                    raise call.error or Overloaded("the deadline passed while the request was queued")
                call.renew()
                self._all_shares.send(call, call.deadline - now)
                self._units += units
            except AssentError as error:
                call.token, call.error = token, error
                callback(call)


def resolve(call: Call) -> None:
    """The callback of a call whose token is a future."""
    future: asyncio.Future[Any] = call.token
    # A raised error holds the frames that hold the call.
    error, call.error, call.token = (
        call.error,
        None,
        None,
    )
    if future.done():
        return
    if error is None:
        future.set_result(call.value)
    else:
        future.set_exception(error)
