"""Judges whether a node is short of memory. A shortage first raises an alarm, and a worse one refuses puts.

These are two watermarks with hysteresis: a shortage ends only when the free memory is an eighth above its
mark, or when the store has shrunk.

Pure: the figures come in as arguments. Python keeps the memory of small objects for later ones, so the system
may see none of it come back after a delete. A store that has shrunk may therefore grow to its former size.
"""

from dataclasses import dataclass
from typing import Final

MEBIBYTE: Final = 1 << 20
RESERVE_BYTES: Final = 64 * MEBIBYTE  # for requests under way, snapshots and deletes
BARE_BYTES: Final = 48 * MEBIBYTE  # about what a node needs without a store


@dataclass(slots=True)
class MemoryNotice:
    """gateway to the other nodes' gateways: each second while memory is low, and at once when it changes.

    `is_full` without `is_low` says that other programs have filled the memory.
    """

    is_low: bool
    is_full: bool


def reserve_of(most_bytes: int) -> int:
    """Puts are refused when less than this is free, of all that a node can have."""
    return max(most_bytes // 8, min(RESERVE_BYTES, most_bytes // 3))


def warning_of(most_bytes: int) -> int:
    """The alarm begins when less than this is free."""
    return max(most_bytes // 4, reserve_of(most_bytes) * 3 // 2)


def _has_shrunk(from_bytes: int, to_bytes: int) -> bool:
    return to_bytes <= from_bytes - max(MEBIBYTE, from_bytes // 10)


class _Watermark:
    """One threshold of free memory."""

    def __init__(self) -> None:
        self.is_passed = False
        self._stored_bytes: int | None = None  # the store's size when it was passed
        self._floor_bytes: int | None = None  # with less free, what was deleted is not being used again
        self._floor_stored_bytes = 0  # the store's largest size since the floor was reached

    def evaluate(self, free_bytes: int, wanted_bytes: int, stored_bytes: int) -> None:
        self._lower_floor(free_bytes, wanted_bytes, stored_bytes)
        if free_bytes >= wanted_bytes + (0 if self._stored_bytes is None else wanted_bytes // 8):
            self.is_passed, self._stored_bytes, self._floor_bytes = False, None, None
        elif self._stored_bytes is None:
            self.is_passed, self._stored_bytes = True, stored_bytes
        elif (
            self._floor_bytes is not None and free_bytes <= self._floor_bytes
        ) or stored_bytes >= self._stored_bytes:
            self.is_passed = True
        elif _has_shrunk(self._stored_bytes, stored_bytes):
            self.is_passed = False
            if self._floor_bytes is None:
                self._floor_bytes = min(wanted_bytes, free_bytes) // 2

    def _lower_floor(self, free_bytes: int, wanted_bytes: int, stored_bytes: int) -> None:
        """A delete helps at the floor, too, unless hardly any memory is left."""
        if self._floor_bytes is None or free_bytes > self._floor_bytes:
            self._floor_stored_bytes = 0
        elif _has_shrunk(self._floor_stored_bytes, stored_bytes) and free_bytes > wanted_bytes // 4:
            self._floor_bytes, self._floor_stored_bytes = max(free_bytes * 3 // 4, wanted_bytes // 4), 0
        else:
            self._floor_stored_bytes = max(self._floor_stored_bytes, stored_bytes)


class MemoryWatermarks:
    """The marks for low and for full memory. Owned by the gateway."""

    def __init__(self) -> None:
        self._low, self._full = _Watermark(), _Watermark()

    def evaluate(
        self, own_bytes: int, free_bytes: int, stored_bytes: int, others_bytes: int = 0
    ) -> MemoryNotice:
        """`stored_bytes` is the size of keys, values and history. `others_bytes` is what other programs use
        of the same limit."""
        self._full.evaluate(free_bytes, reserve_of(own_bytes + free_bytes), stored_bytes)
        self._low.evaluate(free_bytes, warning_of(own_bytes + free_bytes), stored_bytes)
        if self._full.is_passed and others_bytes > own_bytes - min(BARE_BYTES, own_bytes // 2):
            return MemoryNotice(is_low=False, is_full=True)
        return MemoryNotice(self._low.is_passed or self._full.is_passed, self._full.is_passed)
