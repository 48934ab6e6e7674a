"""Committed entries that clients read, such as for an archive.

A *reader* says up to which index it has saved the log, and how old that copy is. The node then keeps the
later entries, within the bounds that hold for a peer that catches up. Nothing here is replicated or durable:
readers repeat themselves. May know the core and the messages; time is passed in.
"""

from math import inf
from typing import Final, NamedTuple

from raft.core import Core
from raft.core.entries import Index
from raft.replication.stored_bodies import StoredBodies
from raft.snapshot_actor_messages import EntriesData, ReadEntries

MAX_READERS: Final = 4  # a further one replaces the one that has been silent longest
MAX_LAGS: Final = 32  # the same for the readers whose lag is remembered
ANSWER_ENTRIES: Final = 8192
ANSWER_BYTES: Final = 1 << 20
LIVE_SECONDS: Final = 10.0  # a reader whose copy is older does not delay a purge


class _Reader(NamedTuple):
    saved_index: Index
    complete_at: float  # its copy has everything that was committed then


class LogExports:
    """Owned by the snapshot exports of one node, which pace the reads."""

    __slots__ = ("_bodies", "_complete_at", "_core", "_readers")

    def __init__(self, core: Core, bodies: StoredBodies) -> None:
        self._core = core
        self._bodies = bodies
        self._readers: dict[bytes, _Reader] = {}  # the one that was heard last is last
        # When each copy was last complete, in the same order. It stays when its reader leaves `_readers`.
        self._complete_at: dict[bytes, float] = {}

    def read(self, message: ReadEntries, now: float) -> EntriesData:
        self._note(message, now)
        log = self._core.log
        first_index = message.first_index
        last_index = min(message.last_index, self._core.delivered_index, first_index + ANSWER_ENTRIES - 1)
        data = b""
        if log.first_index <= first_index <= last_index:
            batch = self._bodies.whole_if_intact(log.batch(first_index, last_index, ANSWER_BYTES)[0])
            data = b"" if batch is None else batch.encode()
        return EntriesData(message.ticket, log.first_index, data, first_index)

    def _note(self, message: ReadEntries, now: float) -> None:
        known = self._readers.pop(message.reader, None)
        complete_at = -inf if known is None else known.complete_at
        if message.age_ms:
            complete_at = max(complete_at, now - message.age_ms / 1000)
        self._readers[message.reader] = _Reader(message.saved_index, complete_at)
        if len(self._readers) > MAX_READERS:
            del self._readers[next(iter(self._readers))]
        complete_at = max(complete_at, self._complete_at.pop(message.reader, -inf))
        # A reader that never completes a copy is to look late, too.
        self._complete_at[message.reader] = now if complete_at == -inf else complete_at
        if len(self._complete_at) > MAX_LAGS:
            del self._complete_at[next(iter(self._complete_at))]

    def holds(self, now: float) -> list[tuple[Index, bool]]:
        """For each reader: the index behind which it needs the log, and whether it keeps up."""
        return [(each.saved_index, now - each.complete_at < LIVE_SECONDS) for each in self._readers.values()]

    def lags_ms(self, now: float) -> dict[str, int]:
        """How old each copy is, at least 1, by the name of its reader in hex."""
        return {reader.hex(): max(1, int(1000 * (now - at))) for reader, at in self._complete_at.items()}
