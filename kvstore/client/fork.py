"""Notifies clients when their process forks or exits.

May know: processes. In a forked child, ZeroMQ's sockets must not be used or closed, and a lock may seem to be
held by a thread that only the parent has. The same holds for locks when the interpreter ends: daemon threads
stop wherever they are. A process that uses no client any more only marks those that it has.

A host such as uWSGI forks in C, without Python's hooks. So each call and each read begins with notice_fork().
"""

import atexit
import os
import sys
import threading
from collections.abc import Callable
from typing import Any, NoReturn, Protocol
from weakref import WeakSet

from kvstore.client.logger import client_log
from kvstore.system.this_system import after_fork


class Registered(Protocol):
    """A client or a lock."""

    def _on_fork(self) -> None:
        """Called in the child, before any of its threads uses a client."""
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
_process_id = os.getpid()  # of the process that all in `_told` belong to
# By process, so that no thread of the parent can seem to hold it.
_telling: dict[int, threading.RLock] = {}
_told_id = _process_id  # of the last process that has begun to tell


def notice_fork() -> None:
    """Notifies the clients if this is a forked child, and they do not know that yet."""
    if os.getpid() != _process_id:
        _tell_child()


def register(client: Registered) -> None:
    """Registers the client to be notified of a fork and of the exit, while it is in use."""
    notice_fork()
    _told.add(client)


class Resumers:
    """What goes on in a forked child as soon as that uses the client which owns this object.

    Not at the fork itself, because many children only start another program.
    """

    def __init__(self) -> None:
        self._functions: dict[int, Callable[[], None]] = {}

    def add(self, owner: object, resume: Callable[[], None]) -> None:
        self._functions[id(owner)] = resume

    def discard(self, owner: object) -> None:
        self._functions.pop(id(owner), None)

    def call(self) -> None:
        for resume in list(self._functions.values()):
            resume()


def resumers_of(client: Any) -> Resumers:
    """A client from under() shares them with the whole one."""
    resumers: Resumers = getattr(client, "_whole", client)._resumers
    return resumers


def leave_to_parent(sockets: object) -> None:
    """Keeps what the child must not touch, so that nothing tries to close it. A daemon may have closed all
    descriptors, and their numbers may belong to something else by now."""
    _left_to_parent.append(sockets)


def _tell_child() -> None:
    """Other threads wait for the one that tells. Its own calls, such as those of a signal handler, go on."""
    global _process_id, _told_id
    own_id = os.getpid()
    with _telling.setdefault(own_id, threading.RLock()):
        if _told_id != own_id:
            _told_id = own_id
            for client in list(_told):
                client._on_fork()
            _process_id = own_id
            if "uwsgi" in sys.modules:
                _warn_of_threads()


def _warn_of_threads() -> None:
    """After a fork in C, Python still lists the parent's threads. A worker that froze cannot tell of them."""
    if names := sorted({each.name for each in threading.enumerate() if each.name.startswith("assent-")}):
        client_log().warning(
            "event=thread_in_uwsgi_master threads=%s effect=%r remedy=%r",
            *(",".join(names), "a worker may freeze, and a reload may fail", "give uWSGI --lazy-apps"),
        )


def _tell_of_exit() -> None:
    notice_fork()  # or the child would end what its parent holds
    for client in list(_told):
        client._on_exit()


atexit.register(_tell_of_exit)  # before the program can register anything, so it runs after all of that
after_fork(_tell_child)
