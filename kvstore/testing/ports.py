"""Finds free loopback ports for servers that are killed and started again. Knows no node."""

import contextlib
import itertools
import os
import random
import socket
from collections.abc import Iterator

from kvstore.node.ephemeral_port_warning import outgoing_ports

LOWEST = 15_000
BLOCK_SIZE = 500  # `assent up` needs five rows of ports, each 100 above the one before
_FIRST_EPHEMERAL = 32_768  # where the ports for outgoing connections usually begin


def free_ports(count: int) -> list[int]:
    """Ports that were free a moment ago, and that no other process is given while this one runs.

    They lie below those which the kernel gives to outgoing connections. A peer that keeps dialling a dead
    node's port could otherwise be given that very port as its own, be connected to itself, and keep the
    node from coming back.
    """
    found: list[int] = []
    while len(found) < count:
        port = _next_port()
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            found.append(port)
    return found


def own_ports() -> range:
    """The block of ports that only this process gives out.

    The process keeps the first port bound while it runs, which tells others that the block is taken. If all
    blocks are taken, several processes share one.
    """
    process = os.getpid()  # a forked child inherits `_own`, but needs its own block
    if process not in _own:
        starts = list(range(LOWEST, first_ephemeral_port() - BLOCK_SIZE + 1, BLOCK_SIZE))
        random.SystemRandom().shuffle(starts)
        start = next(filter(_hold, starts), starts[0])
        _own[process] = range(start + 1, start + BLOCK_SIZE)
    return _own[process]


def first_ephemeral_port() -> int:
    first = outgoing_ports()[0]
    return first if first > LOWEST + 1_000 else _FIRST_EPHEMERAL


_own: dict[int, range] = {}
_given: Iterator[int] = itertools.count()


def _next_port() -> int:
    """Goes through the block in turn, so that a port is long unused before it is given again."""
    ports = own_ports()
    return ports[next(_given) % len(ports)]


def _hold(port: int) -> bool:
    holder = socket.socket()
    try:
        holder.bind(("127.0.0.1", port))
    except OSError:
        holder.close()
        return False
    holder.detach()  # open until the process ends
    return True
