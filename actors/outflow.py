"""Estimates how much of what was sent to a connection still waits on this machine. Knows descriptors.

libzmq does not tell the size of a queue. pyzmq can track single frames, but only with three more threads,
whose stacks count against a limit on memory. So this asks the kernel.
"""

import select
from math import inf
from time import monotonic
from typing import Final

from actors import sockets

STUCK_SECONDS: Final = 1.0  # any burst fills a socket for a moment


class Outflow:
    """Of one connection. Its owner adds to `waiting_bytes` what it sends."""

    __slots__ = ("_acknowledged_bytes", "_still_since", "waiting_bytes")

    def __init__(self) -> None:
        self.waiting_bytes = 0
        self._acknowledged_bytes = 0  # at the last update
        self._still_since = inf  # no update has seen a byte leave since then

    def update(self, descriptor: int | None) -> None:
        """Subtracts what has left. Frames that the owner did not count make the estimate too low."""
        before_bytes = self.waiting_bytes
        if descriptor is None or descriptor < 0:
            self.waiting_bytes = 0
        elif acknowledged_bytes := sockets.acknowledged_bytes(descriptor):
            self.waiting_bytes = max(0, self.waiting_bytes - (acknowledged_bytes - self._acknowledged_bytes))
            self._acknowledged_bytes = acknowledged_bytes
        elif _takes_more(descriptor):
            # Only TCP on Linux tells a count. But libzmq empties its queue into a socket that has room.
            self.waiting_bytes = 0
        self._still_since = inf if self.waiting_bytes < before_bytes else min(self._still_since, monotonic())

    def is_stuck(self, descriptor: int) -> bool:
        return monotonic() - self._still_since >= STUCK_SECONDS and not _takes_more(descriptor)


def _takes_more(descriptor: int) -> bool:
    """Tells whether the kernel has room for more bytes to this connection, or the connection has ended."""
    poller = select.poll()
    poller.register(descriptor, select.POLLOUT)
    return bool(poller.poll(0))
