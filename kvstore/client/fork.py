"""Notifies clients when their process forks or exits.

May know: processes. In a forked child, ZeroMQ's sockets must not be used or closed, and a lock may seem to be
held by a thread that only the parent has. The same holds for locks when the interpreter ends: daemon threads
stop wherever they are. A process that uses no client any more only marks those that it has.
"""

from __future__ import annotations

import atexit
import os
import sys
from typing import NoReturn, Protocol
from weakref import WeakSet


class Registered(Protocol):
    """A client or a lock."""

    def _on_fork(self) -> None:
        """Called in the child, which has only one thread yet."""
        ...

    def _on_exit(self) -> None:
        """Called after the program's own exit handlers. Daemon threads still run."""
        ...


class OfOneProcess:
    """An object that only the process that created it can use. Copy the client to other processes instead."""

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            f"{type(self).__name__} cannot be copied to another process: send the client, and make one there"
        )


_told: WeakSet[Registered] = WeakSet()
_left_to_parent: list[object] = []


def register(client: Registered) -> None:
    """Registers the client to be notified of a fork and of the exit, while it is in use."""
    _told.add(client)


def leave_to_parent(sockets: object) -> None:
    """Keeps what the child must not touch, so that nothing tries to close it. A daemon may have closed all
    descriptors, and their numbers may belong to something else by now."""
    _left_to_parent.append(sockets)


def _tell_child() -> None:
    for client in list(_told):
        client._on_fork()


def _tell_of_exit() -> None:
    for client in list(_told):
        client._on_exit()


atexit.register(_tell_of_exit)  # before the program can register anything, so it runs after all of that
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_tell_child)
