"""A job that a worker has claimed, and the rules of its outcome.

May know: steps. `Job` has a lease of its own, as take() gives it. A worker's jobs share a lease, so
`queue_worker_job.py` replaces the methods that end the claim.
"""

import math
from contextlib import nullcontext, suppress
from typing import Any, Final

from kvstore.client import both
from kvstore.client.arguments import Seconds, to_seconds, wrong
from kvstore.client.both import AnyClient
from kvstore.client.callbacks import error_text
from kvstore.client.errors import NotHeld
from kvstore.client.logger import client_log
from kvstore.client.ops.txn import Operation, encoded_writes
from kvstore.client.steps import FOREVER, Steps
from kvstore.errors import AssentError
from kvstore.protocol import recipes
from kvstore.protocol.recipes import death_of
from kvstore.recipes.lease_holding_base import Held
from kvstore.recipes.queue_claim import Outcome, Taken
from kvstore.recipes.recipe_base import Do, commit
from kvstore.recipes.time_limit import TimeLimit
lazy from kvstore.recipes.queue import Queue

NO_OUTCOME: Final = "its last worker died, lost its claim or gave the job back"
_FULL_SECONDS: Final = 1.0  # the least delay of a job that would have died in a full store
_INTERRUPTED_SECONDS: Final = 2.0  # for the request that delays an interrupted job


def milliseconds(name: str, given: Seconds) -> int:
    """Checks a wait or a delay."""
    seconds = to_seconds(name, given)
    if not 0 <= seconds <= FOREVER:
        raise ValueError(wrong(name, seconds, f"a number of seconds from 0 to {FOREVER:.0f}"))
    return math.ceil(1000 * seconds)


class Job(Held[AnyClient]):
    """A job that one worker has claimed: `with job`, or done(), fail() and give_back().

    At the end of the block the job is done, or has failed if an exception was raised. An interrupt or a
    cancellation gives it back, from its second attempt on with the delay of a failure. Once `lost` is set,
    the job stays in the queue, and the end of the block raises NotHeld. The body of an `async with` is
    cancelled then.

    `id` is what put() returned. A job of the queue `dead` has its `last_error` and its `failed_attempts`.
    """

    def __init__(self, queue: Queue[AnyClient], held: Any, taken: Taken, *, began_full: bool) -> None:
        """`began_full`: its last attempt began in a full store, so a failure is not its own doing."""
        self.key = queue._folders.jobs + taken.id
        super().__init__(queue._client, self.key, held)
        self.value, self.attempt = taken.value, taken.attempt  # the first attempt is number 1
        self.id = taken.id.decode(errors="replace")
        self.failed_attempts, self.last_error = death_of(taken.death) if taken.death else (0, "")
        self._queue, self._id, self._began_full = queue, taken.id, began_full
        self._is_over = False  # done, failed, or given back
        self._refusal = ""  # why the last done() has not made its writes
        self._limit = TimeLimit(self._client, queue._max_seconds, self._end_late)

    def __repr__(self) -> str:
        return f"<Job {self.id!r} of {self._queue!r}, attempt {self.attempt}>"

    def remaining(self) -> float:
        """Returns the seconds for which no other worker gets the job."""
        seconds = min(super().remaining(), self._limit.left())
        return 0.0 if seconds <= 0 or self._is_ending else seconds

    @both.steps
    def done(self, *writes: Operation) -> Steps[None]:
        """Deletes the job, and makes these puts and deletes in the same revision.

        Raises NotHeld, writes nothing and leaves the job to others, if the claim was lost. It waits for the
        cluster as long as the claim lasts. Without writes, any other error ends the claim, and the job may
        still exist. With writes, the job stays held, and has failed unless another done() follows.
        """
        is_kept = False
        try:
            yield from self._delete(writes)
        except BaseException as error:
            if is_kept := bool(writes) and not isinstance(error, NotHeld):
                self._refusal = error_text(error)
            raise
        finally:
            if not is_kept:
                yield from self._end_claim()

    @both.steps
    def give_back(self, *, is_attempt: bool = True, delay_seconds: Seconds = 0.0) -> Steps[None]:
        """Lets another worker take the job, now or after `delay_seconds`.

        Without `is_attempt`, this attempt does not count.
        """
        delay_ms = milliseconds("delay_seconds", delay_seconds)
        was_over, self._is_over = self._is_over, True
        try:
            if not was_over and (delay_ms or not is_attempt):
                yield from self._send(Outcome(recipes.LATER if is_attempt else recipes.UNSEEN, delay_ms))
        finally:
            yield from self._end_claim()

    @both.steps
    def fail(self, error: str | BaseException = "", *, is_final: bool = False) -> Steps[None]:
        """Lets the job wait for its next attempt. After its last one, or with `is_final`, it moves the job to
        the dead ones with the `error`.

        Raises NotHeld if the claim was lost. After any other error, the job may be free at once.
        """
        try:
            text = error_text(error) if isinstance(error, BaseException) else str(error)
            yield from self._end_with(self._after_failure(text, is_final=is_final))
            self._is_over = True
        finally:
            yield from self._end_claim()

    # -- outcomes ----------------------------------------------------------------------------------------

    def _after_failure(self, error: str, *, is_final: bool = False) -> Outcome:
        delay_ms = self._queue._delay_ms(self.attempt)
        if self._began_full and not is_final:
            return Outcome(recipes.UNSEEN, max(delay_ms, math.ceil(1000 * _FULL_SECONDS)))
        if is_final or self.attempt >= self._queue._max_attempts:
            return Outcome.dead(self.attempt, error)
        return Outcome(recipes.LATER, delay_ms) if delay_ms else Outcome(recipes.BACK)

    def _delete(self, writes: tuple[Operation, ...] = ()) -> Steps[None]:
        """Outlasts an outage for as long as the claim does, because the work would be done again."""
        encoded = encoded_writes(writes)
        seconds = max(self._held.remaining(), self._client.lowlevel.timeout_seconds)
        if self._is_of_parent:  # the claim stays, or the parent would take its end for a loss
            names = self._queue._folders
            keys = self.key, names.mark_note(self._id), *(prefix + self._id for prefix in names.notes)
            was_held = bool((yield from commit((self.is_held(),), (*map(Operation.delete, keys), *writes))))
        elif self._is_given_up:
            was_held = False
        elif writes:
            was_held = yield from self._send_writes(encoded, seconds)
        else:
            was_held = yield from self._send(Outcome(recipes.DONE), seconds)
        if not was_held:
            raise NotHeld(self._held.key)
        self._is_over = True

    def _end_with(
        self, outcome: Outcome, seconds: float | None = None, *, is_late: bool = False
    ) -> Steps[None]:
        """The timer of a late job acts beside the worker. Whichever comes first ends the claim."""
        if self._is_given_up or not (yield from self._send(outcome, seconds, is_late=is_late)):
            raise NotHeld(self._held.key)

    def _renew_limit(self) -> None:
        self._limit.cancel()
        self._limit = TimeLimit(self._client, self._queue._max_seconds, self._end_late)
        self._limit.start()

    def _end_late(self) -> Steps[None]:
        """The claim ends in the transaction that moves the job, so that done() cannot succeed after it."""
        if self._is_over or not self._held.remaining():
            return
        client_log().error("event=job_too_long key=%r", self.key)
        error = f"ended at its limit of {self._limit.seconds:g} s"
        try:
            with suppress(AssentError):  # the job is free when the claim has expired
                yield from self._end_with(self._after_failure(error), is_late=True)
        finally:
            self._lose(error)

    def _settle(self, kind: type[BaseException] | None, raised: tuple[Any, ...]) -> Steps[None]:
        """Deletes or delays the job at the end of its block."""
        if self._is_over or self._is_of_parent:
            return
        if kind is None and not self._refusal:
            yield from self._delete()
        elif not self._held.remaining():
            return
        elif kind is None or issubclass(kind, Exception):
            yield from self._end_quietly(
                self._after_failure(error_text(raised[0]) if kind else self._refusal)
            )
        elif 1 < self.attempt < self._queue._max_attempts and kind is not GeneratorExit:
            # Work that always times out would be first again at once, and hold up all other jobs.
            yield from self._end_quietly(self._after_failure(""), _INTERRUPTED_SECONDS)

    def _end_quietly(self, outcome: Outcome, seconds: float | None = None) -> Steps[None]:
        """The exception of the body is the one that the program has to see."""
        try:
            yield from self._end_with(outcome, seconds)
            self._is_over = True
        except AssentError as error:
            client_log().warning("event=job_not_delayed key=%r error=%r", self.key, error)

    # -- the claim ---------------------------------------------------------------------------------------

    @property
    def _is_ending(self) -> bool:
        """Whether its end is on its way, and may have freed it already."""
        return bool(self._held._contender.is_ending)

    def _send(self, outcome: Outcome, seconds: float | None = None, *, is_late: bool = False) -> Steps[bool]:
        """Ends the claim. Returns False if it was gone."""
        was_held: bool = yield from self._held._contender.finish(outcome, seconds, ends_lease=not is_late)
        return was_held

    def _send_writes(self, encoded: bytes, seconds: float) -> Steps[bool]:
        was_held: bool = yield from self._held._contender.finish_with(encoded, seconds)
        return was_held

    def _lose(self, reason: str) -> None:
        self._held._shared_hold.lose(reason)

    def _end_claim(self) -> Steps[None]:
        self._limit.cancel()
        try:
            yield Do(self._held.release)
        except NotHeld:
            pass  # the job is deleted, or free already

    def _abandon(self) -> None:
        self._limit.cancel()
        super()._abandon()

    def __exit__(self, kind: type[BaseException] | None, *raised: Any) -> None:
        """Raises NotHeld if the claim was lost before the job was deleted."""
        try:
            self._limit.cancel()
            try:
                self._client.lowlevel.run(self._settle(kind, raised))
            except BaseException as error:
                self._held.__exit__(type(error))
                raise
            with suppress(NotHeld) if self._is_over else nullcontext():
                self._held.__exit__(kind)
        except BaseException:
            self._abandon()
            raise

    async def __aexit__(self, kind: type[BaseException] | None, *raised: Any) -> None:
        try:
            self._limit.cancel()
            try:
                await self._client.lowlevel.run(self._settle(kind, raised))
            except BaseException as error:
                await self._held.__aexit__(type(error))  # raises NotHeld if the lost claim has cancelled that
                raise
            with suppress(NotHeld) if self._is_over else nullcontext():
                await self._held.__aexit__(kind)
        except BaseException:
            self._abandon()
            raise
