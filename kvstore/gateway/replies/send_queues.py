"""Bounds the bytes of small replies that wait for a connection. Knows connections, sizes and free memory.

This is the protection against slow consumers that Redis calls an output buffer limit. Here the limit follows
the free memory.

No client confirms such replies, and ZeroMQ queues a thousand of them for each connection. A connection may
leave a quarter of the free memory unread. So those that read nothing are refused long before the memory is
used up, and a client that reads is served by a full node, too. `unread_replies.py` bounds the large replies.

Refusals take memory, too. With the last memory, a connection that takes nothing is therefore ended.
"""

from collections.abc import Callable
from typing import Final

from actors.transport import ServerTransport
from kvstore.gateway.clients.callers import Caller
from kvstore.gateway.dependencies import Process

ALWAYS_BYTES: Final = 16 << 10  # may wait whatever the memory, and without a question to the kernel
REFUSAL_BYTES: Final = 256  # refusing a reply up to this size would save nothing
# This part of the free memory is not shared out. It is below the floor for large replies, which can therefore
# not crowd out the small ones.
FLOOR_BYTES: Final = 12 << 20
LONE_FLOOR_BYTES: Final = 4 << 20  # for a reply to a client that has read all earlier ones
LAST_BYTES: Final = 16 << 20  # above the floor, so that the clients that read keep a share
_SHARES: Final = 4


class SendQueues:
    """The transport's queues to the clients of one gateway."""

    def __init__(self, transport: ServerTransport, port: str, process: Process) -> None:
        self._transport, self._port, self._process = transport, port, process

    def has_memory_for(self, size_bytes: int, floor_bytes: int = 0) -> bool:
        """Whether a reply fits while `floor_bytes` stay free. The default is the floor for large ones."""
        return self._process.has_memory_for(size_bytes, floor_bytes)

    def may_queue(self, caller: Caller, size_bytes: int, *, held_bytes: int = 0) -> bool:
        """`held_bytes` are those of replies for this connection that wait elsewhere."""
        outflow = caller.outflow
        if outflow.waiting_bytes + size_bytes > ALWAYS_BYTES:
            self._transport.update_outflow(self._port, caller.connection, outflow)
        own_bytes = outflow.waiting_bytes + held_bytes
        if own_bytes + size_bytes <= ALWAYS_BYTES or size_bytes <= REFUSAL_BYTES:
            return True
        floor_bytes = FLOOR_BYTES + _SHARES * own_bytes if own_bytes else LONE_FLOOR_BYTES
        return self.has_memory_for(size_bytes, floor_bytes)

    def note_queued(self, caller: Caller, size_bytes: int) -> None:
        """Counts a reply. One that a full queue has dropped must not be counted: it would never leave."""
        outflow = caller.outflow
        outflow.waiting_bytes += size_bytes
        if outflow.waiting_bytes > ALWAYS_BYTES:
            self._transport.update_outflow(self._port, caller.connection, outflow)
            if outflow.waiting_bytes - size_bytes > ALWAYS_BYTES and not self.has_memory_for(0, LAST_BYTES):
                self._transport.cut_if_stuck(self._port, caller.connection, outflow)

    def send_tracked(self, connection: bytes, payload: bytes) -> Callable[[], bool]:
        """Sends a reply, and returns a test of whether it has left the queue."""
        return self._transport.send_tracked(self._port, connection, payload)
