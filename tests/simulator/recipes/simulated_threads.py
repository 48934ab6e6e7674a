"""Runs the Python client's own `Worker` on the simulated clock: its steps, its jobs and their time limits.

Only what waits in production is replaced: threads, events, the clock, and the renewal of the lease.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from kvstore.client.ops.leases import grant_call, revoke_call
from kvstore.client.steps import FOREVER, Ask, Sleep, Steps
from kvstore.errors import AssentError
from kvstore.recipes import background_steps, queue_worker, recipe_base, time_limit
from kvstore.recipes.queue_slots import Slots
from kvstore.recipes.queue_worker_job import WorkerJob
from tests.simulator.clocks import Schedule
from tests.simulator.locks.judge import Attempt
from tests.simulator.locks.programs import TIMEOUT_SECONDS, Lease
from tests.simulator.recipes.programs import Sender
from tests.simulator.tracing import Violation

LATE_SECONDS = 1e-6  # of each timer, or rounding would wake it just too early, again and again


@contextmanager
def simulated_threads(schedule: Schedule) -> Iterator[None]:
    clock, numbers = SimpleNamespace(monotonic=lambda: schedule.now), count()
    hosts: dict[Host, None] = {}

    def new_thread(host: Host, make_steps: Callable[[], Steps[None]], name: str) -> Thread:
        hosts[host] = None
        return Thread(host, make_steps)

    with ExitStack() as stack:
        stack.enter_context(patch.multiple(queue_worker, time=clock, Background=new_thread, Threads=Handlers))
        stack.enter_context(patch.multiple(time_limit, time=clock, Background=new_thread))
        stack.enter_context(patch.multiple(recipe_base, time=clock))
        stack.enter_context(patch.multiple(background_steps, event_class=lambda: partial(Event, numbers)))
        try:
            yield
        finally:
            for host in hosts:
                host.close()


class Event:
    def __init__(self, numbers: Iterator[int]) -> None:
        self._number, self._is_set = next(numbers), False
        self.on_set: Callable[[], None] = lambda: None

    def __hash__(self) -> int:
        """A bell rings a set of events, whose order must not depend on addresses."""
        return self._number

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        self._is_set = True
        self.on_set()

    def clear(self) -> None:
        self._is_set = False


class Thread:
    def __init__(self, host: Host, make_steps: Callable[[], Steps[None]]) -> None:
        self._host, self._make_steps, self._has_begun = host, make_steps, False

    def ensure(self) -> None:
        if not self._has_begun:
            self._has_begun = True
            self._host.start(self._make_steps())

    def cancel(self) -> None:
        """A thread ends with its steps."""


class Handlers(Slots):
    """A handler is a generator of steps."""

    def start(self, job: WorkerJob) -> None:
        if len(self.running) >= self._size:
            raise Violation(f"a worker begins {job} without a free slot")
        super().start(job)
        job._client.start(self._run(job))

    def _run(self, job: WorkerJob) -> Steps[None]:
        try:
            yield from self._handle(job)
        except (AssentError, TimeoutError) as error:
            self._conclude(job, error)
        else:
            self._conclude(job, None)


class Host(Sender):
    """The process of one worker, and its client. It borrows the connections of another process."""

    def __init__(self, process: Sender) -> None:
        self._schedule, self._client = process._schedule, process._client
        self.is_killed = False
        self._threads: list[Steps[None]] = []

    @property
    def lowlevel(self) -> Any:
        """A method of a recipe returns its steps to the caller, which is a generator itself."""
        return SimpleNamespace(run=lambda steps: steps, timeout_seconds=TIMEOUT_SECONDS)

    def start(self, steps: Steps[None]) -> None:
        self._threads.append(steps)
        self._schedule.after(0.0, partial(self.run, steps))

    def close(self) -> None:
        """Called after the run. The garbage collector would run each `finally` at a time of its own."""
        self.is_killed = True
        for steps in self._threads:
            steps.close()

    def run(self, steps: Steps[None], outcome: Any = None, error: Exception | None = None) -> None:
        if not self.is_killed:
            super().run(steps, outcome, error)

    def _carry_out(self, step: Any, steps: Steps[None]) -> None:
        if isinstance(step, background_steps.Wait):
            self._wait(step.event, step.seconds, steps)
        elif isinstance(step, recipe_base.Do):
            self.start(self._call(step.method(), steps))
        else:
            super()._carry_out(step, steps)

    def _wait(self, event: Event, seconds: float, steps: Steps[None]) -> None:
        waiting = [steps]

        def wake() -> None:
            if waiting:
                self._schedule.after(0.0, partial(self.run, waiting.pop()))

        event.on_set = wake
        if event.is_set():
            wake()
        elif seconds < FOREVER:
            self._schedule.after(seconds + LATE_SECONDS, wake)

    def _call(self, called: Steps[Any], caller: Steps[None]) -> Steps[None]:
        try:
            outcome = yield from called
        except AssentError as error:
            self.run(caller, None, error)
        else:
            self.run(caller, outcome)

    def lease(self, ttl_seconds: float, *, on_lost: Callable[[], None]) -> Steps[WorkerLease]:
        attempt, asked_at = Attempt("worker", b"", 0), self._schedule.now
        attempt.lease = (yield Ask(grant_call(int(ttl_seconds)), TIMEOUT_SECONDS)).id
        attempt.renewed(asked_at, ttl_seconds)
        lease = WorkerLease(self, attempt)
        self.start(lease.keep())
        self.start(lease.tell_loss(on_lost))
        return lease


class WorkerLease(Lease):
    _held, _is_of_parent, _is_stopped, _is_cleared = None, False, False, False

    def __init__(self, host: Host, attempt: Attempt) -> None:
        super().__init__(attempt, lambda: host._schedule.now, is_patient=False)
        self._host = host

    def tell_loss(self, on_lost: Callable[[], None]) -> Steps[None]:
        while self.remaining():
            yield Sleep(self.remaining() + LATE_SECONDS)
        self.is_kept = False
        if not self._is_stopped:
            on_lost()

    def _stop(self) -> None:
        self.is_kept, self._is_stopped = False, True

    def _give_up(self) -> None:
        self._stop()
        if not self._is_cleared:
            self._host.start(self._revoke_quietly())

    def _revoke_quietly(self) -> Steps[None]:
        with suppress(AssentError):
            yield Ask(revoke_call(self.id), TIMEOUT_SECONDS)
