"""A program that runs `Queue.work()`, and is deployed anew or killed again and again."""

import math
from collections.abc import Callable

from kvstore.client.errors import NotHeld
from kvstore.client.ops.txn import Operation
from kvstore.client.steps import FOREVER, Sleep, Steps
from kvstore.errors import QuotaExceeded
from kvstore.recipes.queue import Queue
from kvstore.recipes.queue_worker import Worker
from kvstore.recipes.queue_worker_job import SharedClaim, WorkerJob
from tests.simulator.locks.programs import HOLD_SECONDS, TTL_SECONDS
from tests.simulator.recipes.judges import QUEUE, RESULTS, HoldJudge
from tests.simulator.recipes.programs import Program
from tests.simulator.recipes.simulated_threads import Host
from tests.unit.kvstore.state_machine.recipes.plain_recipes import DONE

LIFE_SECONDS = 4.0  # the mean time for which a worker runs
LOOK_SECONDS = 0.25
KILLS = 0.15  # the share of workers that do not stop by themselves


class Hold:
    """Counts for as long as the job tells its handler that no other worker gets it."""

    def __init__(self, job: WorkerJob) -> None:
        self._job = job

    def __repr__(self) -> str:
        return f"{self._job} with the token {self._job.token}"

    @property
    def valid_until(self) -> float:
        return math.inf if self._job.remaining() else 0.0


class Deployment(Program):
    """Is served whenever one of its jobs is done."""

    _judge: HoldJudge
    rest_seconds, version = 0.1, 7

    def _act(self) -> Steps[str]:
        rng, host = self._rng, Host(self._process)
        limits = {"max_attempts": rng.choice([None, 3]), "max_seconds": rng.choice([None, None, 0.4])}
        queue = Queue(host, QUEUE, ttl_seconds=TTL_SECONDS, retry_seconds=rng.choice([0, 0.2]), **limits)
        handle = lambda job: self._handle(job)  # noqa: E731 (work() refuses a generator function)
        worker = yield from queue.work(handle, concurrency=rng.choice([1, 3, 8]))
        until = self._schedule.now + rng.expovariate(1 / LIFE_SECONDS)
        yield from self._sleep_until(lambda: self._schedule.now > until or self._workload.is_closing)
        if rng.random() < KILLS:
            host.is_killed = True
            self._counts["recipe worker killed"] += 1
            return ""
        errors: list[Exception | None] = []
        host.start(self._stop(worker, errors))
        yield from self._sleep_until(lambda: bool(errors))
        if errors[0]:
            raise errors[0]
        self._counts["recipe worker stopped"] += 1
        return ""

    def _sleep_until(self, is_met: Callable[[], bool]) -> Steps[None]:
        while not is_met():
            yield Sleep(LOOK_SECONDS)

    def _stop(self, worker: Worker, errors: list[Exception | None]) -> Steps[None]:
        try:
            yield from worker.stop(wait_seconds=self._rng.choice([0.0, 0.05, 2.0]))
            yield from worker.wait()
        except Exception as error:
            errors.append(error)
        else:
            errors.append(None)

    def _handle(self, job: WorkerJob) -> Steps[None]:
        hold, job_id, rng = Hold(job), job.id.encode(), self._rng
        self._judge.enter(hold, job_id, 1)
        yield Sleep(rng.choice(HOLD_SECONDS))
        self._judge.leave(hold)
        ending = rng.choice(["return"] * 4 + ["write"] * 4 + ["raise", "later", "never"])
        if ending == "write":
            yield from self._write(job, job_id)
        elif ending == "later":
            yield from job.give_back(is_attempt=rng.random() < 0.5, delay_seconds=rng.choice([0, 0.3]))
        elif ending == "never":
            yield from job.fail("failed", is_final=True)
        elif ending == "raise":
            raise TimeoutError("the handler has failed")
        else:
            self._judge.maybe_done[job_id] += 1
            job._client.start(self._follow(job._held))

    def _write(self, job: WorkerJob, job_id: bytes) -> Steps[None]:
        """After a refusal, the handler's end fails the job."""
        ttl_seconds = self._rng.choice([None, TTL_SECONDS, TTL_SECONDS])
        result = Operation.put(RESULTS + job_id, bytes(400), ttl_seconds=ttl_seconds)
        others = Operation.put(b"/r/ttl/a", b"", ttl_seconds=TTL_SECONDS), Operation.delete(b"/r/ttl/b")
        self._judge.maybe_done[job_id] += 1
        try:
            yield from job.done(result, *others[: self._rng.randrange(3)])
        except (NotHeld, QuotaExceeded) as error:
            self._judge.maybe_done[job_id] -= 1
            self._counts[f"recipe result {'of a lost job' if isinstance(error, NotHeld) else 'refused'}"] += 1
        else:
            self._note_done(job_id, has_result=True)

    def _follow(self, claim: SharedClaim) -> Steps[None]:
        """A handler that returns does not hear what has become of its job."""
        yield from claim.outbox.answered.wait_until(lambda: claim.was_held is not None, lambda: FOREVER)
        if claim.was_held and claim.outcome.how == DONE:
            self._note_done(claim.job_id, has_result=False)
        elif claim.doubt is None:
            self._judge.maybe_done[claim.job_id] -= 1

    def _note_done(self, job_id: bytes, *, has_result: bool) -> None:
        self._judge.note_done(job_id, has_result=has_result)
        self._counts[f"recipe job done {'with a result' if has_result else 'in a batch'}"] += 1
        self.served += 1
