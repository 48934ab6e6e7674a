"""Decides whether admitted reads and writes proceed at once, wait, or are refused.

A request first passes its user's rate limits, if an operator has set any. A read then proceeds, and is
scheduled fairly in the applier. A write may be refused while space is low, and may wait in the fair queue.
Lease renewals skip all of this, up to a bound for each tenant. What proceeds in one turn leaves as one batch
of each kind, so that the writes share a sync (group commit).

Whatever waits here is also a pending frame, and so is bounded and has a deadline. A write that waits has not
been proposed, so its refusal is certain. Knows neither sockets nor actors; the time is passed in.
"""

from collections import defaultdict
from collections.abc import Callable
from itertools import groupby
from typing import Final

from kvstore.base.codes import READ, WRITE
from kvstore.gateway.admission.fair_queue import FairQueue
from kvstore.gateway.admission.lease_renewals import LeaseRenewals, is_renewal, units_of
from kvstore.gateway.admission.rate_limiter import RateLimiter
from kvstore.gateway.alarms.space_alarm import MAX_DECODE_SECONDS, SpaceAlarm, split_frame
from kvstore.gateway.clients.callers import Callers, Tenant
from kvstore.gateway.monitoring.usage_report import UsageReport
from kvstore.gateway.pending_requests import NOTICE_SECONDS, Batch, PendingFrame, PendingFrames
from kvstore.gateway.refusals import CAUSES, Cause, limit_cause
from raft.actor_messages import Reason

LONGEST_HOLD_SECONDS: Final = 30.0  # the longest that a write waits for its user's rate limit


class Scheduler:
    """Collects admitted requests into `batches`, which its gateway sends at the end of a turn."""

    def __init__(
        self,
        pending: PendingFrames,
        usage: UsageReport,
        space_alarm: SpaceAlarm,
        *,
        refuse: Callable[[PendingFrame, Cause], None],
        count: Callable[[str, int], None],
        now: Callable[[], float],
    ) -> None:
        self._pending = pending
        self._usage = usage
        self._space_alarm = space_alarm
        self._refuse = refuse
        self._count = count
        self._now = now
        self.batches: defaultdict[int, Batch] = defaultdict(Batch)  # by kind of request
        self.renewals = LeaseRenewals()
        self.fair_queue = FairQueue(pending)
        self._limited: list[Tenant] = []  # the users that have a rate limit
        self.holding: dict[RateLimiter, None] = {}  # an ordered set: the rate limiters that delay writes

    def follow_rates(self, callers: Callers, rates: list[tuple[int, int, int]], now: float) -> None:
        """Installs the users' rate limits. Writes that a changed limit was holding back proceed at once."""
        wanted = {callers.user(number): (requests, size) for number, requests, size in rates}
        for tenant in self._limited:
            if tenant.rate_limiter is not None and tenant.rate_limiter.rates != wanted.get(tenant):
                self._release(tenant.rate_limiter, float("inf"), now)
                tenant.rate_limiter = None
        for tenant, each in wanted.items():
            tenant.rate_limiter = tenant.rate_limiter or RateLimiter(*each)
        self._limited = list(wanted)

    def take(self, frame: PendingFrame, bodies: list[bytes], now: float) -> None:
        tenant = frame.caller.tenant
        if frame.kind != WRITE:
            if tenant.rate_limiter is None:
                self._take_read(frame, bodies, frame.kind)
            else:
                self._meter(tenant.rate_limiter, frame, bodies, now)
        elif is_renewal(bodies) and self.fair_queue.passes_renewal(tenant, units_of(bodies[0])):
            self.renewals.add(self._pending.add(frame), bodies)
        elif tenant.rate_limiter is None:
            self._take_write(frame, bodies, now)
        else:
            for part, part_bodies in self._without_renewals(frame, bodies):
                self._meter(tenant.rate_limiter, part, part_bodies, now)

    def _take_read(self, frame: PendingFrame, bodies: list[bytes], kind: int) -> None:
        reads = self.batches[kind]
        reads.add(self._pending.add(frame), bodies)
        reads.owners.append(frame.caller.tenant.number)

    def _without_renewals(
        self, frame: PendingFrame, bodies: list[bytes]
    ) -> list[tuple[PendingFrame, list[bytes]]]:
        """Separates lease renewals, which must not wait, from other writes. Returns the others as frames."""
        others, start = [], 0
        for is_urgent, run in groupby(bodies, lambda body: is_renewal([body])):
            some = list(run)
            part = frame if len(some) == len(bodies) else frame.part(start, some)
            start += len(some)
            if is_urgent and self.fair_queue.passes_renewal(frame.caller.tenant, sum(map(units_of, some))):
                self.renewals.add(self._pending.add(part), some)
            else:
                others.append((part, some))
        return others

    # -- the rate limits of a user ---------------------------------------------------------------------

    def _meter(self, rate_limiter: RateLimiter, frame: PendingFrame, bodies: list[bytes], now: float) -> None:
        """Applies a user's rate limit to a frame: each part proceeds, waits, or is refused.

        Writes wait for as long as their request's timeout allows, because a refusal would change their order.
        Writes from an etcd proxy are refused instead. They have no order, and they share a session, which a
        waiting write would block.
        """
        latest = now
        if frame.kind == WRITE and not frame.caller.is_acting:
            latest = max(now, min(frame.expires_at - 2 * NOTICE_SECONDS, now + LONGEST_HOLD_SECONDS))
        start, is_late = 0, False
        for due_at, count in rate_limiter.steps(bodies, now, latest):
            some = bodies[start : start + count]
            part = frame if count == len(bodies) else frame.part(start, some)
            start += count
            if frame.kind != WRITE:
                self._take_read(part, some, frame.kind)
            elif due_at <= now and not rate_limiter.held:
                self._take_write(part, some, now)
            else:
                part.waits, part.is_write, is_late = True, False, True
                rate_limiter.held.append((due_at, self._pending.add(part), some))
                self.holding[rate_limiter] = None
        if is_late or start < len(bodies):
            bound = rate_limiter.bound(frame.caller.tenant.title)
            self._usage.note_reached(bound, now)
            if start < len(bodies):
                self._refuse(frame.part(start, bodies[start:]), limit_cause(bound))

    def due_at(self, now: float) -> float | None:
        """Returns when the next waiting write or renewal is due."""
        held = (rate_limiter.held[0][0] for rate_limiter in self.holding)
        return min(filter(None, (self.renewals.due_at(), self.fair_queue.due_at(now), *held)), default=None)

    @property
    def is_idle(self) -> bool:
        return not (self.renewals.held.tickets or self.holding or self.fair_queue.waiting)

    def release_due(self, now: float) -> None:
        for rate_limiter in list(self.holding):
            self._release(rate_limiter, now, now)

    def _release(self, rate_limiter: RateLimiter, until: float, now: float) -> None:
        while rate_limiter.held and rate_limiter.held[0][0] <= until:
            _, ticket, bodies = rate_limiter.held.popleft()
            if (frame := self._pending.remove(ticket)) is not None:
                frame.waits, frame.is_write = False, True
                self._take_write(frame, bodies, now)
        if not rate_limiter.held:
            self.holding.pop(rate_limiter, None)

    # -- space and fairness ----------------------------------------------------------------------------

    def _take_write(self, frame: PendingFrame, bodies: list[bytes], now: float) -> None:
        if self.renewals.held.tickets:
            # The lease renewals that wait for a batch arrived before this write, so they go first.
            self.renewals.move_to(self.batches[WRITE], now)
        if self._space_alarm.is_on:
            self._take_write_at_low_space(frame, bodies, now)
        else:
            self._offer(frame, bodies, now)

    def _offer(self, frame: PendingFrame, bodies: list[bytes], now: float) -> None:
        if self.fair_queue.offer(frame, now):
            self.batches[WRITE].add(self._pending.add(frame), bodies)
            return
        for part, part_bodies in self._without_renewals(frame, bodies):
            self.fair_queue.queue(self._pending.add(part), part, part_bodies)

    def _take_write_at_low_space(self, frame: PendingFrame, bodies: list[bytes], now: float) -> None:
        """While space is low, propose only writes that do not grow the store, and a few claims.

        Claims are the small writes that locks and the workers of queues need: see `alarms/claims.py`.
        """
        stop_at = now + MAX_DECODE_SECONDS
        parts = split_frame(frame, bodies, lambda: self._now() > stop_at, self._space_alarm.allowance)
        for part, part_bodies, is_allowed in parts:
            if is_allowed:
                self._offer(part, part_bodies, now)
            elif is_allowed is None:
                self._refuse(part, CAUSES[Reason.OVERLOADED])
            else:
                part.is_write = False
                self._count("refused_space", part.count)
                self._take_read(part, self._space_alarm.reads_instead_of(part_bodies), READ)

    def take_writes(self, now: float) -> Batch | None:
        """Returns all writes that are to be proposed now, if there are any."""
        if self.fair_queue.waiting:
            self.fair_queue.release(self.batches[WRITE], now)
        writes = self.batches.pop(WRITE, None) or Batch()
        if self.renewals.held.tickets and (writes.tickets or self.renewals.is_due(now)):
            self.renewals.move_to(writes, now)
        if not writes.tickets:
            return None
        self.fair_queue.note_proposed(writes.tickets[-1], now)
        return writes
