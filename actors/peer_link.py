"""The connections to one other node. Knows zmq and host names, not frames.

A heartbeat behind megabytes of log would come too late (head-of-line blocking). So express frames have a
connection of their own. Frames keep their order only within one of the two.
"""

import time

import zmq

from actors import sockets
from actors.host_lookup import Addresses, NamedEndpoint
from actors.peer_public_key_search import PeerKeys
from actors.sockets import EVENTS, Socket

_POLLOUT = int(zmq.POLLOUT)
# For this long after a connection broke, libzmq makes short pauses between its attempts to connect.
SHORT_PAUSES_SECONDS = 1.0


class PeerSocket:
    """A DEALER to a peer; owned by its transport."""

    __slots__ = ("send", "socket")

    def __init__(self, socket: Socket) -> None:
        self.socket = socket
        self.send = sockets.quick_send(socket)


class PeerLink:
    """Two connections to another node, so that small express frames do not wait for large ones."""

    __slots__ = (
        "descriptor",
        "endpoint",
        "express",
        "has_sent_ordinary",
        "is_connected",
        "keys",
        "mended_at",
        "ordinary",
        "reconnect_from",
        "rests_until",
    )

    def __init__(
        self, ordinary: Socket, express: Socket, endpoint: NamedEndpoint, keys: PeerKeys | None
    ) -> None:
        self.ordinary = PeerSocket(ordinary)
        self.express = PeerSocket(express)
        self.descriptor = sockets.descriptor(express)
        self.is_connected = False  # when it was last checked
        self.endpoint = endpoint
        self.keys = keys  # None: the connections are not encrypted
        self.rests_until: float | None = None  # None: libzmq tries to connect by itself
        self.leave_to_libzmq()

    @property
    def takes_frames(self) -> bool:
        # There is no queue without a connection (see sockets.peer_sender), and a full queue takes no frames.
        return bool(int(self.express.socket.get(EVENTS)) & _POLLOUT)

    @property
    def seeks_host(self) -> bool:
        """Tells whether to look its host up. Another node may have an old address by now."""
        return self.endpoint.host != "" and not (self.is_connected and self.endpoint.is_fresh)

    def leave_to_libzmq(self) -> None:
        """Hold off `reconnect` for a while: the connection was just made, or just broke."""
        self.mended_at = time.monotonic()  # or when the connections last began anew in another way
        self.reconnect_from = self.mended_at + SHORT_PAUSES_SECONDS
        self.has_sent_ordinary = False  # since then: if that socket takes no frame now, its queue is full

    def mend(self, attempt_seconds: float) -> bool:
        """Make the missing connections anew, once the last attempt has had its time. Tells whether it tried.

        libzmq never connects again after a handshake with a socket of another type or mechanism.
        """
        now = time.monotonic()
        if now < self.mended_at + attempt_seconds or self.rests_until is not None:
            return False
        self.mended_at = now
        is_busy = self.is_connected and self.has_sent_ordinary
        for sender in () if is_busy or not self.endpoint.numeric else (self.ordinary, self.express):
            if not int(sender.socket.get(EVENTS)) & _POLLOUT:
                sockets.move(sender.socket, self.endpoint.numeric, self.endpoint.numeric)
        return True

    def rest(self, pause_seconds: float) -> None:
        """Make no attempt to connect for a while. Then the owner calls `reconnect`, or earlier."""
        if self.rests_until is None and self.endpoint.numeric:
            for sender in (self.ordinary, self.express):
                sender.socket.disconnect(self.endpoint.numeric)
        self.rests_until = time.monotonic() + pause_seconds

    def let_go(self) -> None:
        """Make libzmq end a connection that was replaced.

        libzmq does so only when the socket is used or polled. Followers hardly ever send ordinary frames to
        each other. Such a connection would be made again whenever it breaks, with the keys that it had.
        """
        self.ordinary.socket.get(EVENTS)

    def reconnect(self) -> None:
        """Connect now, and not after a pause. This ends an attempt that is under way."""
        self._move(self.endpoint.numeric)

    def _move(self, former: str) -> None:
        """Connect to the present endpoint, in place of the former one."""
        self.mended_at = time.monotonic()
        if self.rests_until is not None:
            self.rests_until, former = None, ""
        if self.endpoint.numeric:
            for sender in (self.ordinary, self.express):
                sockets.move(sender.socket, former, self.endpoint.numeric)

    def heed(self, addresses: Addresses) -> None:
        """Take the addresses that were found for its host, and move the connections if necessary."""
        former = self.endpoint.numeric
        if self.endpoint.heed(addresses, is_connected=self.is_connected):
            self._move(former)

    def close(self) -> None:
        if self.keys is not None:
            self.keys.close()
        self.ordinary.socket.close()
        self.express.socket.close()
