"""Binds the address of a server, once for each process that serves there."""

import errno
import socket
from typing import Final

from actors.host_lookup import listen_under

# Keepalive options, which connections inherit. They detect a vanished client machine after two minutes, even
# if the client only watches. Not every system has them.
_VANISHED: Final = {
    getattr(socket, name): value
    for name, value in {"TCP_KEEPIDLE": 60, "TCP_KEEPINTVL": 15, "TCP_KEEPCNT": 4}.items()
    if hasattr(socket, name)
}


class AddressUnusable(Exception):
    """The server cannot listen at the address. The text says why, and what to do."""


def bind(host: str, port: int, processes: int = 1) -> list[socket.socket]:
    """Returns a socket for each process. The system spreads new connections over all that listen.

    Raises AddressUnusable.
    """
    try:
        return listen_under(host, lambda address: _bind_all(address, port, processes))
    except OSError as error:
        raise AddressUnusable(explain(host, port, error)) from None


def _bind_all(numeric: str, port: int, processes: int) -> list[socket.socket]:
    [(family, *_, address)] = socket.getaddrinfo(numeric, port, type=socket.SOCK_STREAM)
    sockets: list[socket.socket] = []
    try:
        for _ in range(processes):
            # asyncio sets TCP_NODELAY only if the socket names its protocol.
            listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
            sockets.append(listener)
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            if family == socket.AF_INET6:
                listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)  # [::] means all addresses
            # The first socket binds without this option, so that it fails if another program has the port.
            if len(sockets) > 1:
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            for option, seconds in _VANISHED.items():
                listener.setsockopt(socket.IPPROTO_TCP, option, seconds)
            listener.bind(address)
            if processes > 1:
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    except OSError:
        for each in sockets:
            each.close()
        raise
    return sockets


def explain(host: str, port: int, error: OSError) -> str:
    """Says why an address cannot be used."""
    if error.errno == errno.EADDRINUSE:
        return f"port {port} of {host} is taken: another program listens there"
    if error.errno == errno.EADDRNOTAVAIL:
        return f"{host} is no address of this machine"
    return f"cannot listen at {host}:{port}: {error.strerror or error}"
