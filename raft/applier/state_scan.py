"""Fingerprints of a machine that has to read its whole state for one, in steps of about a millisecond.

A scan runs when the log stands still, and is dropped when a command comes. Under load, commands wait for one
at the multiples of a power of two, which grows with the state. So a command's share of the cost stays level,
and the replicas choose the same indexes.
"""

import logging
from collections.abc import Callable, Iterator
from typing import Final

from raft.applier.fingerprint_comparison import CHECK_EVERY
from raft.applier.fingerprint_schedule import StateCheck
from raft.core.entries import Index
from raft.core.errors import Unstorable
from raft.core.messages import StateReport
from raft.fence_mark import Fence
from raft.state_machine import Scanned

log = logging.getLogger("assent.guard")

COMMANDS_PER_STEP: Final = 4 * CHECK_EVERY  # at least, between two scans that commands wait for
IDLE_SECONDS_PER_STEP: Final = 0.02  # between two scans that no command waits for


class StateScan(StateCheck):
    """One per applier, which calls `work` while there is a `scan`."""

    def __init__(self, machine: Scanned, fence: Fence) -> None:
        super().__init__(machine, fence)
        self._machine = machine
        self.scan: Iterator[int | None] | None = None
        self.holds_commands = False
        self._index: Index = 0
        self._idle_scan_at = 0.0
        self._now = 0.0  # of the last tick
        self._complaint = ""

    def tick(self, now_seconds: float, applied_index: Index) -> StateReport | None:
        self._now = now_seconds
        if now_seconds < self._idle_scan_at:
            self._seen_index = -1  # as if the log had moved
        return super().tick(now_seconds, applied_index)

    def passed(self, index: Index) -> None:
        if index % (COMMANDS_PER_STEP << self._machine.steps.bit_length()) == 0:
            self._note(index)
            self.holds_commands = True
        self._look_ahead(index)

    def restored(self, index: Index) -> None:
        self.drop()
        super().restored(index)

    def _note(self, index: Index) -> None:
        if self.scan is None:
            self.scan, self._index = self._machine.scan(), index
            self._idle_scan_at = self._now + self._machine.steps * IDLE_SECONDS_PER_STEP

    def drop(self) -> None:
        self.scan, self.holds_commands = None, False

    def work(self, is_time_up: Callable[[], bool]) -> None:
        try:
            for fingerprint in self.scan or ():
                if fingerprint is not None:
                    self._judge(self._divergence.note(self._index, fingerprint))
                elif is_time_up():
                    return
        except Unstorable as error:
            if str(error) != self._complaint:
                self._complaint = str(error)
                log.error("event=state_unstorable reason=%r", self._complaint)
        self.drop()
