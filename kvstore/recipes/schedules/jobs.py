"""Scheduled jobs as an operator sees them: their runs, and how to pause, start, end and remove them.

May know: steps, and the keys and state of a job. It runs no job, and a listing writes nothing.
"""

import builtins
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from typing import Any

from kvstore.client import both
from kvstore.client.arguments import wrong
from kvstore.client.both import AnyClient
from kvstore.client.logger import client_log
from kvstore.client.ops import kv
from kvstore.client.ops.txn import Operation
from kvstore.client.steps import Steps
from kvstore.errors import NotApplied
from kvstore.recipes.job_search import Scope, Search, below, in_batches
from kvstore.recipes.recipe_base import Recipe, commit, pause_after
from kvstore.recipes.schedules.cluster_clock import clock_of
from kvstore.recipes.schedules.ending import call_off, end_runs
from kvstore.recipes.schedules.keys import CLOCK, JOBS_PATH, STATE, Seen, job_path, look
from kvstore.recipes.schedules.run import moment
from kvstore.recipes.schedules.state import MARK, Entry, JobState


class NoSuchJob(NotApplied):
    """No worker has ever started the job `name`, or it was removed."""

    __slots__ = ("name",)

    def __init__(self, name: bytes) -> None:
        super().__init__(f"there is no job {name.decode(errors='replace')}")
        self.name = name


@dataclass(frozen=True, slots=True)
class RunRecord:
    """A run of a job. `outcome` is "running", "ok", "failed" or "died". A dead run has no duration."""

    due: datetime
    started: datetime
    worker: str
    attempt: int
    is_manual: bool
    outcome: str
    duration_seconds: float | None
    error: str


@dataclass(frozen=True, slots=True)
class JobStatus:
    """A job with its plan and its runs. `last` is the run that ended last, and `counts` has the number of
    runs by outcome.

    `next_due` is None while the job is paused. `overdue_seconds` is the time since `next_due` by the reader's
    clock, but 0 within the job's `grace_seconds`.
    """

    name: str
    when: str
    zone: str
    missed: str
    overlap: str
    died: str
    is_paused: bool
    is_requested: bool
    next_due: datetime | None
    overdue_seconds: float
    running: list[RunRecord]
    last: RunRecord | None
    last_ok: datetime | None
    counts: dict[str, int]

    def as_json(self) -> dict[str, Any]:
        """Returns the fields as JSON can hold them, with times as in ISO 8601."""
        return asdict(
            self,
            dict_factory=lambda pairs: {
                name: value.isoformat() if isinstance(value, datetime) else value for name, value in pairs
            },
        )


_Records = list[RunRecord]  # within Jobs, `list` is a method


class Jobs(Recipe[AnyClient]):
    """The jobs of all schedules. list() looks below `path`; the other methods take a name as Schedule does,
    and raise NoSuchJob."""

    def __init__(self, client: AnyClient, path: str | bytes = JOBS_PATH) -> None:
        super().__init__(client, JOBS_PATH)
        self._name = job_path(path) if kv.to_bytes(path, "path").strip(b"/") else b"/"

    @both.steps
    def get(self, name: str | bytes) -> Steps[JobStatus]:
        """Returns the status of one job."""
        seen, state = yield from _existing(job_path(name))
        return _status(seen, state)

    @both.steps
    def pause(self, name: str | bytes) -> Steps[None]:
        """Lets no further due time be claimed. A run that has begun goes on."""
        yield from _change(job_path(name), lambda state: replace(state, paused=True))

    @both.steps
    def resume(self, name: str | bytes) -> Steps[None]:
        """Ends a pause. The due times that have passed are not run."""
        path = job_path(name)
        yield from _existing(path)
        clock = clock_of(self._client)
        yield from clock.refresh(path + CLOCK)

        def resumed(state: JobState) -> JobState:
            if state.paused:
                state.drop_until(clock.now_ms())
            return replace(state, paused=False)

        yield from _change(path, resumed)

    @both.steps
    def run_now(self, name: str | bytes) -> Steps[None]:
        """Asks for one extra run, even of a paused job. It begins as soon as a worker and `overlap` allow."""
        yield from _change(job_path(name), lambda state: replace(state, requested=True))

    @both.steps
    def end(self, name: str | bytes, *, due: datetime | None = None) -> Steps[_Records]:
        """Ends the runs of a job, or only that of the time `due`, and returns them. They count as failed, and
        are not repeated. That includes a dead run that waits for its next attempt, or for which its worker
        still waits. It waits up to two seconds for their work to end."""
        if due is not None and not (isinstance(due, datetime) and due.tzinfo):
            raise TypeError(wrong("due", due, "a datetime with a zone, such as the `due` of a run"))
        path = job_path(name)
        _, state = yield from _existing(path)
        runs = [entry for entry in state.running if due in (None, moment(entry.due_ms))]
        if not runs:
            return []
        clock = clock_of(self._client)
        yield from clock.refresh(path + CLOCK)
        why, now_ms = "ended by an operator", clock.now_ms()
        ended = yield from end_runs(self._client, path, {entry.lease for entry in runs}, why, now_ms)
        ended += yield from call_off(path, {entry.due_ms for entry in runs}, why, now_ms)
        return [_record(replace(entry, outcome="failed")) for entry in ended]

    @both.steps
    def remove(self, name: str | bytes) -> Steps[None]:
        """Forgets a job, and takes the claims of its runs away. A worker that still runs creates it anew."""
        path = job_path(name)
        [seen] = yield from look(path)
        if not _is_job(seen):
            raise NoSuchJob(path)
        deletes = Operation.delete(path + STATE), Operation.delete(path + CLOCK)
        yield from commit((), (*deletes, Operation.delete_prefix(path + STATE + b"/")))

    @both.steps
    def list(self) -> Steps[builtins.list[JobStatus]]:
        """Returns all jobs below the path, by name. It reads the names of all keys there."""
        return (yield from list_jobs(below(self._name)))


def list_jobs(scope: Scope) -> Steps[list[JobStatus]]:
    search = Search(scope)
    while not search.is_done:
        yield from search.step()
    return (yield from statuses(sorted(search.schedules)))


def statuses(paths: list[bytes]) -> Steps[list[JobStatus]]:
    """Leaves out the paths that are no jobs."""
    found = []
    for seen in filter(_is_job, (yield from in_batches(lambda some: look(*some), paths))):
        try:
            if (state := seen.state()) is not None:
                found.append(_status(seen, state))
        except ValueError as error:  # one broken key must not hide all other jobs
            client_log().warning("event=job_unreadable error=%r", error)
    return found


def _is_job(seen: Seen) -> bool:
    """Other programs have keys that are called `schedule`, too."""
    return seen.record is not None and f'"{MARK}"'.encode() in seen.record.value


def _existing(path: bytes) -> Steps[tuple[Seen, JobState]]:
    [seen] = yield from look(path)
    if not _is_job(seen) or (state := seen.state()) is None:
        raise NoSuchJob(path)
    return seen, state


def _change(path: bytes, changed: Callable[[JobState], JobState]) -> Steps[None]:
    attempts = 0
    while True:
        attempts += 1
        seen, state = yield from _existing(path)
        if (yield from seen.store(changed(state))):
            return
        yield pause_after(attempts)


def _status(seen: Seen, state: JobState) -> JobStatus:
    for entry in [entry for entry in state.running if entry.lease not in seen.alive]:
        state.bury(entry)  # no worker may be left to record that
    plan, now_ms = state.plan, round(time.time() * 1000)
    late_ms = 0 if state.paused else now_ms - state.next_ms
    return JobStatus(
        name=seen.path.decode(errors="replace"),
        when=plan.when,
        zone=plan.zone,
        missed=plan.missed,
        overlap=plan.overlap,
        died=plan.died,
        is_paused=state.paused,
        is_requested=state.requested,
        next_due=None if state.paused else moment(state.next_ms),
        overdue_seconds=late_ms / 1000 if late_ms > plan.grace_ms else 0.0,
        running=[_record(replace(e, duration_ms=max(0, now_ms - e.started_ms))) for e in state.running],
        last=None if state.last is None else _record(state.last),
        last_ok=moment(state.last_ok_ms) if state.last_ok_ms else None,
        counts={"ok": state.ok, "failed": state.failed, "died": state.died},
    )


def _record(entry: Entry) -> RunRecord:
    seconds = None if entry.outcome == "died" else entry.duration_ms / 1000
    due, started = moment(entry.due_ms), moment(entry.started_ms)
    # Python keeps the bytes of a name that is no UTF-8 as surrogates, which no output can encode.
    worker, error = (text.encode(errors="replace").decode() for text in (entry.worker, entry.error))
    return RunRecord(due, started, worker, entry.attempt, entry.manual, entry.outcome, seconds, error)
