"""Snapshots between the applier and replication: sends the state in slices, and restores one from slices.

Knows the snapshot messages and the time; no file, and nothing of the log but an index.
"""

from collections.abc import Callable, Iterator

from raft.core.entries import Index, Term
from raft.snapshot_actor_messages import (
    SLICE_BYTES,
    IncomingSlice,
    InstalledSlice,
    InstalledSliceWanted,
    NextSlice,
    RestoreSnapshot,
    SnapshotGivenUp,
    SnapshotRestored,
    SnapshotSlice,
)
from raft.state_machine import Restorer


class Slices:
    """A state machine's snapshot, cut into slices of one size. Reads nothing ahead."""

    __slots__ = ("_given", "_rest", "_slice_bytes", "offset")

    def __init__(self, given: Iterator[bytes], slice_bytes: int = SLICE_BYTES) -> None:
        self._given: Iterator[bytes] | None = given  # slices of any size; None: the machine has no more
        self._slice_bytes = slice_bytes
        self._rest = memoryview(b"")  # data from the machine that is not handed out yet
        self.offset = 0  # of the next slice

    def next_slice(self) -> tuple[bytes, bool]:
        """Returns the next slice, and whether it is the last one.

        An empty slice from the machine means that it has worked long enough. Then this one ends early, and
        may be empty, too. The first slice is never empty unless it is the last.
        """
        return self.next_slices(1, lambda: True)

    def next_slices(self, most: int, is_time_up: Callable[[], bool]) -> tuple[bytes, bool]:
        """Returns up to `most` slices, joined, and whether they end the snapshot. Fewer when time is up."""
        parts: list[memoryview] = []
        for count in range(1, most + 1):
            self._cut_slice(parts)
            if count == most or self._given is None or is_time_up():
                break
        return b"".join(parts), self._given is None

    def _cut_slice(self, parts: list[memoryview]) -> None:
        """Adds the parts of one slice, without a copy."""
        end = self.offset + self._slice_bytes
        while self.offset < end and self._given is not None:
            if self._rest:
                parts.append(self._rest[: end - self.offset])
                self._rest = self._rest[len(parts[-1]) :]
                self.offset += len(parts[-1])
            elif (given := next(self._given, None)) is None:
                self._given = None
            elif given:
                self._rest = memoryview(bytes(given))  # a machine may reuse a buffer of its own
            elif self.offset:
                break


class SnapshotExchange:
    """Sends one snapshot at a time, and restores one at a time. Owned by one applier.

    A leader's snapshot is restored while it is still arriving. It replaces the state once it is complete.
    """

    def __init__(
        self,
        send: Callable[[object], None],
        now: Callable[[], float],
        on_restored: Callable[[Index], None],
        restorer_of: Callable[[IncomingSlice | RestoreSnapshot], Restorer],
    ) -> None:
        """`send` gives a message to replication. `on_restored` is called as soon as the state is replaced."""
        self._send = send
        self._now = now
        self._on_restored = on_restored
        self._restorer_of = restorer_of
        self._slices: Slices | None = None  # of the snapshot that is being sent
        self._slices_index: Index = 0  # the applied index when it was taken
        self.holds_commands = False  # True: the machine's slices are read from its live state
        self.restoring: RestoreSnapshot | None = None  # until it is restored, no entry is applied
        # For `restoring`, or for a snapshot that is still arriving. The old state stays in use until the end.
        self._restorer: Restorer | None = None
        self.fed_bytes = 0  # how much the last restorer was given
        # The incoming snapshot: its index and term, and the applied index when its first slice arrived.
        self._coming: tuple[Index, Term, Index] | None = None

    @property
    def is_holding(self) -> bool:
        """Whether commands have to wait for the rest of a snapshot."""
        return self.holds_commands and self._slices is not None

    @property
    def is_sending(self) -> bool:
        return self._slices is not None

    def stop_sending(self) -> None:
        self._slices = None

    def begin_sending(self, snapshot: Iterator[bytes], index: Index) -> None:
        """Send the first slice of a snapshot that was taken just now, at this applied index."""
        self._slices, self._slices_index = Slices(snapshot), index
        self.send_slices(NextSlice(index))

    def send_slices(self, message: NextSlice) -> None:
        """Send the next slices, unless the snapshot was given up."""
        slices = self._slices
        if slices is None or message.index != self._slices_index:
            return
        offset, until = slices.offset, self._now() + message.seconds
        data, is_last = slices.next_slices(message.count, lambda: self._now() >= until)
        if is_last:
            self._slices = None
        self._send(SnapshotSlice(message.index, offset, data, is_last, self.holds_commands))

    def give_up(self, message: SnapshotGivenUp) -> None:
        """Drop the rest of a snapshot, so that the machine need not keep its old state for it."""
        if message.index == self._slices_index:
            self._slices = None

    def restore_early(self, message: IncomingSlice, applied_index: Index) -> None:
        """Restore a slice of a snapshot that is still arriving. Slices out of sequence are ignored."""
        if self.restoring is not None:
            return
        coming = (message.index, message.term, applied_index)
        if message.offset == 0:
            self._coming, self._restorer, self.fed_bytes = coming, self._restorer_of(message), 0
        self.drop_outdated(applied_index)
        if self._restorer is None or (self._coming, self.fed_bytes) != (coming, message.offset):
            return
        try:
            self._restorer.feed(message.data)
        except Exception:  # it recurs when the complete snapshot is restored from its beginning
            self._coming = self._restorer = None
        self.fed_bytes += len(message.data)
        message.data = b""  # the other slices of this turn are in memory, too

    def drop_outdated(self, applied_index: Index) -> None:
        """Drop an incoming snapshot if an entry was applied: a restorer need not expect that."""
        if self._coming is not None and self._coming[2] != applied_index:
            self._coming = self._restorer = None

    def drop_incoming(self) -> None:
        """Restore the snapshot that is arriving only when it is complete."""
        if self._coming is not None:
            self._coming = self._restorer = None

    def begin_restoring(self, message: RestoreSnapshot, applied_index: Index) -> None:
        """Ask for the first slice that is missing. An older snapshot that is not restored yet is dropped."""
        self._slices = None
        if self._restorer is None or self._coming != (message.index, message.term, applied_index):
            self._restorer, self.fed_bytes = self._restorer_of(message), 0
        self.restoring, self._coming = message, None
        self._continue_restoring(message, self._restorer)

    def feed(self, message: InstalledSlice) -> None:
        """Restore one slice, and then ask for the next: only one is in memory at a time."""
        restoring, restorer = self.restoring, self._restorer
        if restoring is None or restorer is None:
            return
        if (message.index, message.offset) == (restoring.index, self.fed_bytes):
            restorer.feed(message.data)
            self.fed_bytes += len(message.data)
            self._continue_restoring(restoring, restorer)

    def _continue_restoring(self, restoring: RestoreSnapshot, restorer: Restorer) -> None:
        if self.fed_bytes < restoring.size_bytes:
            self._send(InstalledSliceWanted(restoring.index, self.fed_bytes))
            return
        restorer.finish()
        self._on_restored(restoring.index)
        self.restoring = self._restorer = None
        self._send(SnapshotRestored(restoring.index))

    def clear(self) -> None:
        """Send nothing more, and restore nothing more."""
        self._slices = self.restoring = self._restorer = self._coming = None
