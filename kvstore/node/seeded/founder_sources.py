"""Reads the source of a founder that waits, and keeps what the other founders tell of theirs.

`kvstore/seeds/sources.py` compares them. Nothing here is stored, and a reading never blocks.
"""

import logging
from collections.abc import Callable
from concurrent.futures import Future
from typing import Final

from kvstore.base.codes import MAX_INTEGER
from kvstore.node.source_watch import RestoreSource
from kvstore.seeds.neighbours import FRESH_SECONDS, MAX_NEIGHBOURS
from kvstore.seeds.sources import SourceEnd

log = logging.getLogger("assent.seeds")

READ_SECONDS: Final = 15.0  # for which a founding waits for a reading
AGAIN_SECONDS: Final = 5.0

ReadSource = Callable[[], Future[RestoreSource]]
"""Begins to read the names and heads of the source."""


class FounderSources:
    """Owned by the actor that waits."""

    def __init__(self, name: str, address: str, read: ReadSource) -> None:
        self._address, self._read = address, read
        self._own = SourceEnd(name, is_reading=True)  # a reading that fails does not undo an earlier one
        self._reading: Future[RestoreSource] | None = None
        self.is_awaited = False  # the founding waits for the present reading
        self._began_at: float | None = None
        self._warned = ""
        self._told: dict[str, tuple[SourceEnd, float]] = {}

    def hear(self, end: SourceEnd, now: float) -> None:
        self._told = {name: told for name, told in self._told.items() if now - told[1] <= FRESH_SECONDS}
        if len(self._told) < MAX_NEIGHBOURS:
            self._told[end.name] = end, now

    def ends(self, now: float) -> dict[str, SourceEnd]:
        """Returns what is known of all sources, by founder. Keeps this node's own reading fresh."""
        if self._reading is not None and self._reading.done():
            self._take(self._reading.result())
            self._reading, self.is_awaited = None, False
        if self._began_at is None:
            self.read_anew(now)
        elif self._reading is None and now - self._began_at >= AGAIN_SECONDS:
            self._reading, self._began_at = self._read(), now
        elif self.is_awaited and now - self._began_at >= READ_SECONDS:
            self.is_awaited = False
            self._warn(f"it has not answered within {READ_SECONDS:.0f} s")
        if not self.is_awaited:  # the others wait only for the first reading
            self._own = self._own._replace(is_reading=False)
        fresh = {name: end for name, (end, at) in self._told.items() if now - at <= FRESH_SECONDS}
        return fresh | {self._own.name: self._own}

    def read_anew(self, now: float) -> None:
        """Makes the founding wait for a new reading. A restore may meet another source than the last one."""
        self._reading, self._began_at, self.is_awaited = self._read(), now, True

    def _take(self, source: RestoreSource) -> None:
        if source.end is None and source.kind != "empty":
            self._warn(source.why or "its head does not tell what it has, as with a packed file")
            return
        own, (cluster_id, position) = self._own, source.end or ("", 0)
        position = min(position, MAX_INTEGER)
        has_grown = source.kind == "archive" and cluster_id == own.cluster_id
        first_position = min(own.first_position, position) if has_grown else position
        self._own = SourceEnd(own.name, False, True, cluster_id, source.replaced, position, first_position)

    def _warn(self, why: str) -> None:
        if why != self._warned and not self._own.is_known:
            self._warned = why
            log.warning("event=source_not_compared source=%r reason=%r", self._address, why)
