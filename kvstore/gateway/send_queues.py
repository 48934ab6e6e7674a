"""Bounds the bytes of small replies that wait for a connection. Knows connections, sizes and free memory.

No client confirms such replies, and ZeroMQ queues a thousand of them for each connection. A connection may
leave a quarter of the free memory unread. So those that read nothing are refused long before the memory is
used up, and a client that reads is served by a full node, too. `unread_replies.py` bounds the large replies.

Refusals take memory, too. With the last memory, a connection that takes nothing is therefore ended.
"""

from typing import Final

from kvstore.gateway.callers import Caller
from kvstore.gateway.overview import Sources

ALWAYS_BYTES: Final = 16 << 10  # may wait whatever the memory, and without a question to the kernel
REFUSAL_BYTES: Final = 256  # refusing a reply up to this size would save nothing
# This part of the free memory is not shared out. It is below the floor for large replies, which can therefore
# not crowd out the small ones.
FLOOR_BYTES: Final = 12 << 20
LONE_FLOOR_BYTES: Final = 4 << 20  # for a reply to a client that has read all earlier ones
LAST_BYTES: Final = 16 << 20  # above the floor, so that the clients that read keep a share
_SHARES: Final = 4


def may_queue(sources: Sources, caller: Caller, size_bytes: int, *, held_bytes: int = 0) -> bool:
    """`held_bytes` are those of replies for this connection that wait elsewhere."""
    outflow = caller.outflow
    if outflow.waiting_bytes + size_bytes > ALWAYS_BYTES:
        sources.update_outflow(caller.connection, outflow)
    own_bytes = outflow.waiting_bytes + held_bytes
    if own_bytes + size_bytes <= ALWAYS_BYTES or size_bytes <= REFUSAL_BYTES:
        return True
    return sources.has_memory_for(
        size_bytes, FLOOR_BYTES + _SHARES * own_bytes if own_bytes else LONE_FLOOR_BYTES
    )


def note_queued(sources: Sources, caller: Caller, size_bytes: int) -> None:
    """Counts a reply. One that a full queue has dropped must not be counted, since it would never leave."""
    outflow = caller.outflow
    outflow.waiting_bytes += size_bytes
    if outflow.waiting_bytes > ALWAYS_BYTES:
        sources.update_outflow(caller.connection, outflow)
        if outflow.waiting_bytes - size_bytes > ALWAYS_BYTES and not sources.has_memory_for(0, LAST_BYTES):
            sources.cut_if_stuck(caller.connection, outflow)
