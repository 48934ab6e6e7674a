"""Lets the leader write into the log what becomes of its clock while nobody writes.

Knows the clocks and the history. `kvstore/store/doubts.py` explains what follows from it.
"""

from kvstore.gateway.cluster.clocks import ClusterClock
from kvstore.protocol.history import time_body
from kvstore.state_machine.state_machine import StoreMachine


class ClockNotes:
    """Implements raft's Housekeeper; owned by one applier."""

    def __init__(self, machine: StoreMachine, clocks: ClusterClock) -> None:
        self._machine = machine
        self._clocks = clocks

    def due_commands(self, now_seconds: float) -> list[bytes]:
        """Tells of steps, and tells the time when the clock has fallen behind the history or has caught up.

        A step alone leaves the history's time as it is, so a clock that is wrong only for a while, and
        between two writes, does no lasting harm.
        """
        history, time_ms = self._machine.history, self._clocks.time_ms()
        doubts = history.doubts
        is_news = doubts.told_ms and doubts.is_behind(history.stamps, time_ms) != bool(doubts.behind_ms)
        return self._clocks.take_steps() or ([time_body(time_ms)] if is_news else [])
