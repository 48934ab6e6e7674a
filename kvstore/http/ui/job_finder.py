"""Remembers where the queues and schedules are, and searches for new ones at a bounded pace.

May know: the client, and the search for jobs. The cost of a read is counted, not timed, so that an outage or
a slow network causes no long rest. Its unit is what a node spends on one key's name.
"""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final, NamedTuple

from kvstore.client import AsyncClient, KeyValue, RangeResult, TxnResult
from kvstore.client.steps import Steps
from kvstore.http.ui import gaps
from kvstore.http.ui.own_rights import OwnRights
from kvstore.recipes.job_search import Scope, Search

NAMES_A_SECOND: Final = 4000  # the pace of a search, and of the counts for Prometheus
MAX_FOUND: Final = 10_000  # queues, and as many schedules
IDLE_QUEUES: Final = 200  # empty queues are remembered while there are fewer queues than this
IDLE_SECONDS: Final = 86_400  # and for this long
_CALL_NAMES: Final = 400  # what a request costs
_READ_NAMES: Final = 20  # and each read in it
_VALUE_BYTES: Final = 256  # that cost as much as a name
_SPARE_SECONDS: Final = 5  # that a search may save up, so that each reading searches a small store anew


class Meter:
    """Runs steps, and adds up what their reads cost the nodes."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self.seconds = 0.0  # that the reads so far may take at the pace

    async def run[Result](self, steps: Steps[Result]) -> Result:
        return await self._client.lowlevel.run(self._counted(steps))

    def _counted[Result](self, steps: Steps[Result]) -> Steps[Result]:
        try:
            step = next(steps)
            while True:
                self.seconds += _CALL_NAMES / NAMES_A_SECOND
                try:
                    outcome = yield step
                except Exception as error:
                    step = steps.throw(error)
                else:
                    self.seconds += _names_of(outcome) / NAMES_A_SECOND
                    step = steps.send(outcome)
        except StopIteration as end:
            result: Result = end.value
            return result


def _names_of(outcome: Any) -> int:
    if isinstance(outcome, TxnResult):
        return sum(_READ_NAMES + _names_of(each) for each in outcome.results)
    if isinstance(outcome, KeyValue):
        return len(outcome.value) // _VALUE_BYTES
    return len(outcome.items) if isinstance(outcome, RangeResult) else 0


class Places(NamedTuple):
    """The names of queues and schedules, in order. Those that are older than `age_seconds` are among them,
    unless it `is_cut`. A queue may be empty by now, and a schedule removed."""

    queues: list[bytes]
    schedules: list[bytes]
    scope: Scope
    is_cut: bool
    age_seconds: float

    def lacks(self, field: str, *, of_paths: bool = False) -> list[gaps.Gap | None]:
        caveat = self.scope.caveat(of_paths=of_paths)
        late = f"{field} that are newer than {self.age_seconds:.0f} s may be missing: the store is large"
        return [
            gaps.rights(caveat, field) if caveat else None,
            gaps.cut(f"there are too many {field}. A path shows others", field) if self.is_cut else None,
            gaps.cut(late, field) if self.age_seconds > gaps.OLD_SECONDS else None,
        ]


class Finder:
    """That of one user. Its first search runs at full speed, and later ones go on a little at each call."""

    def __init__(self, client: AsyncClient, rights: OwnRights) -> None:
        self._client = client
        self._rights = rights
        self._turn = asyncio.Lock()
        self._forget(Scope(()))

    def _forget(self, scope: Scope) -> None:
        self._scope, self._search = scope, Search(scope)
        self._queues: dict[bytes, float] = {}  # with the end of the last search that found each
        self._schedules: set[bytes] = set()
        # These are by the monotonic clock.
        self._began_at: float | None = None  # the search that goes on; None before its first page
        self._searched_at: float | None = None  # the beginning of the last whole search
        self._next_page_at = 0.0

    async def places(self) -> Places:
        async with self._turn:
            scope = await self._rights.scope()
            if scope.spans != self._scope.spans:
                self._forget(scope)
            await self._search_on()
            assert self._searched_at is not None, "the first search has no pace"
            queues = sorted({*self._queues, *self._search.queues, *self._search.awaited})
            schedules = sorted(self._schedules | self._search.schedules)
            is_cut = max(len(queues), len(schedules)) > MAX_FOUND
            age_seconds = time.monotonic() - self._searched_at
            return Places(queues[:MAX_FOUND], schedules[:MAX_FOUND], scope, is_cut, age_seconds)

    async def _search_on(self) -> None:
        now = time.monotonic()
        while self._searched_at is None or self._next_page_at <= now:
            search, meter = self._search, Meter(self._client)
            self._began_at = self._began_at or now
            try:
                await meter.run(search.step())
            finally:
                self._next_page_at += 0 if self._searched_at is None else meter.seconds
            for names in (search.queues, search.awaited, search.schedules):
                if len(names) > MAX_FOUND + 1:  # one more shows that they are cut
                    names.intersection_update(sorted(names)[: MAX_FOUND + 1])
            if search.is_done:
                self._end_search(now)
                return

    def _end_search(self, now: float) -> None:
        """A queue whose workers keep up is mostly empty. It is remembered, so that its series go on."""
        found = dict.fromkeys(self._search.queues | self._search.awaited, now)
        idle = [(name, at) for name, at in self._queues.items() if name not in found]
        idle = [(name, at) for name, at in idle if now - at < IDLE_SECONDS]
        self._queues = found | dict(idle[: max(0, IDLE_QUEUES - len(found))])
        self._schedules, self._search = self._search.schedules, Search(self._scope)
        self._searched_at, self._began_at = self._began_at, None
        self._next_page_at = max(self._next_page_at, now - _SPARE_SECONDS)
