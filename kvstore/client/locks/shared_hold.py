"""A hold as the cluster has it: a lease and a key, from the claim until the release or the loss.

May know: the line, leases, and the steps that come one after the other; no event loop, and nothing of who
shares a lock object. A method that has to wait is a generator. Nested holds share one `SharedHold`. The
client's threads and timers refer to it, so it refers to none of the objects that the program has.
"""

import os
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from typing import Any, ClassVar, Final, NamedTuple

from kvstore.client.engine.leasing.keepalive import (
    RENEWALS_PER_TTL,
    BaseLease,
    Flag,
    HeldLease,
    renew_if_late,
)
from kvstore.client.errors import HeldByAnother, NotHeld, is_outage
from kvstore.client.locks.contenders import name_holder
from kvstore.client.locks.line import Contender, ContenderMaker
from kvstore.client.locks.waits import OuterHolds
from kvstore.client.logger import client_log, log_loss
from kvstore.client.ops.leases import grant_call, keep_alive_call
from kvstore.client.results import LeaseGranted
from kvstore.client.steps import FOREVER, Ask, Finish, Send, Steps
from kvstore.errors import AssentError, ClientClosed, LeaseExists, LeaseNotFound, NotApplied
from kvstore.system.lease_clock import lease_now

# A lock that is released sooner needs no watch of its key. A later watch misses nothing: it reads the
# history.
UNWATCHED_SECONDS: Final = 0.02
_LEAVE_SECONDS: Final = 1.0  # for a contender to leave after an interrupt or in an outage. The keeper goes on


class Terms(NamedTuple):
    """What all shared holds of a lock have in common."""

    client: Any  # blocking or asyncio, like the lock
    name: bytes
    value: bytes
    make_contender: ContenderMaker
    ttl_seconds: float
    wait_seconds: float
    on_lost: Callable[[], object] | None
    kind: str  # for the log


class _Asked(NamedTuple):
    """A lease whose grant is on its way."""

    id: int

    def remaining(self) -> float:
        return 0.0


def _random_id() -> int:
    """Returns an id above those that the cluster chooses, and below those of the keys with a TTL."""
    return 1 << 52 | int.from_bytes(os.urandom(6)) >> 1


class SharedHold(ABC):
    event_type: ClassVar[type[Any]]
    lease: BaseLease
    contender: Contender

    def __init__(self, terms: Terms, mutex: Any) -> None:
        self.terms = terms
        self.lost: Flag = self.event_type()
        self.is_held = False
        self.is_taken_away = False  # it was lost by an act of somebody, and not for want of an answer
        self.reference: object = None  # a weak one to the program's lock, which calls tell_dropped()
        self._events = [self.lost]
        self._mutex = mutex  # guards is_held: the lock is either released or lost, and once

    @abstractmethod
    def _keep(self, granted: LeaseGranted, asked_at: float) -> BaseLease:
        """Returns the lease, which is renewed from now on, and calls _on_lease_lost()."""

    @abstractmethod
    def start_guard(self) -> None:
        """Carries out _guard() in the background, after UNWATCHED_SECONDS."""

    @abstractmethod
    def _tell_loss(self) -> None: ...

    def remaining(self) -> float:
        return self.lease.remaining() if self.is_held else 0.0

    @property
    def _held(self) -> HeldLease:
        assert self.lease._held is not None, "a lease was granted and is not held"
        return self.lease._held

    def acquire(
        self, seconds_left: Callable[[], float], lost: Flag, has_waited: bool, outer: OuterHolds
    ) -> Steps[None]:
        """Waits for the lock. `lost` is the lock object's event. A failure leaves no key behind.

        `has_waited`: the caller has waited for a holder in this process, so the grant is no first contact.
        `outer`: what the caller held when it began to wait.
        """
        client = self.terms.client
        patience = min(FOREVER, max(seconds_left(), client._timeout_seconds))
        yield from self._grant(patience if has_waited else None)
        try:
            try:
                if self.contender.is_counted:
                    yield from client._keeper().revoke_given_up(
                        lambda: self.contender._answer_seconds(seconds_left())
                    )
                yield from self._wait_for_turn(seconds_left, outer)
                self._begin(lost)
            except GeneratorExit:
                raise
            except BaseException as error:
                self.is_held = False
                with suppress(AssentError):  # give_up() follows
                    if isinstance(error, AssentError) and not is_outage(error):
                        yield from self.lease._revoke()
                    else:
                        yield from self.lease._revoke_within(min(_LEAVE_SECONDS, client._timeout_seconds))
                raise
        except HeldByAnother as error:
            if type(error) is not HeldByAnother or not self.contender.is_in_line:
                raise
            raise HeldByAnother(error.name, (yield from name_holder(error.name))) from None

    def _wait_for_turn(self, seconds_left: Callable[[], float], outer: OuterHolds) -> Steps[None]:
        """Raises NotHeld if an outage takes another hold of the caller, which cannot look at `lost`."""

        def checked_seconds() -> float:
            if self.contender.is_patient:
                outer.check_blocks()
            return seconds_left()

        try:
            yield from self.contender.wait_for_turn(checked_seconds)
        except NotHeld:
            if self._held.is_lost and not self._held.why_lost:  # close() has revoked the lease
                raise ClientClosed from None
            raise
        try:
            yield from self._renew_if_late(seconds_left)
            if self.contender.is_patient:
                outer.check_all()
        except GeneratorExit:
            raise
        except BaseException as error:
            with suppress(AssentError):
                yield from self.contender.pass_up(None if isinstance(error, NotHeld) else _LEAVE_SECONDS)
            raise

    def _renew_if_late(self, seconds_left: Callable[[], float]) -> Steps[None]:
        """After an outage, only a renewal proves that the turn is still this contender's."""
        least_seconds = self.lease.ttl_seconds / RENEWALS_PER_TTL
        while self.lease._is_patient and self.lease.remaining() <= least_seconds:
            asked_at = lease_now()
            renewed = yield Ask(
                keep_alive_call([self.lease.id]), self.contender._answer_seconds(seconds_left())
            )
            if not any(renewed.ttls):
                raise NotHeld(self.contender.key)
            self._held.renewed(asked_at)
            least_seconds /= 2  # a slow cluster may never leave more

    def _grant(self, timeout_seconds: float | None) -> Steps[None]:
        """The client chooses the lease's id, so that the claim can go in the same frame as the grant."""
        terms, asked, asked_at = self.terms, _Asked(_random_id()), lease_now()
        client = terms.client
        contender = self.contender = terms.make_contender(
            terms.name, terms.value, asked, client._timeout_seconds
        )
        calls = [grant_call(terms.ttl_seconds, asked.id), *contender.first_calls()]
        leave = contender.undo_call
        unsettled, grant, claims = client._keeper().unsettled, None, []
        unsettled[asked.id] = lambda: client.lowlevel.whole(leave())
        try:
            grant, *claims = yield Send(calls, timeout_seconds)
            granted = yield Finish(grant)
            self.lease = self._keep(granted, (yield from renew_if_late(granted, asked_at)))
            self._held.is_patient = contender.is_patient
            self._held.is_for_waiting = self._held.is_of_lock = True
        except LeaseExists:  # it is another's, and so is the key unless this claim has put it
            with suppress(AssentError):
                if claims and contender.is_in_line and (yield Finish(claims[0])).succeeded:
                    yield leave()
            raise
        except NotApplied, GeneratorExit:
            raise
        except BaseException:
            try:
                with suppress(AssentError):  # for a program that ends now. The cluster may be out of reach
                    yield Send([leave()] if calls[1:] else [], terms.ttl_seconds)
            finally:
                client._keeper().give_up(asked.id, None if grant is None else calls[0])
            raise
        finally:
            del unsettled[asked.id]
        contender.go_on(self.lease, claims)

    def _begin(self, lost: Flag) -> None:
        with self._mutex:
            if self.lease.lost.is_set() or self._held.is_lost:
                raise NotHeld(self.contender.key)
            self._events.append(lost)
            self.is_held = True
            self.start_guard()
            self._held.is_for_waiting = self._held.is_patient = False

    def give_up(self) -> None:
        """Lets the keeper revoke whatever is left. Call it only when no work relies on the lock any more."""
        self.is_held = False
        if hasattr(self, "lease"):
            self.lease._give_up()

    def stop(self) -> bool:
        """No loss is told from now on. Returns whether the lock was still held. Call it under the mutex."""
        was_held, self.is_held = self.is_held, False
        return was_held

    def leave(self) -> Steps[bool]:
        """Gives the lock to the next client, after stop(). Returns False if it was lost before."""
        was_there = True
        try:
            if self.contender.has_ended:
                self.lease._stop()
                self.lease._is_cleared = True
                return True
            if self.lease.remaining() <= 0:
                return False  # without waiting for the cluster, which may be out of reach
            was_there = (yield from self.lease._revoke()).deleted > 0
            yield from self.contender.leave()
        except LeaseNotFound:
            return False
        except AssentError as error:
            client_log().debug("event=release_failed key=%r error=%r", self.contender.key, error)
        finally:
            self.give_up()
        return was_there

    def _guard(self) -> Steps[None]:
        """Watches the key of a held lock. The lock is lost when the key is gone, or when nobody can tell."""
        if self.contender.is_ending:
            return
        try:
            yield from self.contender.keep()
        except AssentError as error:
            self.lose(f"its key cannot be watched: {error}", is_unanswered=is_outage(error))
        else:
            self.lose("its key was deleted or overwritten, or its lease has ended")

    def _on_lease_lost(self) -> None:
        """Before the lock is held, acquire() finds the loss by itself."""
        if hasattr(self, "lease"):
            self.lose(self.lease._why_lost)

    def lose(self, reason: str, *, is_unanswered: bool = False) -> None:
        """Marks the lock as lost, because its key is or may be gone."""
        with self._mutex:
            if not self.is_held or self.contender.is_ending:
                return
            self.is_taken_away = not is_unanswered and lease_now() < self._held.expires_at
            self.is_held = False
            for event in reversed(self._events):
                event.set()
        self.lease.release()
        if reason and not self.terms.client.lowlevel.is_closed:  # a close is the program's own doing
            self._log("lost", reason)
        self._tell_loss()

    def tell_dropped(self, _: object) -> None:
        """The lock stays held, because a program may mean to keep it for as long as it runs."""
        if not sys.is_finalizing() and self.remaining():
            why = "the program cannot release it any more, so it is held until the client is closed"
            self._log("dropped", f"{why}. Use a `with` block, or keep what acquire() returns")

    def _log(self, what: str, reason: str) -> None:
        terms = self.terms
        log_loss(
            "event=%s_%s name=%r key=%r reason=%r", terms.kind, what, terms.name, self.contender.key, reason
        )
