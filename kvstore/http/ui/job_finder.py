"""Remembers where the queues and schedules are, and searches for new ones at a bounded pace.

May know: the client, and the search for jobs. The cost of a read is counted, not timed, so that an outage or
a slow network causes no long rest. Its unit is what a node spends on one key's name: about 5 µs.

A whole search of a million keys takes most of an hour at its pace. So a second one skims the store meanwhile.
"""

import asyncio
import math
import time
from functools import partial
from typing import Any, Final, NamedTuple

from kvstore.client import AsyncClient, KeyValue, RangeResult, TxnResult
from kvstore.client.steps import Send, Steps
from kvstore.http.ui import gaps
from kvstore.http.ui.own_rights import OwnRights
from kvstore.recipes.job_search import Scope, Search

# Names a second. At three servers, these three paces take less than 2 % of a core from the nodes.
SEARCH_PACE: Final = 400
SKIM_PACE: Final = 200
COUNT_PACE: Final = 500
MAX_FOUND: Final = 10_000  # queues, and as many schedules
IDLE_QUEUES: Final = 200  # empty queues are remembered while there are fewer queues than this
IDLE_SECONDS: Final = 86_400  # and for this long
_CALL_NAMES: Final = 150  # what a request costs
_READ_NAMES: Final = 20  # and each read in it
_VALUE_BYTES: Final = 256  # that cost as much as a name
_SPARE_SECONDS: Final = 60  # of its pace that a search may save up, which bounds one call's work


class Meter:
    """Runs steps, and adds up what their reads cost the nodes."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self.names = 0

    async def run[Result](self, steps: Steps[Result]) -> Result:
        return await self._client.lowlevel.run(self._counted(steps))

    def _counted[Result](self, steps: Steps[Result]) -> Steps[Result]:
        try:
            step = next(steps)
            while True:
                self.names += 0 if isinstance(step, Send) else _CALL_NAMES  # its calls count at their end
                try:
                    outcome = yield step
                except Exception as error:
                    step = steps.throw(error)
                else:
                    self.names += _names_of(outcome)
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
    filled: list[bytes]  # the queues in which the search has seen a job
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


class _Patrol:
    """One search after the other. Its times are by the monotonic clock."""

    def __init__(self, scope: Scope, *, skims: bool) -> None:
        self._begin = partial(Search, scope, skims=skims)
        self._pace = SKIM_PACE if skims else SEARCH_PACE
        self.last, self.present = self._begin(), self._begin()
        self.last_began_at = 0.0
        self._began_at: float | None = None  # None before the first page
        self._next_page_at = -math.inf

    async def go_on(self, client: AsyncClient, now: float, *, hurries: bool = False) -> bool:
        """Reads the pages that its pace allows, or all if it `hurries`. Tells whether a search has ended."""
        self._next_page_at = max(self._next_page_at, now - _SPARE_SECONDS)
        while hurries or self._next_page_at <= now:
            search, meter = self.present, Meter(client)
            self._began_at = self._began_at or now
            try:
                await meter.run(search.step())
            finally:
                self._next_page_at += 0 if hurries else meter.names / self._pace
            for names in (search.queues, search.awaited, search.schedules):
                if len(names) > MAX_FOUND + 1:  # one more shows that they are cut
                    names.intersection_update(sorted(names)[: MAX_FOUND + 1])
            if search.is_done:
                self.last, self.present = search, self._begin()
                self.last_began_at, self._began_at = self._began_at, None
                return True
        return False


class Finder:
    """That of one user. Its first search runs at full speed, and later ones go on a little at each call."""

    def __init__(self, client: AsyncClient, rights: OwnRights) -> None:
        self._client = client
        self._rights = rights
        self._turn = asyncio.Lock()
        self._forget(Scope(()))

    def _forget(self, scope: Scope) -> None:
        self._scope = scope
        self._whole, self._skim = _Patrol(scope, skims=False), _Patrol(scope, skims=True)
        self._seen_at: dict[bytes, float] = {}  # of each queue, by the monotonic clock

    async def places(self) -> Places:
        async with self._turn:
            scope = await self._rights.scope()
            if scope.spans != self._scope.spans:
                self._forget(scope)
            whole, now = self._whole, time.monotonic()
            if await whole.go_on(self._client, now, hurries=not whole.last.is_done):
                searches = [whole.last]
            else:
                await self._skim.go_on(self._client, now)
                searches = [whole.last, whole.present, self._skim.last, self._skim.present]
            queues = self._remember({name for it in searches for name in it.queues | it.awaited}, now)
            schedules = sorted({name for it in searches for name in it.schedules})
            is_cut = max(len(queues), len(schedules)) > MAX_FOUND
            age_seconds = time.monotonic() - whole.last_began_at
            filled = sorted({name for it in searches for name in it.queues})
            return Places(queues[:MAX_FOUND], filled, schedules[:MAX_FOUND], scope, is_cut, age_seconds)

    def _remember(self, queues: set[bytes], now: float) -> list[bytes]:
        """Adds former queues, so that their series go on: one whose workers keep up is mostly empty."""
        idle = [
            (name, at) for name, at in self._seen_at.items() if name not in queues and now - at < IDLE_SECONDS
        ]
        self._seen_at = dict.fromkeys(queues, now) | dict(idle[: max(0, IDLE_QUEUES - len(queues))])
        return sorted(self._seen_at)
