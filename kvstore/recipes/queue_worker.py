"""A worker: it takes the jobs of a queue, and runs a handler for each, several at a time.

May know: steps, and the slots and jobs of a worker. A log entry costs more than most jobs, so the worker has
one lease and one command WORK in flight. The ends that gather meanwhile go with the next command, which also
fills the free slots (batching). It fetches nothing ahead: it claims no job without a free slot.

Each answer names all claims of the lease. A running job that is missing is lost, and a claim that the worker
does not know came with a lost answer, and is given back.
"""

import math
import os
import time
from asyncio import CancelledError
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kvstore.base.codes import WORK
from kvstore.client import both
from kvstore.client.arguments import Seconds, to_seconds, wrong
from kvstore.client.both import AnyClient
from kvstore.client.engine.leasing.keepalive import BaseLease
from kvstore.client.errors import NotHeld, is_outage
from kvstore.client.fork import OfOneProcess
from kvstore.client.logger import client_log
from kvstore.client.ops.leases import lease_info_call
from kvstore.client.ops.recipes import decided, recipe_call
from kvstore.client.steps import AGAIN_SECONDS, FOREVER, Sleep, Steps
from kvstore.errors import (
    AssentError,
    ClientClosed,
    LeaseNotFound,
    SequenceForgotten,
    SessionExpired,
    SpaceExceeded,
    TooManyLeases,
)
from kvstore.protocol import recipes
from kvstore.recipes.background_steps import Background, Bell
from kvstore.recipes.fork_server import is_repeating_imports
from kvstore.recipes.queue_claim import Claim, Outcome, Taken, is_store_full
from kvstore.recipes.queue_job import NO_OUTCOME
from kvstore.recipes.queue_slots import Slots, Tasks, Threads
from kvstore.recipes.queue_worker_job import Outbox, SharedClaim, WorkerJob
from kvstore.recipes.recipe_base import Deadline, Do, Recipe, is_awaited
from kvstore.recipes.time_limit import TimeLimit
lazy from kvstore.client.aio.client import AsyncClient
lazy from kvstore.client.blocking.client import Client
lazy from kvstore.recipes.queue import Queue

MAX_CONCURRENCY: Final = 1000  # each answer names as many claims
STOP_SECONDS: Final = 25.0  # Kubernetes kills a program 30 s after its SIGTERM
_CHECK_SECONDS: Final = 0.5  # without an answer, after which it asks whether its claims are still there
_PAUSE_SECONDS: Final = 0.1  # after a request without an answer
_CLEANUP_SECONDS: Final = 1.0  # for an interrupted handler, before another worker gets its job
_LEAVE_SECONDS: Final = 2.0  # for the last requests
_UNSEEN: Final = Outcome(recipes.UNSEEN)


class Worker(Recipe[AnyClient], OfOneProcess):
    """Runs the handler of `Queue.work()` until stop(), or the end of its `with` block."""

    def __init__(self, recipe: Queue[AnyClient], handle: Callable[[Any], object], concurrency: int) -> None:
        super().__init__(recipe._client, recipe._name)
        if type(concurrency) is not int or not 1 <= concurrency <= MAX_CONCURRENCY:
            raise ValueError(wrong("concurrency", concurrency, f"a whole number from 1 to {MAX_CONCURRENCY}"))
        client, self._queue = self._client, recipe
        self._process_id = os.getpid()
        self._wake, self._placed, self._stopped = Bell(client), Bell(client), Bell(client)
        self._outbox = Outbox(client, self._wake)
        self._slots: Slots = (Tasks if is_awaited(client) else Threads)(handle, concurrency, self._wake)
        self._lease: BaseLease | None = None
        self._claims: dict[tuple[bytes, int], SharedClaim] = {}  # of that lease, by job and token
        self._place: Claim | None = None  # in line, while no job is known to be free
        self._has_place = False  # as of the last answer
        self._is_unsure = False  # the lease may have other keys than the last answer has named
        self._checks_at = self._takes_at = 0.0
        self._batch = recipes.MAX_BATCH
        self._refusal = ""  # the last one that was logged
        self._error: Exception | None = None  # that has ended the worker
        self._stop_at = math.inf  # when the handlers are interrupted
        self._stop_timers: list[TimeLimit] = []
        self._is_cut, self._has_stopped = False, is_repeating_imports()
        self._line = Background(client, self._wait_in_line, "assent-worker-line")
        self._main = Background(client, self._run, "assent-worker")
        if not self._has_stopped:
            self._main.ensure()

    @both.steps
    def wait(self) -> Steps[None]:
        """Waits until the worker has stopped. Raises the error that has ended it, if there was one."""
        if os.getpid() != self._process_id:
            raise ClientClosed("the worker belongs to the process that started it")
        yield from self._stopped.wait_until(lambda: self._has_stopped, lambda: FOREVER)
        if self._error is not None:
            raise self._error

    @both.steps
    def stop(self, *, wait_seconds: Seconds = STOP_SECONDS) -> Steps[None]:
        """Takes no more jobs, and waits for those that run. A handler may call it, and does not wait.

        After `wait_seconds`, or if this call is interrupted, the remaining jobs are given back, and their
        attempts do not count. Their `lost` is set, and their tasks are cancelled. That takes up to 3 s more.
        """
        wait_seconds = max(0.0, to_seconds("wait_seconds", wait_seconds))
        if os.getpid() != self._process_id:
            return
        self._begin_stop(wait_seconds)
        if self._caller() in [*self._slots.running.values()]:
            return
        try:
            yield from self._stopped.wait_until(lambda: self._has_stopped, self._seconds_to_leave)
        except GeneratorExit:
            raise
        except BaseException:
            self._begin_stop(0.0)
            yield from self._stopped.wait_until(lambda: self._has_stopped, self._seconds_to_leave)
            raise

    def __enter__(self: Worker[Client]) -> Worker[Client]:
        self._check_block(is_async=False)
        return self

    def __exit__(self: Worker[Client], *_: object) -> None:
        self.stop()

    async def __aenter__(self: Worker[AsyncClient]) -> Worker[AsyncClient]:
        self._check_block(is_async=True)
        return self

    async def __aexit__(self: Worker[AsyncClient], *_: object) -> None:
        await self.stop()

    # -- stopping ----------------------------------------------------------------------------------------

    def _begin_stop(self, wait_seconds: float) -> None:
        wait_seconds = min(wait_seconds, FOREVER)
        if not self._has_stopped and (stop_at := time.monotonic() + wait_seconds) < self._stop_at:
            self._stop_at = stop_at
            self._stop_timers.append(timer := TimeLimit(self._client, wait_seconds, self._interrupt))
            timer.start()
            self._wake.ring()

    @property
    def _is_stopping(self) -> bool:
        return self._stop_at < math.inf

    def _seconds_to_leave(self) -> float:
        return self._stop_at + _CLEANUP_SECONDS + _LEAVE_SECONDS - time.monotonic()

    def _interrupt(self) -> Steps[None]:
        """Runs beside the main steps, which may be waiting for the cluster."""
        claims = [job._held for job in [*self._slots.running]]
        for claim in claims:
            claim.lose("the worker has stopped")
        deadline = Deadline(self._client, _CLEANUP_SECONDS)
        yield from self._wake.wait_until(lambda: not self._slots.running, deadline.left)
        self._is_cut = True
        self._wake.ring()

    def _is_drained(self) -> bool:
        """Gives back the jobs that a stop has interrupted. Returns whether nothing is left to do."""
        if not self._is_stopping or (self._slots.running and not self._is_cut):
            return False
        self._lose_claims("the worker has stopped")
        return not (self._outbox.claims or self._is_unsure) or self._seconds_to_leave() <= 0

    # -- the main steps ----------------------------------------------------------------------------------

    def _run(self) -> Steps[None]:
        try:
            yield from self._serve()
        except CancelledError:  # as at the end of asyncio.run(), which waits for this task
            self._stop_at, self._is_cut = time.monotonic() - _CLEANUP_SECONDS, True
            self._is_unsure = self._lease is not None
            yield from self._serve()
            raise
        except Exception as error:  # as when no thread can be started
            self._fail(error)
        finally:
            self._has_stopped = True
            self._drop_lease("the worker has stopped")
            for timer in self._stop_timers:
                timer.cancel()
            self._slots.close()
            self._line.cancel()
            self._placed.ring()
            self._stopped.ring()

    def _serve(self) -> Steps[None]:
        while not self._is_drained():
            try:
                yield from self._step()
            except LeaseNotFound:
                self._drop_lease("its lease has ended")
            except AssentError as error:
                yield from self._recover(error)
        if self._lease is not None:
            with suppress(AssentError):
                yield from self._lease._revoke_within(_LEAVE_SECONDS)

    def _step(self) -> Steps[None]:
        if (lease := self._lease) is not None and not lease.remaining():
            lease._stop()  # or a late renewal would keep the claims that it now loses
            self._lose_claims()
            if self._outbox.claims or self._is_unsure:  # the cluster may still have the lease
                yield from self._exchange(lease)
            else:
                self._drop_lease("")
        elif lease is None and self._outbox.claims:  # of a lease that has ended
            self._drop_lease("")
        elif lease is None and self._wants_jobs():
            self._lease = yield Do(
                partial(self._client.lease, self._queue._ttl_seconds, on_lost=self._on_lost)
            )
        elif lease is not None and self._has_business():
            yield from self._exchange(lease)
        elif lease is not None and self._claims and time.monotonic() >= self._checks_at:
            self._checks_at = time.monotonic() + _CHECK_SECONDS
            info = yield lease_info_call(lease.id, "linearizable", keys=False)
            self._is_unsure = info.key_count != len(self._claims) + self._has_place
        else:
            yield from self._wake.wait_until(self._is_due, self._idle_seconds)

    def _wants_jobs(self) -> bool:
        return self._slots.free > 0 and not self._is_stopping and time.monotonic() >= self._takes_at

    def _has_business(self) -> bool:
        if self._outbox.claims or self._is_unsure:
            return True
        return self._has_place if self._is_stopping else self._place is None and self._wants_jobs()

    def _is_due(self) -> bool:
        is_over = self._is_stopping and (self._is_cut or not self._slots.running)
        return is_over or self._has_business() or (self._lease is not None and not self._lease.remaining())

    def _idle_seconds(self) -> float:
        now = time.monotonic()
        until = self._checks_at if self._claims else math.inf
        return (min(until, self._takes_at) if now < self._takes_at else until) - now

    def _exchange(self, lease: BaseLease) -> Steps[None]:
        """Sends the ends that have gathered, and fills the free slots."""
        free = self._slots.free if lease.remaining() and self._wants_jobs() else 0
        waiting = self._outbox.claims[:]
        claims = waiting[: self._batch]
        count = max(0, min(free - (len(waiting) - len(claims)), recipes.MAX_BATCH))
        ends = recipes.encode_ends((each.job_id, each.token, *each.outcome) for each in claims)
        make_call = partial(recipe_call, WORK, self._name, lease.id, count, int(count > 0), ends)
        seconds = max(lease.remaining(), self._client.lowlevel.timeout_seconds)
        seconds = min(seconds, max(self._seconds_to_leave(), _PAUSE_SECONDS))
        try:
            result = yield from decided(make_call, seconds, version=recipes.WORKERS_VERSION)
        except AssentError as error:
            if error.may_be_applied:
                self._is_unsure = True
                for claim in claims:
                    claim.doubt = error
            raise
        _, _, state, place, ended, jobs, held = result
        self._is_unsure, self._refusal = False, "" if count else self._refusal
        self._checks_at = time.monotonic() + _CHECK_SECONDS
        self._note_ends(ended)
        self._note_place(lease, place, is_waiting=state == recipes.NO_JOB)
        taken = [(token, Taken(*fields)) for token, *fields in jobs]
        is_last = any(job.attempt == self._queue._max_attempts for _, job in taken)
        is_full = is_last and (yield from is_store_full(self._name))
        if lease.remaining() and not self._is_stopping:
            for token, job in taken:
                self._begin(self._claim(lease, job.id, token), job, is_full)
        self._compare(lease, {*map(tuple, held)})

    def _note_ends(self, ended: list[bool]) -> None:
        """The answer is about the first ends of the outbox."""
        claims = self._outbox.claims[: len(ended)]
        del self._outbox.claims[: len(ended)]
        for claim, was_held in zip(claims, ended, strict=True):
            self._claims.pop((claim.job_id, claim.token), None)
            claim.note_answer(was_held)
        self._outbox.answered.ring()

    def _claim(self, lease: BaseLease, job_id: bytes, token: int) -> SharedClaim:
        claim = SharedClaim(self._outbox, lease, self._queue._folders.jobs + job_id, job_id, token)
        self._claims[job_id, token] = claim
        return claim

    def _begin(self, claim: SharedClaim, taken: Taken, is_full: bool) -> None:
        last = self._queue._max_attempts
        if taken.attempt > last:
            claim.end(Outcome.dead(taken.attempt - 1, NO_OUTCOME))
        else:
            self._slots.start(
                WorkerJob(self._queue, claim, taken, began_full=is_full and taken.attempt == last)
            )

    def _compare(self, lease: BaseLease, held: set[Any]) -> None:
        """Compares the claims that the cluster has with those that the worker knows."""
        for name in sorted(self._claims.keys() - held):
            if (claim := self._claims[name]).was_held is not None or not claim.is_ending:
                del self._claims[name]
                if claim.was_held is None:
                    claim.lose("its claim was deleted")
        for job_id, token in sorted(held - self._claims.keys()):
            self._claim(lease, job_id, token).end(_UNSEEN)
        if lease._held is not None:  # a client that is closed leaves its lines at once
            lease._held.is_for_waiting = not held

    # -- trouble -----------------------------------------------------------------------------------------

    def _recover(self, error: AssentError) -> Steps[None]:
        if is_outage(error) or isinstance(error, SessionExpired | SequenceForgotten):
            if self._is_stopping and not (self._outbox.claims or self._slots.running):
                self._is_unsure = self._has_place = False  # the lease ends by itself
            yield Sleep(_PAUSE_SECONDS)
        elif isinstance(error, SpaceExceeded | TooManyLeases):  # ends alone are never refused for that
            if self._refusal != type(error).__name__:
                self._refusal = type(error).__name__
                client_log().warning("event=worker_waits name=%r error=%r", self._name, error)
            self._takes_at = time.monotonic() + AGAIN_SECONDS
        elif self._error is None:
            self._fail(error)
            self._begin_stop(STOP_SECONDS)
            self._batch = 1  # so that an end which is refused takes no other with it
        else:
            for claim in self._outbox.claims[:1]:
                claim.doubt = error
                self._note_ends([False])
            self._is_unsure = self._has_place = False

    def _fail(self, error: Exception) -> None:
        self._error = self._error or error
        if not isinstance(error, ClientClosed):
            client_log().error("event=worker_failed name=%r error=%r", self._name, error)

    def _on_lost(self) -> None:
        """The client calls it, while the main steps may be waiting for the cluster."""
        self._lose_claims()
        self._wake.ring()

    def _lose_claims(self, reason: str = "") -> None:
        """If the cluster still has the lease, then no job has made the worker stall, so no attempt counts."""
        for claim in [*self._claims.values()]:
            if claim.is_ending:
                claim.outcome_if_lost = claim.outcome_if_lost or _UNSEEN
            else:
                claim.take_away(reason or claim.lease._why_lost, _UNSEEN)

    def _drop_lease(self, reason: str) -> None:
        self._lose_claims(reason)
        self._note_ends([False] * len(self._outbox.claims))
        if self._lease is not None:
            self._lease._give_up()
        self._lease, self._claims, self._place = None, {}, None
        self._has_place = self._is_unsure = False

    # -- the line ----------------------------------------------------------------------------------------

    def _note_place(self, lease: BaseLease, token: int, *, is_waiting: bool) -> None:
        self._has_place = token != 0
        if not (token and is_waiting):
            self._place = None
        elif (place := self._place) is None or place.token != token:
            place = Claim(self._name, b"", lease, self._client.lowlevel.timeout_seconds, joins=True, last=0)
            place.token, self._place = token, place
            self._line.ensure()
            self._placed.ring()

    def _wait_in_line(self) -> Steps[None]:
        """Runs beside the main steps, so that no end waits for it. The node answers when a job is free."""
        while not self._has_stopped:
            if (place := self._place) is None:
                yield from self._placed.wait_until(
                    lambda: bool(self._has_stopped or self._place), lambda: FOREVER
                )
                continue
            try:
                if not (yield from place.wait_for_job(FOREVER)):
                    continue
            except NotHeld:
                pass
            except ClientClosed:
                return
            except AssentError:  # the main steps meet the same error, if it lasts
                yield Sleep(AGAIN_SECONDS)
            if self._place is place:
                self._place = None
                self._wake.ring()
