"""Estimates how much of what was sent to a connection still waits on this machine. Knows descriptors.

libzmq does not tell the size of a queue. pyzmq can track single frames, but only with three more threads,
whose stacks count against a limit on memory. So this asks the kernel.
"""

from __future__ import annotations

import select

from actors import sockets


class Outflow:
    """Of one connection. Its owner adds to `waiting_bytes` what it sends."""

    __slots__ = ("_acknowledged_bytes", "waiting_bytes")

    def __init__(self) -> None:
        self.waiting_bytes = 0
        self._acknowledged_bytes = 0  # at the last update

    def update(self, descriptor: int | None) -> None:
        """Subtracts what has left. Frames that the owner did not count make the estimate too low."""
        if descriptor is None or descriptor < 0:
            self.waiting_bytes = 0
        elif acknowledged_bytes := sockets.acknowledged_bytes(descriptor):
            self.waiting_bytes = max(0, self.waiting_bytes - (acknowledged_bytes - self._acknowledged_bytes))
            self._acknowledged_bytes = acknowledged_bytes
        elif takes_more(descriptor):
            # Only TCP on Linux tells a count. But libzmq empties its queue into a socket that has room.
            self.waiting_bytes = 0


def takes_more(descriptor: int) -> bool:
    """Tells whether the kernel has room for more bytes to this connection, or the connection has ended."""
    poller = select.poll()
    poller.register(descriptor, select.POLLOUT)
    return bool(poller.poll(0))
