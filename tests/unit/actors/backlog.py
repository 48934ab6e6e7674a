"""How many new connections may wait at a socket that listens."""

import socket
import struct
from pathlib import Path


def has_room_for(crowd: int, listener: socket.socket) -> bool:
    """Tells whether that many new connections may wait there. The kernel may allow fewer."""
    kernel_limit = int(Path("/proc/sys/net/core/somaxconn").read_text())
    found = listener.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 32)
    [waiting_connections] = struct.unpack_from("=I", found, 28)  # of a socket that listens: its backlog
    return bool(waiting_connections == min(crowd, kernel_limit))
