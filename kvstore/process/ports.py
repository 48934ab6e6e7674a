"""Tells whether a node could listen at a port of the loopback address."""

import socket


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError, OverflowError:  # a port that is computed from another may exceed 65535
            return False
    return True
