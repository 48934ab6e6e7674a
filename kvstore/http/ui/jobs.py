"""Scheduled jobs for the web UI. Nothing here writes.

May know: the client and the recipe Jobs. To find jobs, the names of all keys below a path are read, so
requests share their readings.
"""

from typing import Final

from starlette.routing import Route

from kvstore.client import AsyncClient
from kvstore.http.ui import gaps
from kvstore.http.ui.answers import Found, text_of
from kvstore.http.ui.job_finder import Finder, Meter
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.read_routes import Question, route
from kvstore.http.ui.shared_readings import SharedReadings
from kvstore.recipes import JobStatus
from kvstore.recipes.job_search import below
from kvstore.recipes.schedules.jobs import list_jobs, statuses
from kvstore.recipes.schedules.keys import job_path

MAX_JOBS: Final = 1000  # in one answer; those that need attention come first

type _Jobs = tuple[list[JobStatus], list[gaps.Gap | None]]


def has_failed(job: JobStatus) -> bool:
    return job.last is not None and job.last.outcome != "ok"


def urgent_first(jobs: list[JobStatus]) -> list[JobStatus]:
    return sorted(jobs, key=lambda job: (not job.overdue_seconds, not has_failed(job)))[:MAX_JOBS]


def jobs_readings(client: AsyncClient, finder: Finder) -> SharedReadings[_Jobs]:
    async def read(path: bytes, meter: Meter) -> _Jobs:
        if path:
            return await meter.run(list_jobs(below(job_path(path) if path.strip(b"/") else path))), []
        places = await finder.places()
        return await meter.run(statuses(places.schedules)), places.lacks("jobs", of_paths=True)

    return SharedReadings(client, read)


def jobs_routes(readings: SharedReadings[_Jobs]) -> list[Route]:
    async def answer(asked: Question, _: Reading) -> Found:
        path = asked.key("path")
        (jobs, lacking), gap = await readings.result(path)
        cut = None
        if len(jobs) > MAX_JOBS:  # otherwise they stay in the order of their names, so that no row moves
            cut = gaps.cut(f"these are {MAX_JOBS} of {len(jobs)} jobs, overdue and failed ones first", "jobs")
            jobs = urgent_first(jobs)
        return {"path": text_of(path), "jobs": [job.as_json() for job in jobs], "gaps": [gap, cut, *lacking]}

    return [route("jobs", answer, needs_leader=True)]  # a node that lags would show jobs as overdue
