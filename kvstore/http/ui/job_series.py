"""The series of schedules and queues for Prometheus. Nothing here writes.

May know: the client, and how jobs are found and counted. All scrapes share their readings, and the next one
waits in proportion to its cost. So the nodes' share is bounded, however often anybody asks.
"""

import time
from typing import Any, Final, NamedTuple

from kvstore.client import AsyncClient
from kvstore.http.ui.job_finder import COUNT_PACE, Finder, Meter, Places
from kvstore.http.ui.jobs import has_failed, urgent_first
from kvstore.http.ui.own_rights import OwnRights
from kvstore.http.ui.shared_readings import SharedReading
from kvstore.recipes import JobStatus, queue_upkeep
from kvstore.recipes.job_search import Search, below
from kvstore.recipes.queue_upkeep import QueueRow
from kvstore.recipes.schedules.jobs import statuses
from kvstore.recipes.schedules.keys import JOBS_PATH

MAX_NAMED: Final = 200  # queues with series of their own. The others share those with an empty name
_SCHEDULES_PACE: Final = 5000  # names a second. Thousands of schedules, or of keys below /jobs, use it up
_USUAL_PATH: Final = JOBS_PATH.encode()
_STATES: Final = "waiting", "delayed", "claimed", "dead"


class _Reading(NamedTuple):
    values: dict[str, Any]
    read_at: float  # by the monotonic clock
    rest_seconds: float


class JobSeries:
    """One per process. Names are those of keys, which not everybody may see."""

    _places: Places  # as of the last reading of the schedules

    def __init__(self, client: AsyncClient, user: str, *, with_names: bool) -> None:
        self._client = client
        self._with_names = with_names
        self._finder = Finder(client, OwnRights(client, user))
        # Each rests on its own, so that many queues delay no alert of a schedule.
        self._schedules = SharedReading(self._read_schedules, lambda reading: reading.rest_seconds)
        self._queues = SharedReading(self._read_queues, lambda reading: reading.rest_seconds)

    async def values(self) -> dict[str, Any]:
        """Returns the values of JOB_SERIES. Raises AssentError."""
        schedules, _ = await self._schedules.result()
        queues, _ = await self._queues.result()
        now, places = time.monotonic(), self._places
        counts_seconds = now - min(schedules.read_at, queues.read_at)
        search_seconds = now - schedules.read_at + places.age_seconds
        return {
            **schedules.values,
            **queues.values,
            "jobs_age_seconds": {"counts": counts_seconds, "search": search_seconds},
            "jobs_incomplete": int(places.is_cut or places.scope.lacks_inherited),
        }

    async def _read_schedules(self) -> _Reading:
        places = self._places = await self._finder.places()
        meter, read_at = Meter(self._client), time.monotonic()
        usual = Search(below(_USUAL_PATH))  # however far the search of all keys has come
        while places.scope.has(_USUAL_PATH) and not usual.is_done:
            await meter.run(usual.step())
        jobs = await meter.run(statuses(sorted({*places.schedules, *usual.schedules})))
        return _Reading(self._of_schedules(jobs), read_at, meter.names / _SCHEDULES_PACE)

    async def _read_queues(self) -> _Reading:
        meter, read_at = Meter(self._client), time.monotonic()
        rows = await meter.run(queue_upkeep.rows_of(self._places.queues, leaps=True))
        return _Reading(self._of_queues(rows), read_at, meter.names / COUNT_PACE)

    def _of_schedules(self, jobs: list[JobStatus]) -> dict[str, Any]:
        found: dict[str, Any] = {
            "jobs": len(jobs),
            "jobs_overdue": sum(job.overdue_seconds > 0 for job in jobs),
            "jobs_failed": sum(map(has_failed, jobs)),
        }
        if self._with_names:
            found["job_overdue_seconds"] = {job.name: job.overdue_seconds for job in urgent_first(jobs)}
        return found

    def _of_queues(self, rows: list[QueueRow]) -> dict[str, Any]:
        """Every queue counts in some series, so their sum and their maximum are right without names, too."""
        jobs: dict[str, dict[str, int]] = {}
        oldest: dict[str, float] = {}
        rows.sort(key=lambda row: (not row.dead, -row.oldest_seconds))
        for rank, row in enumerate(rows):
            name = row.name.decode(errors="backslashreplace") if self._with_names and rank < MAX_NAMED else ""
            counts = jobs.setdefault(name, dict.fromkeys(_STATES, 0))
            for state in _STATES:
                counts[state] += getattr(row, state)
            oldest[name] = max(oldest.get(name, 0.0), row.oldest_seconds)
        return {"queue_jobs": jobs, "queue_oldest_seconds": oldest}
