"""Housekeeping: commands that the state machine itself needs, proposed by the leader's applier.

Pure: no clock, no I/O; the time is passed in. Nobody waits for the results. The machine may return the same
command until the state shows its effect: a command that was just proposed is not repeated. The number and
size of commands are bounded.
"""

from collections.abc import Callable, Sequence
from math import inf
from typing import Final

from raft.core.entries import Index
from raft.state_machine import Housekeeper, Moment, Timekeeper

MAX_COMMANDS: Final = 64  # per proposal; the machine will return the other commands again
MAX_BYTES: Final = 256 << 10  # per proposal, but the first command may exceed it
REPEAT_SECONDS: Final = 1.0  # the shortest time between two proposals of an equal command


class Housekeeping:
    """Decides what to propose, and when; owned by one applier."""

    def __init__(self, housekeeper: Housekeeper | None) -> None:
        self._housekeeper = housekeeper  # None: the machine needs no commands of its own
        self._timekeeper = housekeeper if isinstance(housekeeper, Timekeeper) else None
        # Housekeeping may begin once this index is applied. None while this node is not the leader.
        self._leads_from: Index | None = None
        self.applied_index: Index = 0  # a copy of the applier's applied index
        # Called for all applied entries, with the times when they reached the log.
        self.note_arrivals: Callable[[Sequence[Moment]], None] = (
            self._timekeeper.was_applied if self._timekeeper is not None else lambda arrivals: None
        )
        # When each command of the last REPEAT_SECONDS was proposed, oldest first.
        self._proposed: dict[bytes, float] = {}

    @property
    def is_wanted(self) -> bool:
        return self._housekeeper is not None

    def lead(self, is_leader: bool, last_index: Index = 0) -> None:
        """Notes that this node has become the leader, or is no longer the leader.

        Commands of an earlier leader may be in the log up to `last_index`. Until they are applied, the
        machine cannot know what it needs, and is not asked.
        """
        if is_leader and self._leads_from is None:
            self._proposed.clear()
        if is_leader and self._timekeeper is not None:
            self._timekeeper.begin_leading()
        self._leads_from = last_index if is_leader else None

    def due_at(self) -> float:
        """Returns when the machine wants due() to be called, apart from the periodic calls; inf if never."""
        at = self._timekeeper.due_at() if self._timekeeper is not None and self._is_up_to_it() else None
        return inf if at is None else at

    def _is_up_to_it(self) -> bool:
        return self._leads_from is not None and self.applied_index >= self._leads_from

    def due(self, now_seconds: float) -> list[bytes]:
        """Returns the commands to propose now. Asks the machine only while this node leads."""
        if self._housekeeper is None or not self._is_up_to_it():
            return []
        proposed = self._proposed
        for body in [body for body, at in proposed.items() if now_seconds - at >= REPEAT_SECONDS]:
            del proposed[body]
        bodies: list[bytes] = []
        size_bytes = 0
        for body in self._housekeeper.due_commands(now_seconds):
            if body in proposed:
                continue
            size_bytes += len(body)
            if len(bodies) == MAX_COMMANDS or (bodies and size_bytes > MAX_BYTES):
                break
            proposed[body] = now_seconds
            bodies.append(body)
        return bodies
