"""A job that is due again and again, and that one of any number of workers runs each time.

May know: steps, watches, and the keys, state and runs of a job (`job_keys.py` lists the keys). Each worker
sleeps until the next due time or until a key of the job changes, and then tries to claim a run. So an idle
schedule sends no requests.

All workers follow the stored plan, and a worker stores its own plan when it starts. A worker with another
plan than the stored one challenges that now and then, and a worker that has the stored plan answers. Without
an answer, the challenger stores its own. So a plan does not outlive its workers for long.
"""

from __future__ import annotations

import asyncio
import math
import os
import socket
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from datetime import timedelta
from typing import Any, Final, Literal, TypeVar

from kvstore.client.arguments import check_seconds, wrong
from kvstore.client.errors import ClusterMismatch, KeyRefused, NotHeld, RevisionWentBack
from kvstore.client.fork import OfOneProcess, register
from kvstore.client.logger import client_log
from kvstore.client.steps import Steps
from kvstore.client_lease_clock import lease_now
from kvstore.errors import AssentError, ClientClosed
from kvstore.recipes.background_steps import Background, Bell
from kvstore.recipes.cluster_clock import clock_of
from kvstore.recipes.job_function import Call, JobFunction
from kvstore.recipes.job_keys import CLOCK, job_path, look
from kvstore.recipes.job_run import OUTAGES, Run, claim
from kvstore.recipes.job_state import MOST_CHARACTERS, MOST_RUNS, JobState, Plan
from kvstore.recipes.job_watches import Listener
from kvstore.recipes.recipe_base import Deadline, Face, Recipe, both_faces, is_awaited, pause_after
from kvstore.recipes.time_limit import checked_limit
from kvstore.recipes.timetable import MOST_SECONDS, Timetable

LOOK_SECONDS: Final = 30.0  # the longest sleep, because timers stand still while a machine is suspended
AGAIN_SECONDS: Final = 0.5  # the pause after an outage
REFUSED_SECONDS: Final = 10.0  # the pause after any other error

Function = TypeVar("Function", bound=Callable[..., Any])


class Schedule(Recipe[Face], OfOneProcess):
    """A job that one of all workers runs at each due time: `@Schedule(client, name, when)` before a function.

    `when` is an interval in seconds or as a timedelta, or a cron expression in the time zone `zone`. A name
    without a first slash lies below /jobs. The function may take the Run as its argument.

    - `missed`: of due times that passed without a run, the "latest" is run, or "all" are. With "skip", the
      latest is run only within `grace_seconds`.
    - `overlap`: a due time during a run has to "wait", and then counts as missed. "skip" drops it, and
      "allow" runs it at once.
    - `died`: a run whose worker was silent for `ttl_seconds` is lost with "skip", and repeated with "retry".
    - `max_seconds`: a run that takes longer loses its claim, and has failed. A task is cancelled. A thread
      cannot be killed, so the next run may begin beside it.

    `worker` is the name that `assent jobs` shows, by default the host and the process.
    """

    def __init__(
        self,
        client: Face,
        name: str | bytes,
        when: str | float | timedelta,
        *,
        zone: str = "UTC",
        missed: Literal["latest", "all", "skip"] = "latest",
        overlap: Literal["wait", "skip", "allow"] = "wait",
        died: Literal["skip", "retry"] = "skip",
        grace_seconds: float = 60.0,
        ttl_seconds: float = 10.0,
        max_seconds: float | None = None,
        worker: str = "",
    ) -> None:
        super().__init__(client, job_path(name))
        for option, seconds in ("grace_seconds", grace_seconds), ("ttl_seconds", ttl_seconds):
            check_seconds(option, seconds)
            if not 0 < seconds <= MOST_SECONDS:
                raise ValueError(wrong(option, seconds, f"more than 0, up to {MOST_SECONDS}"))
        if not isinstance(worker, str):
            raise TypeError(wrong("worker", worker, "a str"))
        text = Timetable(when, zone).text
        self._plan = Plan(text, zone, missed, overlap, died, math.ceil(grace_seconds * 1000))
        self._ttl_seconds = ttl_seconds
        self._max_seconds = checked_limit(max_seconds)
        self._worker = worker[:MOST_CHARACTERS]
        self._clock = clock_of(client)
        self._has_stored_plan = False
        self._dispute: tuple[Plan, int] | None = None  # another stored plan, and its challenge
        self._disputed_at = math.inf  # when this worker acts, unless the dispute changes
        self._next_ms: float = 0  # the due time that it waits for
        self._on_fork()
        register(self)

    def _on_fork(self) -> None:
        """The child has none of the threads, so it is no worker until it starts the schedule itself."""
        self._working: set[Background] = set()  # the loop, and each run
        self._is_started = False
        self._logged: type[Exception] | None = None  # the last error, until the cluster answers again
        self._end: AssentError | None = None  # why the loop has ended by itself
        self._bell = Bell(self._client)

    def _on_exit(self) -> None:
        pass

    # -- claiming ------------------------------------------------------------------------------------------

    @both_faces
    def claim(self) -> Steps[Run[Face] | None]:
        """Claims a run if one is due, and never waits. It is for programs that have a loop of their own.

        Call it after seconds_to_next(), and at least twice in `ttl_seconds`.
        """
        return (yield from self._claim())

    def seconds_to_next(self) -> float:
        """Returns how long claim() will find nothing, unless somebody changes the job. Sends no request."""
        due_seconds = (self._next_ms - self._clock.now_ms()) / 1000
        return max(0.0, min(due_seconds, self._disputed_at - lease_now()))

    def _claim(self) -> Steps[Run[Face] | None]:
        attempts = 0
        while True:
            attempts += 1
            yield from self._clock.refresh(self._name + CLOCK)
            [seen] = yield from look(self._name)
            now_ms = self._clock.now_ms()
            state = seen.state() or JobState(self._plan, self._plan.timetable().after(now_ms))
            self._agree(state, now_ms)
            entry, run = state.take(seen.alive, now_ms), None
            if entry is not None:
                worker = self._worker or f"{socket.gethostname()}, process {os.getpid()}"
                entry = replace(entry, worker=worker)
                run = yield from claim(self._client, seen, state, entry, self._ttl_seconds, self._max_seconds)
                is_stored = run is not None
            else:
                is_stored = state == seen.state() or (yield from seen.store(state))
            if is_stored:
                self._has_stored_plan = True
                is_idle = run is None and (state.paused or state.is_busy())
                self._next_ms = math.inf if is_idle else state.next_ms
                return run
            yield pause_after(attempts)

    def _agree(self, state: JobState, now_ms: int) -> None:
        """Stores, defends or challenges a plan, as the top of this file describes."""
        is_due = self._dispute == (state.plan, state.challenged_ms) and lease_now() >= self._disputed_at
        if state.plan == self._plan or not self._has_stored_plan or (is_due and state.challenged_ms):
            state.adopt(self._plan, now_ms)
            self._dispute, self._disputed_at = None, math.inf
            return
        if is_due:
            state.challenged_ms = now_ms
        if self._dispute != (state.plan, state.challenged_ms):
            if self._dispute is None:
                client_log().warning("event=schedule_differs job=%r follows=%r", self._name, state.plan)
            self._dispute = state.plan, state.challenged_ms
            self._disputed_at = lease_now() + self._ttl_seconds

    # -- working in the background -------------------------------------------------------------------------

    def __call__(self, function: Function) -> Function:
        """Decorates a function: starts the schedule, but does not wait for the cluster. Errors are logged."""
        if is_awaited(self._client) and asyncio._get_running_loop() is None:
            raise RuntimeError(
                "with an AsyncClient, a schedule starts only while the event loop runs: "
                "use `await schedule.start(function)` where the program starts"
            )
        self._begin(self._checked(function), None)
        return function

    @both_faces
    def start(self, function: Callable[..., object]) -> Steps[None]:
        """Calls the function for each run that this worker claims, in a thread or task, until stop().

        Raises the error if the cluster refuses the job. An outage is no error: the worker keeps trying.
        """
        call, run = self._checked(function), None
        try:
            run = yield from self._claim()
        except OUTAGES as error:
            if isinstance(error, KeyRefused):
                raise
        self._begin(call, run)

    @both_faces
    def stop(self, *, wait_seconds: float = math.inf) -> Steps[bool]:
        """Claims no further runs, and waits for those that have begun. Returns False if they still run after
        `wait_seconds`."""
        deadline = Deadline(self._client, wait_seconds)
        self._is_started = False
        self._bell.ring()
        return (yield from self._bell.wait_until(self._has_ended, deadline.left))

    @both_faces
    def wait(self, *, wait_seconds: float = math.inf) -> Steps[bool]:
        """Waits until the schedule is stopped or its client is closed. Returns False after `wait_seconds`.

        Raises ClusterMismatch if the cluster was restored from a backup, which needs a new client.
        """
        deadline = Deadline(self._client, wait_seconds)
        has_ended = yield from self._bell.wait_until(self._has_ended, deadline.left)
        if self._end is not None:
            raise self._end
        return has_ended

    def _has_ended(self) -> bool:
        return all(each.is_caller() for each in list(self._working))  # a run may stop its own schedule

    def _checked(self, function: Callable[..., object]) -> JobFunction:
        checked = JobFunction(function, may_be_awaited=is_awaited(self._client))
        if self._working:
            raise RuntimeError("this schedule is running already: stop it, or make another one")
        return checked

    def _begin(self, function: JobFunction, run: Run[Face] | None) -> None:
        self._is_started, self._end = True, None
        if run is not None:
            self._spawn(_perform(function, run))
        self._spawn(self._work(function))

    def _spawn(self, steps: Steps[None]) -> None:
        def counted() -> Steps[None]:
            try:
                yield from steps
            finally:
                self._working.discard(background)
                self._bell.ring()

        background = Background(self._client, counted, "assent-schedule")
        self._working.add(background)
        try:
            background.ensure()
        except BaseException:
            self._working.discard(background)
            raise

    def _work(self, function: JobFunction) -> Steps[None]:
        """The loop of a worker. Only stop(), a closed client and a restored cluster end it."""
        while self._is_started:
            try:
                with closing(Listener(self._client, self._name, self._bell.ring)) as listener:
                    yield from self._follow(function, listener)
            except ClientClosed:
                return
            except (ClusterMismatch, RevisionWentBack) as error:
                client_log().error("event=schedule_ended job=%r error=%r", self._name, error)
                self._end = error
                return
            except (AssentError, ValueError, RuntimeError) as error:  # the last: no thread can be started
                if self._logged is not type(error):
                    client_log().warning("event=schedule_interrupted job=%r error=%r", self._name, error)
                self._logged = type(error)
                seconds = AGAIN_SECONDS if isinstance(error, OUTAGES) else REFUSED_SECONDS
                yield from self._bell.wait_until(
                    lambda: not self._is_started, Deadline(self._client, seconds).left
                )

    def _follow(self, function: JobFunction, listener: Listener) -> Steps[None]:
        """Looks at the job after each change and at each due time, for as long as its watch lasts."""

        def is_woken() -> bool:
            return listener.has_news or listener.has_ended or not self._is_started

        yield from self._bell.wait_until(is_woken, lambda: math.inf)
        while self._is_started and not listener.has_ended:
            listener.has_news = False
            run, self._logged = (yield from self._claim()), None
            if run is not None:
                self._spawn(_perform(function, run))
            # The threads of runs that were ended may never return, and must not pile up.
            yield from self._bell.wait_until(
                lambda: len(self._working) <= MOST_RUNS + 1 or not self._is_started, lambda: math.inf
            )
            yield from self._bell.wait_until(is_woken, lambda: min(self.seconds_to_next(), LOOK_SECONDS))
        if listener.error is not None:
            raise listener.error.with_traceback(None)  # other schedules raise it, too


def _perform(function: JobFunction, run: Run[Any]) -> Steps[None]:
    try:
        yield Call(function, run)
    except Exception as error:
        if not (run.why_ended and isinstance(error, NotHeld)):
            client_log().exception("event=run_failed job=%r due=%s", run.name, run.due.isoformat())
    if run.why_ended:
        client_log().warning(
            "event=run_ended job=%r due=%s why=%r", run.name, run.due.isoformat(), run.why_ended
        )
