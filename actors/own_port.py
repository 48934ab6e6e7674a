"""A node's port as the system sees it: wildcards in its endpoint, and its sockets after a fork."""

import os
import socket
from collections.abc import Iterable
from contextlib import suppress

from actors.errors import EndpointUnusable
from actors.host_lookup import is_loopback, is_own_address

_LOOPBACK_OF = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "0": "127.0.0.1", "::": "[::1]"}


def _host_and_port(endpoint: str) -> tuple[str, str]:
    """Both are empty unless the endpoint is one of TCP."""
    host, _, port = endpoint.partition("tcp://")[2].rpartition(":")
    return host.strip("[]"), port


def is_private(endpoint: str) -> bool:
    """Whether only this machine can reach a port that has this real endpoint."""
    host, _ = _host_and_port(endpoint)
    return not host or (host not in _LOOPBACK_OF and is_loopback(host))


def with_scheme(address: str) -> str:
    """Returns the endpoint for `HOST:PORT`, and any other address as it is."""
    is_short = isinstance(address, str) and "://" not in address and address.rpartition(":")[2].isdecimal()
    return f"tcp://{address}" if is_short and ":" in address else address


def without_wildcard(endpoint: str, peers: Iterable[str]) -> str:
    """Returns where the nodes at `peers` reach a node that listens at `endpoint`.

    A wildcard means loopback if they all are on this machine. Otherwise it raises EndpointUnusable.
    """
    host, port = _host_and_port(endpoint)
    if host not in _LOOPBACK_OF:
        return endpoint
    for other, _ in map(_host_and_port, peers):
        if other and other not in _LOOPBACK_OF and not is_own_address(other):
            advice = (
                f"Name the address that the others reach, and start that replica with listen={endpoint!r}"
            )
            raise EndpointUnusable(endpoint, f"the member at {other} cannot connect to a wildcard. {advice}")
    return f"tcp://{_LOOPBACK_OF[host]}:{port}"


def drop_inherited(endpoint: str) -> None:
    """In a forked child, let go of the parent's listener at this real endpoint, and of its connections.

    Peers would not notice the parent's end while a child has their connections. libzmq does not tell its
    descriptors, so all are looked at. Their numbers stay taken, because objects here may still close them.
    """
    timeout_seconds = socket.getdefaulttimeout()
    socket.setdefaulttimeout(None)  # or a look would make the parent's sockets non-blocking
    try:
        with open(os.devnull, "rb") as nothing:
            for number in map(int, os.listdir("/dev/fd")):
                with suppress(OSError):  # it is no socket
                    if _is_bound_to(number, endpoint):
                        os.dup2(nothing.fileno(), number, inheritable=False)
    finally:
        socket.setdefaulttimeout(timeout_seconds)


def _is_bound_to(number: int, endpoint: str) -> bool:
    found = socket.socket(fileno=number)
    try:
        name = found.getsockname()
    finally:
        found.detach()
    if found.family == socket.AF_UNIX:
        return endpoint == "ipc://" + os.fsdecode(name).replace("\0", "@")
    host, port = _host_and_port(endpoint)
    is_tcp = found.family in (socket.AF_INET, socket.AF_INET6) and found.type == socket.SOCK_STREAM
    return is_tcp and str(name[1]) == port and (host in _LOOPBACK_OF or host == name[0])
