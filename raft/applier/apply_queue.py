"""Entries and snapshots that wait to be applied, and the share of a turn that they may take.

Knows the messages whose order matters; the time is passed in. Replication bounds the queue: it holds entries
back while some wait here. Results are kept only for clients that wait for them, until the turn ends or they
reach a megabyte.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from raft.actor_messages import Committed
from raft.applier.long_queries import ResultPart
from raft.snapshot_actor_messages import RestoreSnapshot, TakeSnapshot

# The part of a heartbeat interval that one turn may take; its last command may exceed it. The node sends its
# heartbeats and does all its other work between the turns.
TURN_SHARE: Final = 0.5
MAX_TURN_SECONDS: Final = 0.025  # the limit where heartbeats are rare
READ_SHARE: Final = 0.25  # the minimum share of that time for reads that wait for applied entries
# A turn ends when it has this many bytes of results. The last piece of entries or read may exceed it.
TURN_RESULT_BYTES: Final = 4 << 20
PIECE_ENTRIES: Final = 64  # the most entries for one call of a machine's apply()
PART_BYTES: Final = 1 << 20  # a ticket's results leave in parts of this size; the last result may exceed it

type Ordered = Committed | TakeSnapshot | RestoreSnapshot
"""Messages from replication that take effect in their order."""


class Share:
    """How long one turn of the applier may take, and how large its results may be. Owned by one applier."""

    __slots__ = ("_seconds", "_until", "now", "result_bytes")

    def __init__(self, heartbeat_interval_seconds: float, now: Callable[[], float]) -> None:
        self.now = now
        self._seconds = min(heartbeat_interval_seconds * TURN_SHARE, MAX_TURN_SECONDS)
        self._until = 0.0
        self.result_bytes = 0  # the size of this turn's results

    def begin(self) -> None:
        """Called at the start of a turn, so that everything in it counts."""
        self._until = self.now() + self._seconds
        self.result_bytes = 0

    def leave_some_for_reads(self) -> None:
        """Give the reads some time, even if the commands have used up the share."""
        self._until = max(self._until, self.now() + READ_SHARE * self._seconds)

    def is_used_up(self) -> bool:
        """Call this after any work that may have taken long, and not before the only message of a turn."""
        return self.now() >= self._until or self.result_bytes >= TURN_RESULT_BYTES


class ApplyQueue:
    """The waiting messages, and the unsent results of the first one. Owned by one applier."""

    __slots__ = ("_kept", "_kept_bytes", "_place", "_sent", "done", "is_told", "waiting")

    def __init__(self) -> None:
        self.waiting: deque[Ordered] = deque()
        self.done = 0  # how many entries of the first message are applied
        self.is_told = False  # replication was told that the applier is behind, and holds entries back
        # In the first message, the results for all slices before _place have left, and the first _sent
        # results for the slice at _place. _kept has the next results for that slice.
        self._place = 0
        self._sent = 0
        self._kept: list[bytes] = []
        self._kept_bytes = 0

    def take(self, message: Committed, results: list[bytes | None]) -> list[ResultPart]:
        """Take the results of the next entries of `message`, and return those that should leave now.

        Drops results that no client waits for. Removes the message after its last entry.
        """
        begin, slices, place = self.done, message.slices, self._place
        end = begin + len(results)
        parts: list[ResultPart] = []
        while place < len(slices) and slices[place][3] < end:
            ticket, offset, count, start = slices[place]
            if count == 1:
                parts.append((ticket, offset, 1, results[start - begin]))  # type: ignore[arg-type]  # commands have results
            else:
                self._place = place
                first, last = max(start, begin), min(start + count, end)
                self._keep(results[first - begin : last - begin], parts)  # type: ignore[arg-type]  # the same
                if last < start + count:
                    break
                parts += self.part()
                self._sent = 0
            place += 1
        if end == len(message.bodies):
            self.waiting.popleft()
            self.done = self._place = 0  # and nothing is kept, because all of its slices have left
        else:
            self.done, self._place = end, place
        return parts

    def _keep(self, results: list[bytes], parts: list[ResultPart]) -> None:
        size_bytes = sum(map(len, results))
        if self._kept_bytes + size_bytes < PART_BYTES:
            self._kept += results
            self._kept_bytes += size_bytes
            return
        for result in results:
            self._kept.append(result)
            self._kept_bytes += len(result)
            if self._kept_bytes >= PART_BYTES:
                parts += self.part()

    def part(self) -> list[ResultPart]:
        """Remove and return the kept results, to be sent."""
        kept = self._kept
        if not kept:
            return []
        message = self.waiting[0]
        assert isinstance(message, Committed), f"results of {message}"
        ticket, offset, *_ = message.slices[self._place]
        part = (ticket, offset + self._sent, len(kept), b"".join(kept))
        self._sent += len(kept)
        self._kept, self._kept_bytes = [], 0
        return [part]

    def clear(self) -> None:
        """Drop everything: nothing more is applied or answered."""
        self.waiting.clear()
        self.done = self._place = self._sent = self._kept_bytes = 0
        self._kept = []
