"""Runs the task of one job, and stores how it goes.

May know: Django's tasks and connections, and a worker's jobs. The job's claim fences each write, and the
final one is the job's end. So a task has one final result, whatever becomes of its workers.

The record counts the failures, and the queue does not: only the record knows whether a run had begun.
"""

import asyncio
import json
import logging
import os
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from inspect import iscoroutinefunction
from typing import Any, Final

from asgiref.sync import async_to_sync
from django.db import close_old_connections, reset_queries
from django.tasks import Task, TaskContext, TaskResult
from django.tasks.signals import task_finished, task_started
from django.utils import timezone, translation
from django.utils.crypto import get_random_string
from django.utils.json import normalize_json

from assentd.django.backend import Backend
from assentd.django.lookup import find_task, stand_in
from assentd.django.options import WEEK_SECONDS
from assentd.django.records import FAILED, READY, RUNNING, SUCCESSFUL, Record, TaskInterrupted, stamp, to_json
from kvstore.client import Client, Compare, Operation
from kvstore.client.errors import ConditionFailed, NotHeld, is_outage
from kvstore.errors import AssentError, MaybeApplied, SpaceExceeded, TooLarge, TooManyLeases
from kvstore.recipes import Job

_UNKNOWN_SECONDS: Final = 86_400.0  # for a deploy to bring a task that the workers do not know
_MAX_UNKNOWN_PAUSE_SECONDS: Final = 60.0
_MAX_RETRY_SECONDS: Final = 3600.0
_MAX_SILENT_ATTEMPTS: Final = 20  # that end before a run is recorded, as when an import kills the worker
_PAUSE_SECONDS: Final = 1.0
_LOOK_SECONDS: Final = 0.2
_NO_ROOM: Final = SpaceExceeded, TooManyLeases

_log = logging.getLogger("assent.django")


class Runner:
    """The handler of all workers of one process."""

    def __init__(self, backend: Backend) -> None:
        self.backend, self.client = backend, backend.client
        self.worker_id = f"{socket.gethostname()[:40]}-{os.getpid()}-{get_random_string(6)}"
        self.error: AssentError | None = None  # that no retry mends, so the process has to stop
        self.running: set[Job[Client]] = set()
        self._last_attempt: Job[Client] | None = None
        self._mutex = threading.Lock()  # guards `_last_attempt`

    def admits_last_attempt(self, job: Job[Client]) -> bool:
        """A task that kills its process takes the others with it. So last attempts run one at a time."""
        with self._mutex:
            if (other := self._last_attempt) is None or other not in self.running or other.lost.is_set():
                self._last_attempt = job
            return self._last_attempt is job

    def __call__(self, job: Job[Client]) -> None:
        try:
            record = Record.decode(job.value)
        except ValueError as error:
            job.fail(error, is_final=True)
            return
        self.running.add(job)
        try:
            _reset_thread()
            Attempt(self, job, record).go()
        except NotHeld, ConditionFailed:
            if not job.lost.is_set():  # a return would mean that the job is done
                raise
        except AssentError as error:
            self.error = self.error or error
            job.give_back(is_attempt=False, delay_seconds=_PAUSE_SECONDS)
        finally:
            self.running.remove(job)
            _reset_thread()


class Attempt:
    def __init__(self, runner: Runner, job: Job[Client], record: Record) -> None:
        self._runner, self._job, self._record = runner, job, record
        self._backend, self._options = runner.backend, runner.backend.config
        self._key = runner.backend.result_key(record.id)
        self._task: Task | None = None  # once it is found

    def go(self) -> None:
        """Most tasks have no record yet, so a write that assumes this saves them a read."""
        if self._job.attempt > 1:
            self._resume()
            return
        try:
            self._task = find_task(self._record.task, self._options.packages)
            self._note_start()
            self._save(Compare.is_absent(self._key))
        except Exception, SystemExit:  # which the longer way meets again
            pass
        else:
            self._run()
            return
        self._resume()

    def _resume(self) -> None:
        job = self._job
        stored = self._persist(lambda: self._runner.client.get(self._key))
        record = self._record = Record.decode((stored or job).value)
        if record.is_finished:  # an import has brought the job back
            self._persist(job.done, Operation.delete(self._backend.mark_key(record.id)))
            return
        if job.attempt - record.job_attempt > _MAX_SILENT_ATTEMPTS:
            self._fail(
                TaskInterrupted(f"{_MAX_SILENT_ATTEMPTS} attempts have died, or found no room for a note")
            )
            return
        if record.status == RUNNING and job.attempt > record.job_attempt:
            reason = f"the worker {record.worker_ids[-1]} died or lost the task, or its time was over"
            record.add_error(TaskInterrupted(reason))
        if not self._import():
            return
        left = self._options.max_attempts - record.interruptions
        if left <= 0:
            self._fail(None)
        elif left > 1 or not record.interruptions or self._runner.admits_last_attempt(job):
            self._start()
        else:
            self._postpone(_PAUSE_SECONDS)

    def _import(self) -> bool:
        record = self._record
        try:
            self._task = find_task(record.task, self._options.packages)
        except (Exception, SystemExit) as error:
            record.unknown_since = record.unknown_since or stamp()
            seconds = (datetime.now(UTC) - datetime.fromisoformat(record.unknown_since)).total_seconds()
            if seconds > _UNKNOWN_SECONDS:
                self._fail(error)
            else:
                _log.error("event=task_unknown id=%r task=%r error=%r", record.id, record.task, error)
                self._postpone(min(max(seconds / 2, _PAUSE_SECONDS), _MAX_UNKNOWN_PAUSE_SECONDS))
            return False
        record.unknown_since = None
        return True

    def _note_start(self) -> None:
        record = self._record
        record.status, record.last_attempted_at = RUNNING, stamp()
        record.started_at = record.started_at or record.last_attempted_at
        record.worker_ids.append(self._runner.worker_id)

    def _start(self) -> None:
        self._note_start()
        with suppress(*_NO_ROOM, TooLarge):  # only the ends of tasks can make room
            self._persist(self._save, awaits_room=False)
        self._run()

    def _run(self) -> None:
        record, result = self._record, self._result()
        task_started.send_robust(type(self._backend), task_result=result)
        try:
            to_json(value := normalize_json(self._call(result)))
        except BaseException as error:
            if self._job.lost.is_set():
                return
            retried = len(record.errors) - record.interruptions
            if retried >= self._options.retries:
                self._fail(error)  # in here, since Django's log of the signal shows the exception
                return
            _log.warning("event=task_retried id=%r task=%r", record.id, record.task, exc_info=True)
            record.add_error(error)
            first = self._options.retry_seconds
            self._postpone(min(first * 2**retried, max(first, _MAX_RETRY_SECONDS)), has_run=True)
        else:
            record.return_value = value
            self._finish(SUCCESSFUL)

    def _call(self, result: TaskResult) -> Any:
        task = result.task
        args = [TaskContext(task_result=result), *result.args] if task.takes_context else result.args
        if iscoroutinefunction(task.func):
            return async_to_sync(_call_until)(self._job.lost, task, args, result.kwargs)
        return task.call(*args, **result.kwargs)

    def _result(self) -> TaskResult:
        """A task or a receiver may change its arguments, so each gets a copy."""
        args, kwargs = json.loads(to_json((self._record.args, self._record.kwargs)))
        record = replace(self._record, args=args, kwargs=kwargs)
        return record.result(self._task or stand_in(record.task), self._backend.alias)

    # -- writes ------------------------------------------------------------------------------------------

    def _save(self, *when: Compare) -> None:
        """Stores a task that has not finished. Its key expires only in case its job is cancelled."""
        self._record.job_attempt = self._job.attempt
        seconds = max(self._options.result_seconds, WEEK_SECONDS)
        self._runner.client.put(
            self._key, self._record.encode(), ttl_seconds=seconds, when=(self._job.is_held(), *when)
        )

    def _postpone(self, seconds: float, *, has_run: bool = False) -> None:
        self._record.status, is_attempt = READY, False
        try:
            self._persist(self._save, awaits_room=False)
        except _NO_ROOM as error:  # others need the slot to make room, so only the queue counts this run
            _log.error("event=retry_unrecorded id=%r error=%r", self._record.id, error)
            seconds, is_attempt = max(seconds, _PAUSE_SECONDS), has_run
        except TooLarge as error:
            self._fail(error)
            return
        with suppress(MaybeApplied):  # the worker goes on sending it
            self._job.give_back(is_attempt=is_attempt, delay_seconds=seconds)

    def _fail(self, error: BaseException | None) -> None:
        if error is not None:
            self._record.add_error(error)
        self._finish(FAILED)

    def _finish(self, status: str) -> None:
        record = self._record
        record.status, record.finished_at = status, stamp()
        self._job._limit.lift()  # or a result that waits for room or for the cluster would be lost
        try:
            self._persist(self._commit)
        except TooLarge as error:
            if not (record.errors or record.return_value):
                raise
            record.status, record.return_value, record.errors = FAILED, None, []
            record.add_error(TooLarge(f"the task's result or errors are too large to be stored: {error}"))
            self._persist(self._commit)
        self._job._renew_limit()  # a receiver may hang, too
        task_finished.send_robust(type(self._backend), task_result=self._result())

    def _commit(self) -> None:
        put = Operation.put(self._key, self._record.encode(), ttl_seconds=self._options.result_seconds)
        self._job.done(put, Operation.delete(self._backend.mark_key(self._record.id)))

    def _persist[T](self, request: Callable[..., T], *arguments: object, awaits_room: bool = True) -> T:
        """Repeats a request for as long as the job is held. Raises NotHeld after that."""
        is_logged = False
        while self._job.remaining():
            try:
                return request(*arguments)
            except _NO_ROOM as error:
                if not awaits_room:
                    raise
                if not is_logged:
                    _log.error("event=result_refused id=%r error=%r", self._record.id, error)
                is_logged = True
            except AssentError as error:
                if not (is_outage(error) or error.may_be_applied):
                    raise
            self._job.lost.wait(_PAUSE_SECONDS)
        raise NotHeld(self._job.key)


async def _call_until(lost: threading.Event, task: Task, args: list[Any], kwargs: dict[str, Any]) -> Any:
    """Cancels a task that is lost. Its thread would also keep a stopped process alive."""

    async def cancel_when_lost(running: asyncio.Task[Any] | None) -> None:
        while not lost.is_set():  # another thread sets it
            await asyncio.sleep(_LOOK_SECONDS)
        assert running is not None
        running.cancel()

    watcher = asyncio.create_task(cancel_when_lost(asyncio.current_task()))
    try:
        return await task.acall(*args, **kwargs)
    finally:
        watcher.cancel()


def _reset_thread() -> None:
    """Does what Django does around a request, and keeps one task's language and zone from the next."""
    reset_queries()
    close_old_connections()
    translation.deactivate()
    timezone.deactivate()
