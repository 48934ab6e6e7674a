"""Checks whether the disk has enough room, and tells the gateway when that changes.

`SpaceThreshold` and `Crowding` decide, and are pure. `DiskSpace` asks the storage: once a second, or sooner
if the log has grown by half of the free space since. The gateway decides which requests to refuse while space
is low.
"""

import logging
from collections.abc import Callable

from raft.actor_messages import LAST_ROOM_BYTES, SpaceChanged
from raft.core.raft_config import MEBIBYTE
from raft.storage import BaseStorage, Space, Usage

log = logging.getLogger("assent.space")

DEFAULT_RESERVE_BYTES = 64 * MEBIBYTE
CHECK_SECONDS = 1.0
MIN_GROWTH_BYTES = MEBIBYTE  # of the log, before a check comes sooner
# The free space that the system reports may leave out a quota. So if a write finds no room where enough is
# reported, space counts as low for this many checks. Checks during a snapshot that is meant to free space do
# not count.
CHECKS_AFTER_FAILURE = 10
CHECKS_UNTIL_ENOUGH = 3  # consecutive checks that find the wanted room, without the extra quarter


class SpaceThreshold:
    """Decides when space is low and the store must stop growing. The log then still has room for deletes.

    Space is low when less is free than the reserve and what the storage needs next. It is enough again with a
    quarter more, so that the answer does not change all the time on a disk that is just full. A small disk
    may never have that, so it is also enough if what is wanted stays free for some checks.
    """

    __slots__ = ("_checks_enough", "_checks_left", "_reserve_bytes", "is_low", "wanted_bytes")

    def __init__(self, reserve_bytes: int) -> None:
        self._reserve_bytes = reserve_bytes
        self._checks_left = 0  # checks for which space still counts as low after a failure
        self._checks_enough = 1  # consecutive checks that found the wanted room
        self.is_low = False
        self.wanted_bytes = 0  # this much should be free

    def judge(self, space: Space) -> bool:
        """Take in a new measurement. Returns whether `is_low` has changed."""
        self.wanted_bytes = wanted_bytes = self._reserve_bytes + space.wanted_bytes
        had_enough = self._checks_enough > 0
        self._checks_enough = self._checks_enough + 1 if space.free_bytes >= wanted_bytes else 0
        if space.gave_up and had_enough and self._checks_enough:
            self._checks_left = CHECKS_AFTER_FAILURE
        elif self._checks_left and not space.is_yielding:
            self._checks_left -= 1
        if self.is_low and self._checks_enough < CHECKS_UNTIL_ENOUGH:
            wanted_bytes += wanted_bytes // 4
        was_low, self.is_low = self.is_low, self._checks_left > 0 or space.free_bytes < wanted_bytes
        return self.is_low is not was_low


class Crowding:
    """Decides whether other programs have filled a low disk: their files have grown by more than the node's.

    Growth counts from two moments. The one with the most room shows files that grew slowly. The last one with
    enough room shows files that came after the store had grown. A disk that is low from the start has no such
    moments, and is compared with an empty one.
    """

    __slots__ = ("_last", "_roomiest", "is_crowded")

    def __init__(self) -> None:
        self._roomiest: Usage | None = None
        self._last: Usage | None = None
        self.is_crowded = False

    def judge(self, usage: Usage | None, wanted_bytes: int, *, is_low: bool) -> None:
        """The room that the node wants for its next snapshot counts as its own."""
        self.is_crowded &= is_low
        if usage is None:
            return
        now = usage._replace(own_bytes=usage.own_bytes + wanted_bytes)
        if not is_low:
            self._roomiest, self._last = min(now, self._roomiest or now, key=sum), now
        elif self._roomiest is None or self._last is None:
            self.is_crowded = usage.others_bytes > usage.own_bytes
        else:
            # Files always grow a little. That must not end the refusals on a disk that the store has filled.
            moments = (self._roomiest, MEBIBYTE), (self._last, LAST_ROOM_BYTES)
            self.is_crowded = any(
                now.others_bytes - then.others_bytes > max(least_bytes, now.own_bytes - then.own_bytes)
                for then, least_bytes in moments
            )


class DiskSpace:
    """Owned by one replication actor."""

    def __init__(
        self, storage: BaseStorage, send_local: Callable[[str, object], None], reserve_bytes: int
    ) -> None:
        self._storage = storage
        self._send_local = send_local
        self._threshold = SpaceThreshold(reserve_bytes)
        self._crowding = Crowding()
        # As the last check found them:
        self.free_bytes = 0
        self.is_crowded = False  # see SpaceChanged
        self.spent_segments = 0  # see Space
        self.spare_bytes = 0  # likewise
        self._log_bytes = 0
        self._growth_bytes = 0  # the log may grow by this before the next check
        self._due_at = 0.0  # of the next check, if the log does not grow by more

    @property
    def is_low(self) -> bool:
        return self._threshold.is_low

    def due_at(self, log_bytes: int) -> float:
        """When to call check(). `log_bytes` grows with the log, and falls with each snapshot."""
        if log_bytes < self._log_bytes:
            self._log_bytes = log_bytes
        if log_bytes - self._log_bytes > self._growth_bytes and not self.is_low:
            return 0.0
        return self._due_at

    def check(self, now: float, log_bytes: int, more_bytes: int = 0) -> None:
        """`more_bytes` is how much more room the next snapshot needs than the newest one takes."""
        self._due_at, self._log_bytes = now + CHECK_SECONDS, log_bytes
        space, threshold = self._storage.check_space(), self._threshold
        space = space._replace(wanted_bytes=max(0, space.wanted_bytes + more_bytes))
        has_passed_mark = (self.free_bytes < LAST_ROOM_BYTES) != (space.free_bytes < LAST_ROOM_BYTES)
        self.spare_bytes = space.spare_bytes
        self.free_bytes, self.spent_segments = space.free_bytes, space.spent_segments
        has_changed = threshold.judge(space)
        self._growth_bytes = max(MIN_GROWTH_BYTES, (space.free_bytes - threshold.wanted_bytes) // 2)
        self._crowding.judge(self._storage.usage(), space.wanted_bytes, is_low=threshold.is_low)
        was_crowded, self.is_crowded = self.is_crowded, self._crowding.is_crowded
        if not (has_changed or (has_passed_mark and threshold.is_low) or was_crowded != self.is_crowded):
            return
        (log.warning if threshold.is_low else log.info)(
            "space=%s free_bytes=%d wanted_bytes=%d",
            "low" if threshold.is_low else "ok",
            space.free_bytes,
            threshold.wanted_bytes,
        )
        self._send_local("gateway", SpaceChanged(threshold.is_low, space.free_bytes, self.is_crowded))

    def fields(self) -> dict[str, object]:
        """Returns the disk's fields for the node's status."""
        threshold = self._threshold
        return {
            "space": "low" if threshold.is_low else "ok",
            "space_free_bytes": self.free_bytes,
            "space_wanted_bytes": threshold.wanted_bytes,
        }
