"""Learns whether a node wants keys, from the greeting with which each connection of ZeroMQ begins.

If only one of a node and its client has keys, the first that sees the greeting of the other hangs up, and
only that one knows why. Usually this is the node. So the client reads the node's security mechanism over a
plain socket, as one reads a server's banner. It names no mechanism itself, and sends no key.

May know: plain sockets, and the greeting of ZMTP 3 (rfc.zeromq.org/spec/23).
"""

import errno
import socket
import time
from typing import Final

from kvstore.system.this_system import socket_file_family

NO_KEYS: Final = "NULL"  # the names of mechanisms
WITH_KEYS: Final = "CURVE"
LONGEST_SECONDS: Final = 3.0  # the answer of a distant node takes three round trips

# The beginning of a greeting, after which a node sends its mechanism. It names no mechanism itself, so the
# node cannot refuse it.
_BEGINNING: Final = b"\xff" + bytes(8) + b"\x7f\x03"
_MECHANISM: Final = slice(12, 32)  # in the greeting


class ZmtpGreeting:
    """One connection to a node, which ends when the node has sent its mechanism. Nothing here waits."""

    def __init__(self, address: str) -> None:
        """Raises OSError if connecting to `address`, an endpoint without a host name, fails."""
        scheme, _, place = address.partition("://")
        host, _, port = place.rpartition(":")
        family = (
            socket_file_family() if scheme == "ipc" else socket.AF_INET6 if "[" in host else socket.AF_INET
        )
        self._socket = socket.socket(family, socket.SOCK_STREAM)
        self._heard = b""
        self._ends_at = time.monotonic() + LONGEST_SECONDS
        self.descriptor = self._socket.fileno()  # readable when take_mechanism() has something to do
        self._socket.setblocking(False)
        try:
            self._socket.connect(place if scheme == "ipc" else (host.strip("[]"), int(port)))
        except BlockingIOError:
            pass
        except OSError:
            self.close()
            raise

    def take_mechanism(self) -> str | None:
        """Returns the node's mechanism, or None while it is not known yet. Empty if the node sends none."""
        try:
            part = self._socket.recv(_MECHANISM.stop - len(self._heard))
            if part and not self._heard:
                self._socket.send(_BEGINNING)
        except BlockingIOError:
            return None if time.monotonic() < self._ends_at else ""
        except OSError as error:
            # Windows says so in place of the above, and also after a refusal.
            is_connecting = error.errno == errno.ENOTCONN and not self._has_failed()
            return None if is_connecting and time.monotonic() < self._ends_at else ""
        self._heard += part
        if part and len(self._heard) < _MECHANISM.stop:
            return None
        return self._heard[_MECHANISM].rstrip(b"\0").decode("ascii", "replace")

    def _has_failed(self) -> bool:
        return bool(self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))

    def close(self) -> None:
        self._socket.close()
