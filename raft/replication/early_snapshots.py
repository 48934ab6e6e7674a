"""When to take a snapshot early: while the write load is low, or because the disk is filling up.

Pure: knows the core, how far the log has got, and the time as it is passed in.

Deletes and compaction free no disk space until a snapshot shows their effect. Then the older segments and the
older snapshot can be deleted.
"""

from typing import Final

from raft.core import Core
from raft.core.entries import Index

# The pause between two attempts to free space doubles each time, because an attempt writes the whole state,
# and may free nothing or find no room. The pauses may grow up to LONGEST_DOUBTFUL_PAUSE_SECONDS while the
# free space is less than the newest snapshot's size. A new snapshot then fits only if the state has shrunk,
# which not every state machine reports.
FIRST_PAUSE_SECONDS: Final = 2.0
LONGEST_PAUSE_SECONDS: Final = 64.0
LONGEST_DOUBTFUL_PAUSE_SECONDS: Final = 512.0


class LowSpacePolicy:
    """Decides when to take a snapshot to free disk space.

    Owned by one snapshot manager, which asks it at each check of the space.
    """

    __slots__ = (
        "_core",
        "_free_bytes",
        "_given_up_at",
        "_not_before",
        "_pause_seconds",
        "_too_little_bytes",
        "is_wanted",
        "least_bytes",
    )

    def __init__(self, core: Core) -> None:
        self._core = core
        self.is_wanted = False  # space is low
        self.least_bytes = 0  # the next snapshot's minimum size; 0 if the state machine does not say
        self._free_bytes = 0  # the free space at the last check
        self._pause_seconds = FIRST_PAUSE_SECONDS  # the pause that will follow the next attempt
        self._not_before = 0.0  # no attempt is made earlier
        # The last attempt that found no room: the index of its state, and how much was free.
        self._given_up_at: Index = 0
        self._too_little_bytes = 0

    def note(self, *, is_low: bool, free_bytes: int, now: float, is_taking: bool) -> bool:
        """Record the result of a space check. Returns whether space has just become low.

        While a snapshot is taken, the pause before the next attempt begins anew, so that it counts from the
        end of the snapshot.
        """
        is_new = is_low and not self.is_wanted
        self.is_wanted = is_low
        if not is_taking:
            # Not during a snapshot, whose unfinished file uses space only briefly.
            self._free_bytes = free_bytes
        if not is_low:
            self._pause_seconds, self._not_before = FIRST_PAUSE_SECONDS, 0.0
            self._given_up_at = 0
        elif is_taking:
            self._not_before = max(self._not_before, now + self._pause_seconds)
        return is_new

    def is_due(self, spent_segments: int, now: float) -> bool:
        """Whether to take a snapshot now.

        The snapshot must cover new entries, and must free segment files of the log, or an older snapshot.
        """
        snapshots = self._core.snapshots
        frees_room = spent_segments > 0 or snapshots.newest is not None
        is_new = self._core.delivered_index > snapshots.index
        is_time = self.is_wanted and now >= self._not_before
        return is_time and frees_room and is_new and snapshots.may_take() and not self.is_hopeless()

    def may_fit(self, spare_bytes: int = 0) -> bool:
        """False if the next snapshot is certain to find no room."""
        return not self.is_wanted or self.least_bytes <= self._free_bytes + spare_bytes

    def is_hopeless(self) -> bool:
        """Whether a snapshot of the same state found no room before, and hardly more is free now."""
        is_same = self._core.delivered_index <= self._given_up_at
        return is_same and self._free_bytes < self._too_little_bytes + self._too_little_bytes // 4

    def note_begun(self, now: float) -> None:
        newest = self._core.snapshots.newest
        is_doubtful = newest is not None and newest.size_bytes > self._free_bytes
        longest_seconds = LONGEST_DOUBTFUL_PAUSE_SECONDS if is_doubtful else LONGEST_PAUSE_SECONDS
        self._not_before = now + self._pause_seconds
        self._pause_seconds = min(2 * self._pause_seconds, longest_seconds)

    def note_given_up(self, index: Index) -> None:
        """A snapshot of the state at `index` found no room."""
        self._given_up_at, self._too_little_bytes = index, self._free_bytes


LOW_LOAD_SECONDS: Final = 5.0  # the write load must be low for this long
# An idle cluster writes a little, too, such as the entries that advance the clock of its leases.
MAX_LOW_LOAD_ENTRIES_PER_SECOND: Final = 100
MAX_LOW_LOAD_BYTES_PER_SECOND: Final = 1 << 20  # a hundred large values a second are a heavy load


class LowLoadPolicy:
    """Detects low write load: a good time for a snapshot, which shortens the next restart.

    Owned by one snapshot manager, and asked about once a second.
    """

    __slots__ = ("_asked_at", "_index", "_log_bytes", "_since")

    def __init__(self) -> None:
        self._index: Index = 0  # the log's last index at the previous call
        self._log_bytes = 0  # the log's size at the previous call
        self._asked_at = 0.0  # time of the last call
        self._since = 0.0  # the load has been low since this time

    def lasts(self, index: Index, log_bytes: int, now: float) -> bool:
        """Whether the load has been low for LOW_LOAD_SECONDS. The log now ends at `index`."""
        seconds = max(1.0, now - self._asked_at)
        has_many = index - self._index > MAX_LOW_LOAD_ENTRIES_PER_SECOND * seconds
        if has_many or log_bytes - self._log_bytes > MAX_LOW_LOAD_BYTES_PER_SECOND * seconds:
            self._since = now
        self._index, self._log_bytes, self._asked_at = index, log_bytes, now
        return now - self._since >= LOW_LOAD_SECONDS
