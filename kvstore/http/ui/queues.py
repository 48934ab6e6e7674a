"""Queues for the web UI: their counts, their dead jobs, and the retry of those.

May know: the client, and the upkeep of queues, which `assent queue` uses, too.
"""

from typing import Final

from starlette.routing import Route

from kvstore.client import AsyncClient, KeyValue
from kvstore.client.ops import kv
from kvstore.client.steps import Steps
from kvstore.http.ui import gaps
from kvstore.http.ui.answers import Action, Found, Given, refused_as, text_of
from kvstore.http.ui.job_finder import Finder, Meter
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.past_reader import PastReader
from kvstore.http.ui.read_routes import Question, route
from kvstore.http.ui.shared_readings import SharedReadings
from kvstore.http.ui.store_as_json import beginning_of, told
from kvstore.protocol.recipes import MAX_ERROR_CHARACTERS, QueueNames
from kvstore.recipes import queue_upkeep
from kvstore.recipes.job_search import Search, below
from kvstore.recipes.queue_counts import count_all

MAX_QUEUES: Final = 200  # in one answer
SHOWN_BYTES: Final = 200  # of a dead job's value
READ_BYTES: Final = 4 << 20  # of values, for one answer; the next answer has further ones
MAX_BEGINNINGS: Final = 500


class Queues:
    """Those of one visitor. The counts need the names of all jobs, so requests share their readings."""

    def __init__(self, client: AsyncClient, finder: Finder) -> None:
        self._client = client
        self._finder = finder
        self.readings = SharedReadings(client, self._read)
        # By key and revision: a node sends only whole values, and the page asks every few seconds.
        self._beginnings: dict[tuple[bytes, int], Found] = {}

    def routes(self) -> list[Route]:
        return [route("queues", self._list, needs_leader=True), route("queues/dead", self._dead)]

    def actions(self) -> dict[str, Action]:
        return {"queues/plan": self._plan, "queues/retry": self._retry}

    async def _read(self, path: bytes, meter: Meter) -> tuple[list[Found], list[gaps.Gap | None]]:
        lacking: list[gaps.Gap | None] = []
        if path:
            search = Search(below(path), for_schedules=False)
            while not search.is_done and len(search.queues) <= MAX_QUEUES:
                await meter.run(search.step())
            filled, others = sorted(search.queues), sorted(search.awaited)
        else:
            places = await self._finder.places()
            filled, others, lacking = places.filled, places.queues, places.lacks("queues")
        names = [*dict.fromkeys(filled + others)]
        if len(names) > MAX_QUEUES:
            some = f"only {MAX_QUEUES} of the queues" if len(filled) > MAX_QUEUES else "not all empty queues"
            lacking.append(gaps.cut(f"{some} were read. A longer path shows others", "queues"))
        return await meter.run(_rows(sorted(names[:MAX_QUEUES]))), lacking

    async def _list(self, asked: Question, _: Reading) -> Found:
        """The queues at and below `path`."""
        (queues, lacking), gap = await self.readings.result(asked.key("path"))
        return {"queues": queues, "gaps": [gap, *lacking]}

    async def _dead(self, asked: Question, reading: Reading) -> Found:
        """The dead jobs of the queue `name` that follow the key `after`."""
        name, reader = _name(asked.key("name")), PastReader(self._client, reading)
        with refused_as("the queue", name):
            page = await reader.run(queue_upkeep.graves_of(name, asked.key("after")))
        # A worker of the dead jobs writes the job again, and leaves the note alone.
        deaths = [each.note or each.job for each in page.jobs]
        stamps = await reader.stamps([(each.key, each.mod_revision) for each in deaths])
        await self._read_beginnings(reader, [each.job for each in page.jobs])
        jobs = [
            _described(grave)
            | self._beginnings.get((grave.job.key, grave.job.mod_revision), {})
            | {"died": told(stamps.get(death.mod_revision))["changed"]}
            for grave, death in zip(page.jobs, deaths, strict=True)
        ]
        return {"jobs": jobs, "more_after": text_of(page.after)}

    async def _read_beginnings(self, reader: PastReader, jobs: list[KeyValue]) -> None:
        if len(self._beginnings) > MAX_BEGINNINGS:
            self._beginnings.clear()
        left_bytes = READ_BYTES
        for job in jobs:
            if left_bytes > 0 and (job.key, job.mod_revision) not in self._beginnings:
                for record in (await reader.range(kv.one_key(job.key))).items:
                    left_bytes -= len(record.value)
                    shown = beginning_of(record.value, SHOWN_BYTES)
                    found = {"value": text_of(shown), "is_cut": len(shown) < len(record.value)}
                    self._beginnings[record.key, record.mod_revision] = found

    async def _plan(self, given: Given) -> Found:
        """Says what a retry would move: the job `id`, or else all."""
        name, run = _name(given.data("name")), self._client.lowlevel.run
        with refused_as("the queue", name):
            free, claimed, revision = (
                (1, 0, 0) if given.has("id") else await run(queue_upkeep.count_dead(name))
            )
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
        with refused_as("the queue", name):
            retried = await self._client.lowlevel.run(steps)
        left = [[text_of(job_id), why] for job_id, why in retried.left.items()]
        return {"moved": retried.moved, "left": left, "left_count": retried.left_count}


def _rows(names: list[bytes]) -> Steps[list[Found]]:
    """Leaves out a queue that has neither jobs nor workers."""
    rows, found = [], (yield from count_all([*map(QueueNames, names)], with_workers=True))
    for name, (jobs, workers) in zip(names, found, strict=True):
        counts = {"waiting": jobs.free, "delayed": jobs.delayed, "claimed": jobs.taken, "dead": jobs.dead}
        if workers or any(counts.values()):
            rows.append(
                {"name": text_of(name), **counts, "workers": workers, "oldest_seconds": jobs.oldest_seconds}
            )
    return rows


def _described(grave: queue_upkeep.Grave) -> Found:
    job = grave.summary
    is_error_cut = len(job.error.encode("utf-16-le")) >= 2 * MAX_ERROR_CHARACTERS  # as Node.js counts
    return job._asdict() | {
        "id": text_of(job.id),
        "key": text_of(grave.job.key),
        "is_error_cut": is_error_cut,
    }


def _name(given: bytes) -> bytes:
    if not given.rstrip(b"/"):
        raise ValueError("name: a queue needs a name")
    return given.rstrip(b"/")
