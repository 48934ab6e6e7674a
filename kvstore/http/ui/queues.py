"""Queues for the web UI: their counts, their dead jobs, and the retry of those.

May know: the client, and the upkeep of queues, which `assent queue` uses, too.
"""

from __future__ import annotations

from typing import Final

from starlette.routing import Route

from kvstore.client import AsyncClient
from kvstore.http.ui import gaps
from kvstore.http.ui.answers import Action, Found, Given, text_of
from kvstore.http.ui.job_finder import Finder
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.past_reader import PastReader
from kvstore.http.ui.read_routes import Question, route
from kvstore.http.ui.shared_readings import SharedReadings
from kvstore.recipes import queue_upkeep
from kvstore.recipes.job_search import below

MAX_QUEUES: Final = 200  # in one answer


class Queues:
    """Those of one visitor. The counts need the names of all jobs, so requests share their readings."""

    def __init__(self, client: AsyncClient, finder: Finder) -> None:
        self._client = client
        self._finder = finder
        self._readings = SharedReadings(self._read)

    def routes(self) -> list[Route]:
        return [route("queues", self._list, needs_leader=True), route("queues/dead", self._dead)]

    def actions(self) -> dict[str, Action]:
        return {"queues/plan": self._plan, "queues/retry": self._retry}

    async def _read(self, path: bytes) -> tuple[list[queue_upkeep.QueueRow], list[gaps.Gap | None]]:
        lacking = []
        if path:
            rows, is_cut = await self._client.lowlevel.run(queue_upkeep.list_queues(below(path), MAX_QUEUES))
        else:
            places = await self._finder.places()
            names = [*dict.fromkeys(places.filled + places.queues)][:MAX_QUEUES]
            rows = await self._client.lowlevel.run(queue_upkeep.rows_of(sorted(names)))
            rows = [row for row in rows if row.waiting or row.delayed or row.claimed or row.dead]
            is_cut, lacking = len(places.filled) > MAX_QUEUES, places.lacks("queues")
        cut = gaps.cut(f"only {MAX_QUEUES} of the queues were read. A longer path shows others", "queues")
        return rows, [*lacking, cut if is_cut else None]

    async def _list(self, asked: Question, _: Reading) -> Found:
        """The queues at and below `path`."""
        (rows, lacking), gap = await self._readings.of(asked.key("path")).result()
        queues = [row._asdict() | {"name": text_of(row.name)} for row in rows]
        return {"queues": queues, "gaps": [gap, *lacking]}

    async def _dead(self, asked: Question, reading: Reading) -> Found:
        """The dead jobs of the queue `name` that follow the key `after`."""
        steps = queue_upkeep.dead_jobs(_name(asked.key("name")), asked.key("after"))
        page = await PastReader(self._client, reading).run(steps)
        jobs = [job._asdict() | {"id": text_of(job.id)} for job in page.jobs]
        return {"jobs": jobs, "more_after": text_of(page.after), "revision": page.revision}

    async def _plan(self, given: Given) -> Found:
        """Says what a retry would move: the job `id`, or else all."""
        name, run = _name(given.data("name")), self._client.lowlevel.run
        free, claimed, revision = (1, 0, 0) if given.has("id") else await run(queue_upkeep.count_dead(name))
        has_other_keys = await run(queue_upkeep.has_other_keys(name))
        return {"count": free, "claimed": claimed, "revision": revision, "has_other_keys": has_other_keys}

    async def _retry(self, given: Given) -> Found:
        """Retries the job `id`, or else the `count` jobs that were dead at the `revision` of the plan."""
        name = _name(given.data("name"))
        if given.has("id"):
            steps = queue_upkeep.retry(name, [given.data("id")])
        else:
            so_far, total = queue_upkeep.Retried(), given.get("count", int, 0)
            given.progress = lambda: (so_far.moved, total)
            steps = queue_upkeep.retry_all(name, until_revision=given.get("revision", int), retried=so_far)
        try:
            retried = await self._client.lowlevel.run(steps)
        finally:
            self._readings.forget()
        left = [[text_of(job_id), why] for job_id, why in retried.left.items()]
        return {"moved": retried.moved, "left": left, "left_count": retried.left_count}


def _name(given: bytes) -> bytes:
    if not given.rstrip(b"/"):
        raise ValueError("name: a queue needs a name")
    return given.rstrip(b"/")
