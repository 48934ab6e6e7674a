"""Runs the handlers of a worker: in a pool of threads for a `Client`, and in tasks for an `AsyncClient`.

May know: threads, tasks and a worker's jobs. Whatever a handler raises is the failure of its job.
"""

import asyncio
import threading
from collections.abc import Callable
from inspect import isasyncgen, isawaitable, iscoroutine, isgenerator
from queue import SimpleQueue
from typing import Any, Final

from kvstore.client.logger import client_log
from kvstore.client.signals import ends_program
from kvstore.client.steps import Steps
from kvstore.protocol import recipes
from kvstore.recipes.background_steps import Bell
from kvstore.recipes.queue_claim import Outcome
from kvstore.recipes.queue_worker_job import WorkerJob
from kvstore.recipes.recipe_base import Deadline

_OVERDUE_SECONDS: Final = 3.0  # after its time limit, for which a handler keeps its slot


class Slots:
    """A job's end is in the outbox before the job leaves `running`, so its slot is never free too early."""

    def __init__(self, handle: Callable[[Any], object], size: int, wake: Bell) -> None:
        self.running: dict[WorkerJob, object] = {}  # each with its thread or task, once that has begun
        self._overdue: set[WorkerJob] = set()  # their handlers still run, without a slot. At most `size`
        self._blocking: set[WorkerJob] = set()  # further ones, which keep their slots
        self._handle, self._size, self._wake = handle, size, wake
        self._mutex = threading.Lock()  # guards the move from `running` to `_overdue`

    @property
    def free(self) -> int:
        return self._size - len(self.running)

    @property
    def are_blocked(self) -> bool:
        """Whether each slot has a handler that hangs."""
        return len(self._blocking) == self._size

    def start(self, job: WorkerJob) -> None:
        self.running[job] = None
        job.after_limit = self._take_slot
        job._limit.start()

    def close(self) -> None:
        """No job is started any more."""

    def _take_slot(self, job: WorkerJob) -> Steps[None]:
        """Handlers that hang would stop the worker for good."""
        deadline = Deadline(job._client, _OVERDUE_SECONDS)
        yield from self._wake.wait_until(lambda: job not in self.running, deadline.left)
        with self._mutex:
            if job not in self.running:
                return
            if is_freed := len(self._overdue) < self._size:
                self._overdue.add(job)
                del self.running[job]
            else:
                self._blocking.add(job)
        client_log().error("event=job_hangs key=%r slot=%s", job.key, "freed" if is_freed else "blocked")
        self._wake.ring()

    def _conclude(self, job: WorkerJob, failure: BaseException | None) -> None:
        try:
            job.conclude(failure)
        finally:
            with self._mutex:
                self.running.pop(job, None)
                self._overdue.discard(job)
                self._blocking.discard(job)
            self._wake.ring()


class Threads(Slots):
    """Its threads last, so a handler can keep a connection in each. They are daemons, unlike those of
    ThreadPoolExecutor, so that a handler which hangs does not keep a stopped program alive."""

    def __init__(self, handle: Callable[[Any], object], size: int, wake: Bell) -> None:
        super().__init__(handle, size, wake)
        self._jobs: SimpleQueue[WorkerJob | None] = SimpleQueue()
        self._threads = 0

    def start(self, job: WorkerJob) -> None:
        if self._threads <= len(self.running) + len(self._overdue):
            threading.Thread(target=self._serve, name="assent-job", daemon=True).start()
            self._threads += 1
        super().start(job)
        self._jobs.put(job)

    def close(self) -> None:
        for _ in range(self._threads):
            self._jobs.put(None)

    def _serve(self) -> None:
        while (job := self._jobs.get()) is not None:
            self._run(job)
            del job  # an idle thread would keep its value

    def _run(self, job: WorkerJob) -> None:
        self.running[job] = threading.current_thread()
        try:
            _check_finished(self._handle(job))
        except BaseException as error:
            self._conclude(job, error)
        else:
            self._conclude(job, None)


class Tasks(Slots):
    def start(self, job: WorkerJob) -> None:
        super().start(job)
        running = self._run(job, asyncio.current_task())
        asyncio.create_task(running, name="assent-job", eager_start=True)  # noqa: RUF006 (see `running`)

    async def _run(self, job: WorkerJob, worker: asyncio.Task[Any] | None) -> None:
        task = self.running[job] = asyncio.current_task()
        assert task is not None
        job._held.cancel = task.cancel
        failure = None
        try:
            result = self._handle(job)
            _check_finished(await result if isawaitable(result) else result)
        except GeneratorExit:  # its event loop is closed
            raise
        except BaseException as error:
            failure = error
        if task.cancelling() and worker is not None and worker.cancelling():  # as asyncio.run() ends
            job._held.take_away("", Outcome(recipes.UNSEEN))
        self._conclude(job, failure)
        if failure is not None and ends_program(failure):
            raise failure


def _check_finished(result: object) -> None:
    """A lambda, or a missing `await`, can hide work that has not begun. Its job must not count as done."""
    if result is not None and (iscoroutine(result) or isgenerator(result) or isasyncgen(result)):
        if iscoroutine(result):
            result.close()
        raise TypeError(f"the handler returned a {type(result).__name__}, which nothing would run")
