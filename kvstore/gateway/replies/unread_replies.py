"""Bounds the bytes of large replies that may wait in a queue for a client that does not read.

This is flow control by a window of bytes, with cumulative acknowledgements as in TCP. A connection's only
unconfirmed reply may have any size, so the window never blocks a reader for good.

ZeroMQ bounds its queues in frames, and a frame may have megabytes. A client that reads large ranges therefore
confirms in its requests which answers it has received. A client that confirms nothing gets only a bounded
number of bytes. Pure bookkeeping: knows connections, request ids and sizes. `send_queues.py` bounds the small
replies.

A client confirms its last answer only with its next request, which may never come. So when room is short, the
replies of a connection that has ended or has long been silent count as read.

Each envelope on a connection has request ids of its own, and so confirms only its own replies. Nobody tells
when a client behind a proxy has gone, so the replies to a silent envelope count as read, too.
"""

from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from typing import Final

from actors.envelopes import split_envelope
from actors.reserve import has_room
from kvstore.base.codes import LARGE_REPLY_BYTES as LARGE_REPLY_BYTES
from kvstore.gateway.clients.callers import Caller

MAX_UNCONFIRMED_BYTES: Final = 32 << 20  # of one connection
MAX_TOTAL_BYTES: Final = 512 << 20  # of all connections, with a reserve beyond it
SILENT_SECONDS: Final = 10.0


class _Unread:
    """The replies to one connection, or to one envelope on it."""

    __slots__ = ("heard_at", "replies", "size_bytes")

    def __init__(self, now: float) -> None:
        self.replies: deque[tuple[int, int, Caller]] = deque()  # last request id, bytes, and whose it is
        self.size_bytes = 0  # their sum
        self.heard_at = now  # of the first reply, or the last confirmation


class UnreadReplies:
    """Owned by one gateway."""

    def __init__(
        self,
        is_open: Callable[[bytes], bool],
        *,
        max_connection_bytes: int = MAX_UNCONFIRMED_BYTES,
        max_total_bytes: int = MAX_TOTAL_BYTES,
    ) -> None:
        self._is_open = is_open
        self._max_connection_bytes = max_connection_bytes
        self.max_total_bytes = max_total_bytes
        self._unread: OrderedDict[bytes, _Unread] = OrderedDict()  # the longest silent connection first
        self._bytes_of: Counter[bytes] = Counter()  # by connection, envelopes included
        self._searched_at = float("-inf")  # for connections that have ended
        self.total_bytes = 0  # the sum over _unread

    def is_behind(self, connection: bytes, size_bytes: int) -> bool:
        """Tells whether this connection has to confirm first. Its only reply may have any size."""
        own_bytes = self._bytes_of[connection]
        return own_bytes > 0 and own_bytes + size_bytes > self._max_connection_bytes

    def admit(
        self, caller: Caller, last_request_id: int, size_bytes: int, now: float, name: bytes = b""
    ) -> bool:
        """Returns whether this reply may be sent, and counts it until it is confirmed.

        `name` is that of the connection with the request's envelope.
        """
        name = name or caller.connection
        return size_bytes < LARGE_REPLY_BYTES or self.hold(caller, last_request_id, size_bytes, now, name)

    def hold(self, caller: Caller, last_request_id: int, size_bytes: int, now: float, name: bytes) -> bool:
        """As `admit`, but a small reply counts, too."""
        if name != caller.connection and self.is_behind(caller.connection, size_bytes):
            self._forget_silent(now)
        if self.is_behind(caller.connection, size_bytes):
            return False
        if self.total_bytes + size_bytes > self.max_total_bytes:
            self._forget_silent(now)
            own_bytes, total_bytes = caller.tenant.unread_bytes + size_bytes, self.total_bytes + size_bytes
            if self.total_bytes and not has_room(own_bytes, total_bytes, self.max_total_bytes):
                return False
        unread = self._unread.get(name) or self._unread.setdefault(name, _Unread(now))
        self._bytes_of[caller.connection] += size_bytes
        unread.replies.append((last_request_id, size_bytes, caller))
        unread.size_bytes += size_bytes
        caller.tenant.unread_bytes += size_bytes
        self.total_bytes += size_bytes
        return True

    def confirm(self, connection: bytes, confirmed_below: float, now: float) -> None:
        """The client has received the answers to all requests below this id."""
        unread = self._unread.get(connection)
        if unread is None:
            return
        self._unread.move_to_end(connection)
        unread.heard_at = now
        while unread.replies and unread.replies[0][0] < confirmed_below:
            _, size_bytes, caller = unread.replies.popleft()
            unread.size_bytes -= size_bytes
            caller.tenant.unread_bytes -= size_bytes
            self.total_bytes -= size_bytes
            self._bytes_of[caller.connection] -= size_bytes
            if not self._bytes_of[caller.connection]:
                del self._bytes_of[caller.connection]
        if not unread.replies:
            del self._unread[connection]

    def forget_ended(self, now: float) -> None:
        for name in [name for name in self._unread if not self._is_open(split_envelope(name)[0])]:
            self.confirm(name, float("inf"), now)

    def _forget_silent(self, now: float) -> None:
        if now - self._searched_at < 0.1:
            return  # thousands of replies may be refused in a turn
        self._searched_at = now
        for connection, unread in list(self._unread.items()):
            if now - unread.heard_at >= SILENT_SECONDS or not self._is_open(split_envelope(connection)[0]):
                self.confirm(connection, float("inf"), now)
