"""Finds out whether this system has what the ports' protections use. Knows no port.

The platform's name does not tell: gevent takes epoll away, and musl and gVisor differ from other Linuxes.
"""

import functools
import inspect
import logging
import os
import select
import socket as posix
import sys
import threading
from contextlib import ExitStack, suppress
from typing import Final

import zmq

from actors import sockets
from actors.connection_tracker import descriptor_of
from actors.drop_counters import logger

MEMORY_FIGURES: Final = "/proc/self/statm"
_PROBE_SECONDS: Final = 5


def can_bound(endpoint: str) -> bool:
    """Tells whether `backlog.py` can count the unread bytes of a port."""
    if not endpoint.startswith("tcp://"):
        _log_once("unread_bytes", "it needs tcp://", logging.INFO)
    elif not (hasattr(select, "epoll") and hasattr(os, "eventfd") and os.access(MEMORY_FIGURES, os.R_OK)):
        _log_once("unread_bytes", "it needs epoll, eventfd and /proc")
    elif not inspect.isbuiltin(threading.get_ident):  # a green thread in epoll would stop all others
        _log_once("unread_bytes", "it needs threads of the operating system")
    elif not _counts_received_bytes():
        _log_once("unread_bytes", "the kernel does not count received bytes")
    else:
        return True
    return False


def tells_descriptors(endpoint: str) -> bool:
    """Tells whether libzmq gives each frame the descriptor of its connection."""
    if not endpoint.startswith("ipc://") or _tells_descriptors_of_socket_files():
        return True
    _log_once("connection_tracking", "it needs tcp:// on this system")
    return False


@functools.cache
def _log_once(protection: str, reason: str, level: int = logging.WARNING) -> None:
    logger.log(level, "event=protection_off protection=%s reason=%r", protection, reason)


@functools.cache
def _counts_received_bytes() -> bool:
    with suppress(OSError), posix.create_server(("127.0.0.1", 0)) as listener, posix.socket() as receiver:
        listener.settimeout(_PROBE_SECONDS)
        receiver.settimeout(_PROBE_SECONDS)
        receiver.connect(listener.getsockname())
        with listener.accept()[0] as sender:
            sender.send(b"?")
            receiver.recv(1)
            return sockets.received_bytes(receiver.fileno()) > 0
    return True  # there is no loopback to try it on, and most kernels do


@functools.cache
def _tells_descriptors_of_socket_files() -> bool:
    """libzmq does that only if getnameinfo() accepts such a socket, as that of glibc does."""
    # An abstract name needs no writable directory. For a star, libzmq makes a temporary file.
    endpoint = f"ipc://@probe-{os.urandom(8).hex()}" if sys.platform == "linux" else "ipc://*"
    with suppress(zmq.ZMQError), zmq.Context() as context, ExitStack() as stack:
        context.setsockopt(zmq.LINGER, 0)
        context.setsockopt(zmq.RCVTIMEO, _PROBE_SECONDS * 1000)
        receiver, sender = (stack.enter_context(context.socket(zmq.DEALER)) for _ in range(2))
        receiver.bind(endpoint)
        sender.connect(receiver.get_string(zmq.LAST_ENDPOINT))
        sender.send(b"?")
        return descriptor_of(receiver.recv(copy=False)) >= 0
    return sys.platform == "linux"
