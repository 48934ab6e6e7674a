"""One run of a scheduled job: its claim, and the record of how it ended.

May know: the client's locks, which renew and watch the run's key, and the keys of a job.
"""

import asyncio
import math
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Final

from kvstore.client import both
from kvstore.client.both import AnyClient
from kvstore.client.callbacks import error_text
from kvstore.client.errors import HeldByAnother, NotHeld
from kvstore.client.locks.line import Contender, KeptLease
from kvstore.client.logger import client_log
from kvstore.client.ops.txn import Operation, Tree, transaction_call
from kvstore.client.steps import Ask, Sleep, Steps
from kvstore.errors import AssentError, LeaseNotFound, RequestRefused, Unreachable
from kvstore.recipes.lease_holding_base import Held, new_lock
from kvstore.recipes.recipe_base import Do, pause_after
from kvstore.recipes.schedules.ending import ENDING_SECONDS, end_runs
from kvstore.recipes.schedules.keys import STATE, Seen, look
from kvstore.recipes.schedules.state import Entry, JobState
from kvstore.recipes.time_limit import TimeLimit
from kvstore.system.lease_clock import lease_now

OUTAGES: Final = Unreachable, RequestRefused
_AGAIN_SECONDS: Final = 0.2


def moment(time_ms: int) -> datetime:
    return datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=time_ms)


def is_failure(error: BaseException) -> bool:
    """Whether work that raised this has failed, and was not interrupted. CancelledError also leaves work that
    awaits a helper which it has cancelled."""
    if isinstance(error, asyncio.CancelledError):
        task = asyncio.current_task() if asyncio._get_running_loop() else None
        return task is None or not task.cancelling()
    return isinstance(error, Exception)


class Run(Held[AnyClient]):
    """A due time that one worker has claimed: `with run`, or finish().

    `due` is the due time in UTC, and `attempt` counts from 1. `is_manual` tells that somebody asked for this
    run. The end of the block records the outcome: "ok", or "failed" after an exception. Once `lost` is set,
    the run counts as dead, and the end of the block raises NotHeld. The body of an `async with` is cancelled.

    A run that takes more than `max_seconds`, or that an operator ends, loses its claim and has failed.
    `why_ended` then says why: for an operator's end, only once the run is finished or given up.
    """

    def __init__(self, client: AnyClient, path: bytes, held: Any, max_seconds: float = math.inf) -> None:
        super().__init__(client, path, held)
        self._entry: Entry = held._contender.entry
        self._began_at = lease_now()
        self._is_over = False  # finished, or given up
        self._is_interrupted = False  # its block has ended without an outcome
        self.name = path.decode(errors="replace")
        self.key: bytes = held.key
        self.due = moment(self._entry.due_ms)
        self.attempt = self._entry.attempt
        self.is_manual = self._entry.manual
        self.why_ended = ""
        self._limit = TimeLimit(client, max_seconds, self._end_late)
        self._limit.start()

    def __repr__(self) -> str:
        return f"<Run of {self.name!r} due {self.due.isoformat()}, attempt {self.attempt}>"

    def remaining(self) -> float:
        """Returns the seconds for which no other run begins in its place, unless somebody ends this one."""
        return max(0.0, min(super().remaining(), self._limit.left() + ENDING_SECONDS))

    def _end_late(self) -> Steps[None]:
        if self._is_over or not self._held.remaining():
            return
        self.why_ended = f"ended at its limit of {self._limit.seconds:g} s"
        client_log().error("event=run_too_long job=%r due=%s", self.name, self.due.isoformat())
        self._held._shared_hold.lose(self.why_ended)  # first, because the cluster may be out of reach
        now_ms = self._entry.started_ms + self._duration_ms()
        with suppress(AssentError, ValueError):  # the claim expires then, and the run counts as dead
            yield from end_runs(self._client, self._name, {self._entry.lease}, self.why_ended, now_ms)

    def _stray_seconds(self) -> float:
        """Returns how long its worker still waits for a run that has lost its claim in an outage. 0 for any
        other run."""
        if self._is_over or self.why_ended or self._held.remaining() or self._held._shared_hold.is_taken_away:
            return 0.0
        return 0.0 if self._is_interrupted else max(0.0, self._limit.left())

    def _note_end(self, state: JobState | None) -> None:
        """Without a claim, only the job's state tells a run that an operator has ended it."""
        if state is None:
            self.why_ended = "ended, because its job was removed"
            return
        for entry in filter(None, [*state.running, state.last]):
            if self._is_own(entry) and entry.error:
                self.why_ended = entry.error

    def _duration_ms(self) -> int:
        return round((lease_now() - self._began_at) * 1000)

    @both.steps
    def finish(self, error: str = "") -> Steps[None]:
        """Records the outcome "ok", or "failed" with an `error`. Raises NotHeld if the run counts as dead."""
        try:
            yield from self._record_outcome(error)
        finally:
            yield from self._release()

    @both.steps
    def give_up(self) -> Steps[None]:
        """Ends the run as if its worker had died. The rule `died` decides whether it is repeated. A run that
        was ended has failed instead."""
        try:
            yield from self._record_if_ended()
        finally:
            yield from self._release()

    def _release(self) -> Steps[None]:
        self._is_over = True
        self._limit.cancel()
        with suppress(NotHeld):
            yield Do(self._held.release)

    def _record_if_ended(self) -> Steps[None]:
        """Only a claim that was lost while its lease lasted can have been ended."""
        if self.why_ended or (self.lost.is_set() and self._held._lease.remaining()):
            with suppress(AssentError, ValueError):  # the one that ends the run records it, too
                yield from self._record(None)

    def _record_outcome(self, error: str) -> Steps[None]:
        """Nobody can tell work that has stopped at a loss from finished work. So a lost run has no outcome
        of its own."""
        if not self._is_given_up:
            return (yield from self._record(error))
        with suppress(*OUTAGES):
            yield from self._record(None)
        if not self._is_over:
            raise NotHeld(self.key)

    def _record(self, error: str | None) -> Steps[None]:
        """Outlasts an outage for as long as the claim does. With None, it records only a run that was
        ended."""
        self._limit.cancel()
        duration_ms = self._duration_ms()
        attempts, is_sent = 0, False
        while not self._is_over:
            attempts += 1
            try:
                [seen] = yield from look(self._name)
                state = seen.state()
                entry = next(filter(self._is_own, state.running if state else ()), None)
                if state is None or entry is None:
                    if state and state.last and self._is_own(state.last) and not is_sent:
                        self.why_ended = state.last.error or self.why_ended
                    if not (is_sent and self.remaining()):
                        raise NotHeld(self.key)
                    self._is_over = True  # only the answer was lost
                else:
                    self.why_ended = entry.error or self.why_ended
                    if (why := self.why_ended or error) is None:
                        return
                    state.end(entry, "failed" if why else "ok", duration_ms, why)
                    is_sent = True
                    self._is_over = yield from seen.store(state)
            except OUTAGES:
                if not self.remaining():
                    raise
                yield Sleep(_AGAIN_SECONDS)
            if not self._is_over:
                yield pause_after(attempts)

    def _is_own(self, entry: Entry) -> bool:
        return (entry.lease, entry.started_ms) == (self._entry.lease, self._entry.started_ms)

    def _record_block(self, error: BaseException | None) -> Steps[None]:
        """An interruption, such as Ctrl-C or a cancellation, records nothing: the run counts as dead."""
        if self._is_of_parent:
            return
        if error is None:
            yield from self._record_outcome("")
        elif is_failure(error):
            with suppress(NotHeld, *OUTAGES):  # the block's own exception says more
                yield from self._record_outcome(error_text(error))
        else:
            self._is_interrupted = True
            self._limit.cancel()
            yield from self._record_if_ended()

    def _check_entry(self, *, is_async: bool) -> None:
        """Also raises NotHeld if the run is over."""
        self._check_block(is_async=is_async)
        if not self.remaining():
            raise NotHeld(self.key)

    def _abandon(self) -> None:
        self._limit.cancel()
        super()._abandon()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: object) -> None:
        """Raises NotHeld if the run counts as dead."""
        try:
            try:
                self._client.lowlevel.run(self._record_block(error))
            finally:
                with suppress(NotHeld):
                    self._held.__exit__(kind)
        except BaseException:
            self._abandon()
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _: object
    ) -> None:
        try:
            try:
                await self._client.lowlevel.run(self._record_block(error))
            except BaseException as raised:
                # This raises NotHeld if the lost claim has cancelled the record.
                await self._held.__aexit__(type(raised))
                raise
            with suppress(NotHeld) if self._is_over else nullcontext():
                await self._held.__aexit__(kind)
        except BaseException:
            self._abandon()
            raise


def claim(
    client: Any, seen: Seen, state: JobState, entry: Entry, ttl_seconds: float, max_seconds: float
) -> Steps[Run[Any] | None]:
    """Stores the state together with a new run. Returns None if somebody else was faster."""
    held = new_lock(
        client,
        seen.path + STATE,
        partial(_Claim, seen, state, entry),
        kind="claim",
        reentrant=False,
        ttl_seconds=ttl_seconds,
        wait_seconds=float("inf"),
        on_lost=None,
    )
    try:
        held = yield Do(held.acquire)
    except HeldByAnother, NotHeld:
        return None
    try:
        return Run(client, seen.path, held, max_seconds)
    except BaseException:  # nobody gets the run, so nobody could end its claim
        held._abandon_hold()
        raise


class _Claim(Contender):
    """The key of a run. Nobody waits for it."""

    is_in_line = False
    is_patient = False

    def __init__(
        self,
        seen: Seen,
        state: JobState,
        entry: Entry,
        name: bytes,
        value: bytes,
        lease: KeptLease,
        timeout_seconds: float,
    ) -> None:
        super().__init__(name, value, lease, timeout_seconds)
        self.entry = replace(entry, lease=self.key.rpartition(b"/")[2].decode())
        claimed = replace(state, running=[*state.running, self.entry])
        puts = Operation.put(name, claimed.encode()), Operation.put(self.key, b"", lease=lease.id)
        self._tree = Tree((seen.is_unchanged(),), puts)

    def wait_for_turn(self, seconds_left: Callable[[], float]) -> Steps[None]:
        # It waits for the answer as long as the lease lasts, because a claim without an answer is a dead run.
        try:
            claimed = yield Ask(transaction_call(self._tree), self._answer_seconds(seconds_left()))
        except LeaseNotFound:
            raise NotHeld(self.key) from None
        if not claimed.succeeded:
            raise HeldByAnother(self._rivals)
        self.token = self.revision = claimed.revision
