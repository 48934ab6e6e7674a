"""Scheduled jobs for the web UI and for Prometheus. Nothing here writes.

May know: the client and the recipe Jobs. To find jobs, the names of all keys below a path are read, so
requests share their readings.
"""

from __future__ import annotations

from typing import Any, Final

from starlette.routing import Route

from kvstore.client import AsyncClient
from kvstore.http.ui import gaps
from kvstore.http.ui.answers import Found, text_of
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.read_routes import Question, route
from kvstore.http.ui.shared_readings import SharedReadings
from kvstore.recipes import Jobs, JobStatus
from kvstore.recipes.schedules.keys import JOBS_PATH

MAX_JOBS: Final = 1000  # in one answer; those that need attention come first


def has_failed(job: JobStatus) -> bool:
    return job.last is not None and job.last.outcome != "ok"


def metrics_of(jobs: list[JobStatus], *, with_names: bool) -> dict[str, Any]:
    """Returns the values of JOB_SERIES. Names are those of keys, which not everybody may see."""
    found: dict[str, Any] = {
        "jobs": len(jobs),
        "jobs_overdue": sum(job.overdue_seconds > 0 for job in jobs),
        "jobs_failed": sum(map(has_failed, jobs)),
    }
    if with_names:
        found["job_overdue_seconds"] = {job.name: job.overdue_seconds for job in _urgent_first(jobs)}
    return found


def _urgent_first(jobs: list[JobStatus]) -> list[JobStatus]:
    return sorted(jobs, key=lambda job: (not job.overdue_seconds, not has_failed(job)))[:MAX_JOBS]


def jobs_routes(client: AsyncClient) -> list[Route]:
    readings = SharedReadings[list[JobStatus]](lambda path: Jobs(client, path).list())

    async def answer(asked: Question, _: Reading) -> Found:
        path = asked.key("path") or JOBS_PATH.encode()
        jobs, gap = await readings.of(path).result()
        cut = None
        if len(jobs) > MAX_JOBS:  # otherwise they stay in the order of their names, so that no row moves
            cut = gaps.cut(f"these are {MAX_JOBS} of {len(jobs)} jobs, overdue and failed ones first", "jobs")
            jobs = _urgent_first(jobs)
        return {"path": text_of(path), "jobs": [job.as_json() for job in jobs], "gaps": [gap, cut]}

    return [route("jobs", answer, needs_leader=True)]  # a node that lags would show jobs as overdue
