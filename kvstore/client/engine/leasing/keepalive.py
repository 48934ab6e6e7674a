"""Leases that a client keeps alive: which to renew when, many in one request, and when one is lost.

A holder must stop relying on a lease before the cluster ends it, even if no message can tell it so. The
cluster keeps a lease for at least its TTL after the client asked for it. So a client counts the TTL from the
moment of asking, and relies on the lease no longer than that, whatever the cluster does. That also holds for
an answer that comes after its deadline: it counts, from the moment at which it was asked for.

A keep-alive is due after a third of the TTL, which leaves time for an election and retries. A waiting
contender relies on nothing. So its lease only lapses in an outage, and counts again once renewed.

May know: leases as a client holds them, and the clock of leases; no socket, thread or event loop. The
blocking and the asyncio client each add the waiting, in their `leases.py`.
"""

import os
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final, Protocol

from kvstore import protocol
from kvstore.client.arguments import check_function
from kvstore.client.engine.leasing.revocations import RevocationQueue
from kvstore.client.fork import OfOneProcess
from kvstore.client.logger import log_loss
from kvstore.client.ops.call import Call
from kvstore.client.ops.leases import background_renewal_call, keep_alive_call, revoke_call
from kvstore.client.results import LeaseGranted, LeaseRevoked, LeasesRenewed
from kvstore.client.steps import Ask, Steps
from kvstore.errors import AssentError, ClientClosed, LeaseNotFound, SessionExpired
from kvstore.system.lease_clock import lease_now

RENEWALS_PER_TTL: Final = 3
RETRIES_PER_TTL: Final = 20  # a renewal without an answer is tried again after this part of the TTL
SHORTEST_TTL_SECONDS: Final = 2.0  # the cluster grants no shorter one
LATE_SECONDS: Final = 10.0  # a busy node works on a renewal for at most this long after its deadline
_NOT_RENEWED: Final = "the lease was not renewed in time: the cluster did not answer, or the program stalled"


class HeldLease:
    """A lease that a client holds, as LeaseRenewal sees it."""

    __slots__ = (
        "due_at",
        "expires_at",
        "id",
        "is_for_waiting",
        "is_lapsed",
        "is_lost",
        "is_of_lock",
        "is_patient",
        "is_renewing",
        "on_lost",
        "ttl_seconds",
        "why_lost",
    )

    def __init__(self, lease: int, ttl_seconds: int, asked_at: float, on_lost: Callable[[], None]) -> None:
        self.id = lease
        self.ttl_seconds = ttl_seconds
        self.is_lost = False
        self.is_renewing = False  # a request to renew it is in flight
        self.is_for_waiting = False  # it keeps only a place in the line for a lock
        self.is_patient = False  # it is lost only if the cluster denies it, or the client is closed
        self.is_of_lock = False  # the lock reports the loss, with its name
        self.why_lost = ""  # stays empty if the program has closed the client
        self.on_lost = on_lost  # called once
        self.expires_at = asked_at
        self.renewed(asked_at)

    def renewed(self, asked_at: float) -> None:
        """Records that the cluster renewed the lease, by a request that was made at `asked_at`."""
        self.expires_at = max(self.expires_at, asked_at + self.ttl_seconds)
        self.is_lapsed = False  # the keeper has seen `expires_at` pass
        self.due_at = asked_at + self.ttl_seconds / RENEWALS_PER_TTL

    @property
    def check_at(self) -> float:
        """When the keeper has to look whether the lease is overdue."""
        return float("inf") if self.is_patient and self.is_lapsed else self.expires_at

    def remaining_seconds(self, now: float) -> float:
        """Returns how long the lease is certain to last; 0 once it is lost."""
        return 0.0 if self.is_lost else max(0.0, self.expires_at - now)


class LeaseRenewal:
    """All leases that one client holds. The keeper asks what is due, sends it, and reports the answer."""

    def __init__(self) -> None:
        self._held: dict[int, HeldLease] = {}
        # Answers that came after their deadlines. Any thread may append one, without the keeper's mutex.
        self._late: deque[tuple[Sequence[HeldLease], float, LeasesRenewed]] = deque()

    def __len__(self) -> int:
        return len(self._held)

    def hold(self, held: HeldLease) -> None:
        self._held[held.id] = held

    def release(self, held: HeldLease) -> None:
        """Stops renewing the lease. Its expiry is then not reported as a loss."""
        if self._held.get(held.id) is held:
            del self._held[held.id]

    def restart(self) -> None:
        """Forgets all requests in flight, and renews every lease now."""
        for held in self._held.values():
            held.is_renewing = False
            held.due_at = float("-inf")

    def next_at(self) -> float | None:
        """When a lease is next due or lost."""
        times = (
            held.check_at if held.is_renewing else min(held.due_at, held.check_at)
            for held in self._held.values()
        )
        return min(times, default=None)

    def due(self, now: float) -> list[HeldLease]:
        """The leases to renew now, in one request.

        As soon as one is due, those that are halfway there go with it. So a client renews all its leases
        together.
        """
        waiting = [held for held in self._held.values() if not held.is_renewing]
        if not any(held.due_at <= now for held in waiting):
            return []
        near = [held for held in waiting if held.due_at - held.ttl_seconds / (2 * RENEWALS_PER_TTL) <= now]
        near.sort(key=lambda held: held.due_at)
        batch = near[: protocol.MAX_KEEPALIVES]
        for held in batch:
            held.is_renewing = True
        return batch

    def call_for(self, batch: Sequence[HeldLease], asked_at: float) -> Call:
        call = background_renewal_call([held.id for held in batch])
        call.on_late = lambda answer: self._late.append((batch, asked_at, answer))
        left_seconds = min(held.expires_at for held in batch) - asked_at - SHORTEST_TTL_SECONDS
        call.late_seconds = min(max(0.0, left_seconds), LATE_SECONDS)
        return call

    def answer_seconds(self, now: float) -> float:
        """How long to wait for the answer: until the first of all leases is lost.

        A lease that is granted meanwhile may be lost earlier, so the shortest TTL is the limit.
        """
        first_at = min((held.check_at for held in self._held.values()), default=now)
        return min(max(0.001, first_at - now), SHORTEST_TTL_SECONDS)

    def on_answer(
        self, batch: Sequence[HeldLease], answer: LeasesRenewed | None, asked_at: float, now: float
    ) -> list[HeldLease]:
        """Takes the answer to a request that was made at `asked_at`, or None if none came. Returns the leases
        that are lost."""
        if answer is not None and len(answer.ttls) == len(batch):
            return self.renewed(batch, answer.ttls, asked_at)
        self.failed(batch, now)
        return []

    def renewed(self, batch: Sequence[HeldLease], ttls: Sequence[int], asked_at: float) -> list[HeldLease]:
        """The cluster answered: a TTL of 0 says that it has no such lease. Returns the leases that are
        lost."""
        lost = []
        for held, ttl_seconds in zip(batch, ttls, strict=True):
            held.is_renewing = False
            if self._held.get(held.id) is not held:
                continue  # it was released meanwhile
            if ttl_seconds:
                held.renewed(asked_at)
            else:
                lost.append(held)
        return self._lose(lost, "the cluster no longer has the lease: it has expired, or was revoked")

    def failed(self, batch: Sequence[HeldLease], now: float) -> None:
        """No answer came: these are tried again soon."""
        for held in batch:
            held.is_renewing = False
            held.due_at = now + held.ttl_seconds / RETRIES_PER_TTL

    def overdue(self, now: float) -> list[HeldLease]:
        """Returns the leases that are lost because they were not renewed in time."""
        self._count_late_answers(now)
        late = [held for held in self._held.values() if held.expires_at <= now]
        if now == float("inf"):  # the client is closed
            return self._lose(late, "")
        for held in late:
            held.is_lapsed = True
        return self._lose([held for held in late if not held.is_patient], _NOT_RENEWED)

    def _count_late_answers(self, now: float) -> None:
        while self._late:
            batch, asked_at, answer = self._late.popleft()
            if len(answer.ttls) != len(batch):
                continue
            for held, ttl_seconds in zip(batch, answer.ttls, strict=True):
                is_news = asked_at + held.ttl_seconds > max(held.expires_at, now)
                if ttl_seconds and is_news and self._held.get(held.id) is held:
                    retry_at = held.due_at
                    held.renewed(asked_at)
                    held.due_at = max(held.due_at, retry_at)  # a slow cluster is asked no more often

    def _lose(self, lost: list[HeldLease], why: str) -> list[HeldLease]:
        for held in lost:
            held.is_lost, held.why_lost = True, why
            del self._held[held.id]
        return lost


def renew_if_late(granted: LeaseGranted, asked_at: float) -> Steps[float]:
    """Returns the time from which a new lease counts. After a long wait for a leader, little or nothing of
    it would be left, so it is renewed first."""
    now = lease_now()
    if asked_at + granted.ttl_seconds - now < granted.ttl_seconds / RENEWALS_PER_TTL:
        with suppress(AssentError):  # the keeper then tries again, or reports the loss
            renewed: LeasesRenewed = yield Ask(keep_alive_call([granted.id]), SHORTEST_TTL_SECONDS)
            return now if any(renewed.ttls) else asked_at
    return asked_at


def report_lost(lost: Iterable[HeldLease]) -> None:
    for held in lost:
        held.on_lost()


class Flag(Protocol):
    """A threading.Event or an asyncio.Event."""

    def is_set(self) -> bool: ...

    def set(self) -> None: ...


class BaseLeaseKeeper(ABC):
    """Renews the leases of one client in the background, and revokes those that it has given up. It uses
    threads, or timers of the event loop."""

    def __init__(self) -> None:
        # By lease, for the claims that were sent before it was granted: makes the call that takes one back.
        self.unsettled: dict[int, Callable[[], Call]] = {}
        self._revocations = RevocationQueue()
        self._renewal = LeaseRenewal()
        self._is_closed = False

    def revoke_given_up(self, answer_seconds: Callable[[], float]) -> Steps[None]:
        """Revokes now what would be revoked in the background."""
        for lease in self._revocations.leases():
            with suppress(LeaseNotFound):
                yield Ask(revoke_call(lease), answer_seconds())

    def _last_calls(self, lost: Sequence[HeldLease], given_up: list[int]) -> list[Call]:
        """Reports all leases of a client that is closed as lost, and returns the last calls to send.

        A place in a line is left at once, because others wait behind it. A lease that was held runs out by
        itself: so whoever relied on it has the rest of its time to stop.
        """
        claims = [make() for make in [*self.unsettled.values()]]
        report_lost(lost)
        contenders = [held.id for held in lost if held.is_for_waiting]
        return [*claims, *map(revoke_call, [*contenders, *given_up])]

    @abstractmethod
    def hold(self, held: HeldLease) -> None:
        """Starts renewing the lease. Raises ClientClosed."""

    @abstractmethod
    def release(self, held: HeldLease) -> None:
        """Stops renewing the lease."""

    @abstractmethod
    def give_up(self, lease: int, grant: Call | None = None) -> None:
        """Revokes a lease as soon as the cluster answers, unless the client is closed before. Never waits.

        No work may rely on the lease any more. `grant` is the call that asked for it, if nobody has its
        answer.
        """


class BaseLease(OfOneProcess, ABC):
    """What Lease and AsyncLease have in common."""

    lost: Flag

    def __init__(self, keeper: BaseLeaseKeeper, on_lost: Callable[[], object] | None) -> None:
        check_function("on_lost", on_lost)
        self.id = 0  # until it is granted
        self.ttl_seconds = 0
        self._keeper = keeper
        self._on_lost = on_lost
        self._held: HeldLease | None = None  # None until it is granted
        self._process_id = os.getpid()
        self._is_named = False  # the program chose its id, which a later lease may have, too
        self._is_cleared = False  # it is gone, or the keeper sees to that

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id}, {self.remaining():.1f} of {self.ttl_seconds} s left>"

    @property
    def _why_lost(self) -> str:
        return "" if self._held is None else self._held.why_lost

    @property
    def _is_of_parent(self) -> bool:
        """Whether this is a forked child: the parent renews the lease, and the child hears nothing of it."""
        return self._process_id != os.getpid()

    @property
    def _is_patient(self) -> bool:
        """Whether this is a waiting contender's lease that can still be renewed, however late."""
        held = self._held
        return held is not None and held.is_patient and not (held.is_lost or self._is_of_parent)

    def _hold(self, granted: LeaseGranted, asked_at: float) -> None:
        held = HeldLease(granted.id, granted.ttl_seconds, asked_at, self._lose)
        self.id, self.ttl_seconds = granted.id, granted.ttl_seconds
        self._keeper.hold(held)
        self._held = held

    def remaining(self) -> float:
        """Returns the seconds the lease is certain to last, unless it is revoked; 0 once it has ended.

        After a pause that its hypervisor hides, a virtual machine may trust a lease for up to one more TTL.
        """
        return 0.0 if self._held is None or self._is_of_parent else self._held.remaining_seconds(lease_now())

    def release(self) -> None:
        """Stops renewing the lease, so it expires after its TTL."""
        if self._held is not None and not self._is_of_parent:
            self._keeper.release(self._held)

    def _revoke(self) -> Steps[LeaseRevoked]:
        """The steps of revoke(): yields the calls to make, and is sent their results."""
        if self._is_of_parent:
            raise ClientClosed(
                f"lease {self.id} belongs to the process that made it; revoke_lease() ends it for all"
            )
        self._stop()
        try:
            try:
                revoked: LeaseRevoked = yield revoke_call(self.id)
            except SessionExpired:  # once more, in the next session: to revoke it twice does no harm
                revoked = yield revoke_call(self.id)
        except LeaseNotFound:
            self._is_cleared = True
            raise
        self._is_cleared = True
        return revoked

    def _revoke_within(self, seconds: float) -> Steps[None]:
        """One short attempt, for a caller that must not wait for an outage."""
        if not self._is_of_parent:
            self._stop()
            yield Ask(revoke_call(self.id), seconds)
            self._is_cleared = True

    def _stop(self) -> None:
        if self._held is not None:
            self._keeper.release(self._held)
            self._held.expires_at = float("-inf")
            # These callbacks close cycles, which would keep a dropped client open.
            self._held.on_lost, self._on_lost = lambda: None, None

    def _give_up(self) -> None:
        """Leaves the lease to the keeper, unless it is revoked already. No work may rely on it any more."""
        if self._held is None or self._is_cleared or self._is_of_parent:
            return
        self._is_cleared = True
        self._stop()
        if not self._is_named:
            self._keeper.give_up(self.id)

    def _lose(self) -> None:
        self.lost.set()
        if self._held is not None and self._why_lost and not self._held.is_of_lock:
            log_loss("event=lease_lost lease=%d reason=%r", self.id, self._why_lost)
        self._call_on_lost()

    @abstractmethod
    def _call_on_lost(self) -> None: ...
