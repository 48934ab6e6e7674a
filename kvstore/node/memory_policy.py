"""Decides what the store does when memory is short: sweep faster, make entries wait, or make room.

Compacted versions are freed by an incremental sweep. As with an incremental garbage collector, entries run up
a debt of sweeping, and later ones wait until it is paid. This back pressure lasts PAY_SECONDS at most, unless
the last memory is at stake.
"""

import logging
from collections.abc import Callable

from kvstore.gateway.alarms.memory_alarm import reserve_of, warning_of
from kvstore.gateway.alarms.space_alarm import SpaceAlarm
from kvstore.process.heap import Heap
from kvstore.process.memory import drop_spare_objects
from kvstore.process.memory_limit import MemoryGauge
from kvstore.state_machine.state_machine import StoreMachine
from raft.applier.snapshots import SnapshotExchange

log = logging.getLogger("assent.node")

# In little memory, a large debt of sweeping is multiplied: a sweep may pass many changes that free nothing.
LARGE_DEBT = 16 << 10
HASTE = 16
PAY_SECONDS = 1.5  # entries wait no longer for a sweep, unless the last memory is at stake
MIN_DROPPED_BYTES = 1 << 20  # a smaller store makes no room for a snapshot


class MemoryPolicy:
    """Owned by the applier. It is also the compactor's MemoryPressure."""

    def __init__(
        self,
        machine: StoreMachine,
        now: Callable[[], float],
        gauge: MemoryGauge | None,
        space_alarm: SpaceAlarm,
    ) -> None:
        self._store, self._now = machine, now
        self._gauge = gauge  # None: memory is never short
        self.filled_nodes = space_alarm.filled_nodes
        self.heap = Heap()
        self.is_store_dropped = False  # it has made room for the snapshot that is being restored
        self._dropped_bytes = 0  # its size before that
        self._pay_until = 0.0

    def pay_debt(self, snapshots: SnapshotExchange, is_time_up: Callable[[], bool]) -> bool:
        """Returns whether entries may be applied. With the last memory, they wait for a snapshot to end."""
        sweeper = self._store.sweeper
        if not sweeper.pay(is_time_up):
            self._pay_until = self._pay_until or self._now() + PAY_SECONDS
            if self._now() < self._pay_until or self._has_last_memory():
                return False
            sweeper.debt = 0
        if sweeper.debt >= LARGE_DEBT and snapshots.is_sending and not snapshots.is_holding:
            snapshots.holds_commands = self._has_last_memory()
            if not snapshots.holds_commands:
                sweeper.debt = 0  # so the memory is not read for each entry
        return not snapshots.is_holding

    def note_applied(self, new_debt: int) -> None:
        self._pay_until = 0.0
        if new_debt >= LARGE_DEBT and self.is_low():
            self._store.sweeper.debt += HASTE * new_debt

    def may_keep_store(self) -> bool:
        return self._store.stored_bytes < MIN_DROPPED_BYTES or not self._has_less_than(reserve_of)

    def drop_store(self) -> None:
        self.is_store_dropped, self._dropped_bytes = True, self._store.stored_bytes
        self._store.drop_store()

    def note_restored(self) -> None:
        self.is_store_dropped = False
        self.heap.note_replaced(self._store.stored_bytes)

    def stored_bytes(self) -> int:
        """A dropped store counts on. Puts return when the store has shrunk, which an empty one cannot."""
        return self._dropped_bytes if self.is_store_dropped else self._store.stored_bytes

    def tidy(self) -> bool:
        is_freeing = self._store.tidy()
        if self._store.repacking.is_under_way:
            drop_spare_objects()
        return self.heap.step(self._store.stored_bytes, is_freeing=is_freeing) or is_freeing

    def _has_less_than(self, wanted_bytes_of: Callable[[int], int]) -> bool:
        memory = None if self._gauge is None else self._gauge.read()
        return memory is not None and memory.free_bytes < wanted_bytes_of(memory.most_bytes)

    def _has_last_memory(self) -> bool:
        return self._has_less_than(lambda most_bytes: reserve_of(most_bytes) // 2)

    def is_low(self) -> bool:
        return self._has_less_than(warning_of)

    def note_early_compaction(self, revision: int, full: list[str]) -> None:
        reason = f"deletes need memory, and that of {', '.join(full)} is full. Kept paths keep their history"
        log.warning("event=history_dropped before_revision=%d reason=%r", revision, reason)
