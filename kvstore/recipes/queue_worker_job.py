"""The jobs of a worker: claims that share a lease, and whose ends go out in batches.

May know: jobs and steps. A handler, its time limit and the worker's stop may each try to end a claim. The
first one wins, and puts the end into the worker's outbox.
"""

import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Self

from kvstore.base.codes import DONE_WITH
from kvstore.client.both import AnyClient
from kvstore.client.callbacks import error_text
from kvstore.client.engine.leasing.keepalive import BaseLease
from kvstore.client.errors import NotHeld
from kvstore.client.logger import client_log, log_loss
from kvstore.client.ops.recipes import decided, recipe_call
from kvstore.client.ops.txn import Compare
from kvstore.client.steps import Steps
from kvstore.errors import AssentError, OutcomeUnknown
from kvstore.protocol import recipes
from kvstore.recipes.background_steps import Bell
from kvstore.recipes.queue_claim import Outcome
from kvstore.recipes.queue_job import Job
from kvstore.recipes.recipe_base import Deadline

_DONE: Final = Outcome(recipes.DONE)


class Outbox:
    """The ends that wait for the worker's next command, the oldest first. Only the worker removes any."""

    def __init__(self, client: Any, wake: Bell) -> None:
        self.claims: list[SharedClaim] = []
        self.mutex = threading.Lock()  # guards `is_ending` of all claims
        self.wake = wake  # the worker
        self.answered = Bell(client)


class SharedClaim:
    """One claim of a worker's lease."""

    outcome: Outcome  # once it is in the outbox

    def __init__(self, outbox: Outbox, lease: BaseLease, job_key: bytes, job_id: bytes, token: int) -> None:
        self.outbox, self.lease, self.job_id, self.token = outbox, lease, job_id, token
        self.key = job_key + recipes.CLAIM
        self.lost = outbox.wake.make_event()
        self.cancel: Callable[[], object] | None = None  # the task of its handler
        self.is_ending = False
        self.outcome_if_lost: Outcome | None = None  # in case its end with writes is refused
        self.was_held: bool | None = None  # the answer to its end
        self.doubt: AssentError | None = None  # why its end may have been applied without an answer

    def remaining(self) -> float:
        return 0.0 if self.was_held is not None or self.lost.is_set() else self.lease.remaining()

    def is_held(self) -> Compare:
        return Compare.is_held(self.key, self.token)

    def begin_end(self) -> bool:
        with self.outbox.mutex:
            was_ending, self.is_ending = self.is_ending, True
        return not was_ending

    def end(self, outcome: Outcome) -> bool:
        """Returns False if another end came first."""
        with self.outbox.mutex:
            if self.is_ending:
                return False
            self.is_ending, self.outcome = True, outcome
            self.outbox.claims.append(self)
        self.outbox.wake.ring()
        return True

    def take_away(self, reason: str, outcome: Outcome) -> None:
        """Ends the claim for a handler that may still run. The lease would renew it otherwise."""
        self.outcome_if_lost = outcome
        self.lose(reason)
        self.end(outcome)

    def note_answer(self, was_held: bool) -> None:
        self.was_held = was_held
        if was_held:
            self.outcome.log(self.key)
        elif self.doubt is None and not self.lost.is_set():
            log_loss("event=claim_lost key=%r reason=%r", self.key, "it was gone before the job's end")

    def lose(self, reason: str) -> None:
        """Tells the handler that another worker may get the job."""
        if not self.lost.is_set():
            self.lost.set()
            if reason:
                log_loss("event=claim_lost key=%r reason=%r", self.key, reason)
            if self.cancel is not None:
                self.cancel()


class WorkerJob(Job[AnyClient]):
    """A job that a handler gets. The handler's end is the end of its block."""

    _held: SharedClaim
    after_limit: Callable[[WorkerJob], Steps[None]]  # once its handler is started

    def conclude(self, failure: BaseException | None) -> None:
        """Ends the job after its handler, and does not wait for the cluster."""
        claim = self._held
        claim.cancel = None
        self._limit.cancel()
        if failure is not None and (isinstance(failure, Exception) or not claim.lost.is_set()):
            client_log().error("event=job_failed key=%r attempt=%d", self.key, self.attempt, exc_info=failure)
        elif self._refusal and not self._is_over:
            client_log().error("event=job_failed key=%r error=%r", self.key, self._refusal)
        if claim.lost.is_set():  # the handler may have returned early
            return
        error = self._refusal if failure is None else error_text(failure)
        if not (error or self.remaining()):
            error = "its time was over"
        claim.end(self._after_failure(error) if error else _DONE)

    def _end_late(self) -> Steps[None]:
        yield from super()._end_late()
        yield from self.after_limit(self)

    @property
    def _is_of_parent(self) -> bool:
        return self._held.lease._is_of_parent

    @property
    def _is_ending(self) -> bool:
        return self._held.is_ending

    def _send(self, outcome: Outcome, seconds: float | None = None, *, is_late: bool = False) -> Steps[bool]:
        claim = self._held
        if self._is_of_parent or not claim.end(outcome):
            return False
        deadline = Deadline(self._client, seconds or self._client.lowlevel.timeout_seconds)
        yield from claim.outbox.answered.wait_until(lambda: claim.was_held is not None, deadline.left)
        if claim.was_held is None:
            raise OutcomeUnknown("the cluster has not answered yet: the worker goes on sending the job's end")
        if not claim.was_held and claim.doubt is not None:
            raise claim.doubt
        return claim.was_held

    def _send_writes(self, encoded: bytes, seconds: float) -> Steps[bool]:
        """These have a revision of their own, so that a refusal fails no other job."""
        claim = self._held
        if not claim.begin_end():
            return False
        recipe = self._queue
        arguments = recipe._name, claim.lease.id, claim.job_id, claim.token, 0, encoded
        try:
            make_call = partial(recipe_call, DONE_WITH, *arguments)
            result = yield from decided(make_call, seconds, version=recipes.WORKERS_VERSION)
        except BaseException:
            claim.is_ending = False
            if claim.outcome_if_lost is not None:
                claim.end(claim.outcome_if_lost)
            raise
        was_held: bool = result[2]
        claim.was_held = was_held
        return was_held

    def _lose(self, reason: str) -> None:
        self._held.take_away(reason, self._after_failure(reason))

    def _end_claim(self) -> Steps[None]:
        """The time limit goes on until the handler ends, for the sake of its slot."""
        if self._held.remaining():
            self._held.end(Outcome(recipes.BACK))
        yield from ()

    def __enter__(self) -> Self:
        if not self.remaining():
            raise NotHeld(self._held.key)
        return self

    def __exit__(self, kind: type[BaseException] | None, *raised: Any) -> None:
        self._client.lowlevel.run(self._settle(kind, raised))

    async def __aenter__(self) -> Self:
        return self.__enter__()

    async def __aexit__(self, kind: type[BaseException] | None, *raised: Any) -> None:
        await self._client.lowlevel.run(self._settle(kind, raised))
