"""Finds the key with which another node listens. Knows zmq's monitors and the guard.

This is key rotation by trial, with exponential backoff.

While a cluster changes its key, some nodes listen with the new one and some with the former. A node does not
say which: with a wrong key, the handshake fails. Then the next key is tried.

Each handshake costs the other node processor time, and libzmq would try a hundred times a second. So there is
a pause after each failure. It doubles whenever all keys were tried in vain.
"""

from itertools import count

import zmq

from actors import sockets
from actors.connection_permissions import Guard, KeyPair
from actors.sockets import EVENTS, POLLIN, Socket

_FAILURES = (
    zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
    | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
    | zmq.EVENT_HANDSHAKE_FAILED_AUTH
)
_NEXT_KEY_SECONDS = 0.01  # the pause before a key that was not tried yet
_FIRST_PAUSE_SECONDS = 0.05  # the first one after all keys were tried
_LONGEST_PAUSE_SECONDS = 2.0
_ROUNDS_BEFORE_WARNING = 3

_numbers = count(1)


class PeerKeys:
    """The keys of the connections to one peer, which all use the same keys; owned by the PeerLink."""

    __slots__ = ("_connections", "_failures", "_guard", "_key", "_pair", "_reports")

    def __init__(
        self, context: zmq.Context[Socket], connections: tuple[Socket, Socket], guard: Guard
    ) -> None:
        """Must be made before the sockets are connected. The first socket reports failed handshakes."""
        self._connections = connections
        self._guard = guard
        self._failures = 0  # since the last connection, or the last change of the guard's keys
        endpoint = f"inproc://handshakes-{next(_numbers)}"
        connections[0].monitor(endpoint, _FAILURES)
        self._reports = context.socket(zmq.PAIR)
        self._reports.set(zmq.LINGER, 0)
        # Unlimited, because a full queue would block the I/O thread, and close() with it. Reports gather only
        # during one turn of the loop: the first one that is read ends the attempts.
        self._reports.set(zmq.RCVHWM, 0)
        self._reports.connect(endpoint)
        self._reports.get(EVENTS)  # its descriptor signals only after this call has found no report
        self._use(guard.pair, guard.peer_keys[0])

    @property
    def descriptor(self) -> int:
        """Becomes readable when a handshake has failed."""
        return sockets.descriptor(self._reports)

    def follow_guard(self) -> bool:
        """Use the present keys of the guard. Returns True if that requires new connections."""
        pair, keys = self._guard.pair, self._guard.peer_keys
        if pair == self._pair and self._key in keys:
            return False
        self._failures = 0
        self._use(pair, keys[0])
        return True

    def has_failed(self) -> bool:
        """Tells whether a handshake has failed since the last call."""
        has_failed = False
        while int(self._reports.get(EVENTS)) & POLLIN:
            self._reports.recv_multipart(zmq.DONTWAIT)
            has_failed = True
        return has_failed

    def forget_failures(self) -> None:
        """Called when a connection was made."""
        self._failures = 0

    def change(self) -> float:
        """Use the next key after a failure. Returns how many seconds to wait before it is tried."""
        keys = self._guard.peer_keys
        self._failures += 1
        position = keys.index(self._key) + 1 if self._key in keys else 0
        self._use(self._guard.pair, keys[position % len(keys)])
        if not self.has_tried_all:
            return _NEXT_KEY_SECONDS
        doublings = min(self._failures // len(keys) - 1, 16)
        return min(_FIRST_PAUSE_SECONDS * 2**doublings, _LONGEST_PAUSE_SECONDS)

    @property
    def has_tried_all(self) -> bool:
        """Tells whether every key of the guard has failed as often as the others."""
        return self._failures % len(self._guard.peer_keys) == 0

    @property
    def keeps_failing(self) -> bool:
        """A peer that ends may break off a handshake or two. One with another key fails in every round."""
        return self._failures >= _ROUNDS_BEFORE_WARNING * len(self._guard.peer_keys)

    def _use(self, pair: KeyPair, key: bytes) -> None:
        self._pair, self._key = pair, key
        for connection in self._connections:
            sockets.connect_with(connection, pair, key)

    def close(self) -> None:
        self._connections[0].disable_monitor()
        self._reports.close()
