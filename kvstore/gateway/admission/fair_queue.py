"""Fair queueing: lets the tenants take turns at proposing writes, by the work that they cause.

Knows tenants, frames and their sizes; the time is passed in. Without this, one import would delay every other
client by all that it has sent. What is proposed is applied in that order, so a write can overtake only here.
A tenant with little under way never waits. All other writes are *bulk*, and only a congestion window of bulk
is under way at a time. The rest waits in one queue for each tenant, and the queues are served by deficit
round robin. So the writes of one tenant keep their order.

*Work* is counted in bytes. A request adds a fixed amount, and more if the tenant's last ones took long.
"""

from collections import deque
from typing import Final

from kvstore.gateway.admission.congestion_window import FAR_PARTS, CongestionWindow
from kvstore.gateway.clients.callers import Tenant
from kvstore.gateway.pending_requests import Batch, PendingFrame, PendingFrames

REQUEST_WORK: Final = 1024
WORK_PER_SECOND: Final = 100_000_000  # of the applier's time: a plain put takes about ten microseconds
LIGHT_WORK: Final = 8 << 10  # a tenant may always have this much under way
# A tenant is quiet if another one has lately offered HEAVY_WORK, and QUIET_FACTOR times as much.
HEAVY_WORK: Final = 256 << 10
QUIET_FACTOR: Final = 8
NARROW_FOR_SECONDS: Final = 3.0  # after the last write of a quiet tenant
MAX_RENEWALS: Final = 10_000  # of one tenant in a period; further ones take turns like other writes


class FairQueue:
    """Owned by one gateway, whose pending frames include the queued ones, and so bound them."""

    def __init__(self, pending: PendingFrames) -> None:
        self._pending = pending
        self._window = CongestionWindow()
        self._bulk = 0  # the work of all bulk that is under way
        self.waiting: deque[Tenant] = deque()  # exactly the tenants with a queue; it is the first one's turn
        self._heavy = Tenant()  # offered bulk last
        self._narrow_until = 0.0
        self._paused_until = 0.0  # nothing is released before
        self._period = 0
        self._timed: PendingFrame | None = None  # the last frame of the batch whose time is taken
        self._timed_at = 0.0
        self._timed_work = 0

    def next_period(self) -> None:
        self._period += 1

    def begin_leading(self) -> None:
        """The other nodes may be at another distance than when this node last led."""
        self._window = CongestionWindow()

    def _age(self, tenant: Tenant) -> None:
        periods, tenant.period = self._period - tenant.period, self._period
        tenant.recent >>= periods
        tenant.request_work >>= periods
        tenant.renewals = 0

    def passes_renewal(self, tenant: Tenant, units: int = 1) -> bool:
        """Tells whether a renewal of this tenant may overtake all that waits, and counts it."""
        if tenant.period != self._period:
            self._age(tenant)
        tenant.renewals += units
        return tenant.renewals <= MAX_RENEWALS

    def offer(self, frame: PendingFrame, now: float) -> bool:
        """Returns whether these writes may be proposed at once. If not, queue() has to follow."""
        tenant = frame.caller.tenant
        if tenant.period != self._period:
            self._age(tenant)
        work = frame.size_bytes + frame.count * (REQUEST_WORK + tenant.request_work)
        tenant.recent += work
        is_light = tenant.in_flight + work <= LIGHT_WORK and tenant.queue is None
        heavy = self._heavy
        if heavy.in_flight > LIGHT_WORK and heavy.recent > max(HEAVY_WORK, QUIET_FACTOR * tenant.recent):
            self._narrow_until = now + NARROW_FOR_SECONDS
        elif not is_light:
            self._heavy = tenant
        if not is_light:
            if self.waiting or self._bulk + work > self._size(now):
                return False
            self._bulk += work
            frame.is_bulk = True
        frame.work = work
        tenant.in_flight += work
        return True

    def _size(self, now: float) -> int:
        return self._window.narrow if now < self._narrow_until else self._window.wide

    def queue(self, ticket: int, frame: PendingFrame, bodies: list[bytes]) -> None:
        tenant = frame.caller.tenant
        frame.waits, frame.is_write = True, False
        if tenant.queue is None:
            tenant.queue = deque()
            self.waiting.append(tenant)
        tenant.queue.append((ticket, bodies))

    def due_at(self, now: float) -> float | None:
        """Returns when release() has to be called, even if no results come."""
        return self._paused_until if self.waiting and self._paused_until > now else None

    def release(self, writes: Batch, now: float) -> None:
        """Adds the writes whose turn has come. Waits until there is much room: large batches cost less."""
        size, waiting, pause_seconds = self._size(now), self.waiting, self._window.pause_seconds
        if now < self._paused_until or size - self._bulk < size // (2 * FAR_PARTS if pause_seconds else 2):
            return
        if pause_seconds:
            size, self._paused_until = min(size, self._bulk + size // FAR_PARTS), now + pause_seconds
        while waiting and self._bulk < size:
            tenant = waiting[0]
            if tenant.credit <= 0:
                tenant.credit += max(LIGHT_WORK, size // len(waiting))
            while tenant.queue and tenant.credit > 0 and self._bulk < size:
                self._release_some(tenant, tenant.queue, min(tenant.credit, size - self._bulk), writes)
            if not tenant.queue:
                tenant.queue, tenant.credit = None, min(tenant.credit, 0)
                waiting.popleft()
            elif tenant.credit <= 0:
                waiting.rotate(-1)

    def _release_some(
        self, tenant: Tenant, queue: deque[tuple[int, list[bytes]]], room: int, writes: Batch
    ) -> None:
        """Releases one request of the first frame, or as many as there is room for."""
        ticket, bodies = queue[0]
        frame = self._pending.get(ticket)
        if frame is None:  # it was refused meanwhile
            queue.popleft()
            return
        each = REQUEST_WORK + tenant.request_work
        count = max(1, room * frame.count // (frame.size_bytes + frame.count * each))
        if count < frame.count:
            queue[0], bodies = (ticket, bodies[count:]), bodies[:count]
            ticket, frame = self._pending.split(frame, bodies)
        else:
            queue.popleft()
        frame.waits, frame.is_write, frame.is_bulk = False, True, True
        frame.work = work = frame.size_bytes + frame.count * each
        tenant.in_flight += work
        tenant.credit -= work
        self._bulk += work
        writes.add(ticket, bodies)

    def forget_refused(self) -> None:
        """Frees the bodies of queued frames that were refused."""
        for tenant in self.waiting:
            tenant.queue = deque(each for each in tenant.queue or () if self._pending.get(each[0]))

    def note_proposed(self, last_ticket: int, now: float) -> None:
        if self._timed is None:
            self._timed, self._timed_at, self._timed_work = self._pending.get(last_ticket), now, self._bulk

    def note_spent(self, tenant: Tenant, seconds: float) -> None:
        """One request of this tenant took the applier this long."""
        tenant.request_work = (tenant.request_work + int(seconds * WORK_PER_SECOND)) // 2

    def finish(self, frame: PendingFrame, now: float) -> None:
        """A frame of writes is answered or refused."""
        frame.caller.tenant.in_flight -= frame.work
        if frame.is_bulk:
            self._bulk -= frame.work
        if frame is self._timed:
            self._timed = None
            if not frame.remaining:
                self._window.note(self._timed_work, now - self._timed_at)
