"""Keeps a client's sockets open for a program's `__del__` that still uses the client.

May know: the garbage collector. It calls the finalizers of a cycle in any order, and a socket's closes it.
"""

from weakref import finalize


def keep_for_finalizers(owner: object, *parts: object) -> None:
    """Keeps the parts out of the collection that finds their owner. They must not refer to it."""
    finalize(owner, lambda *_: None, *parts).atexit = False
