"""The errors of the runtime, one for each party that can cause them."""

import os
from typing import Any


class CopyableError(Exception):
    """An error that keeps its fields and its message on the way to another process."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Lets pickle and copy pass by `__init__`, whose arguments are not those in `args`."""
        state = self.__getstate__()
        slots = state[1] if isinstance(state, tuple) else {}
        return type(self).__new__, (type(self), *self.args), vars(self) | slots


class MalformedFrame(CopyableError):
    """Bytes from outside are not a frame of this protocol. The sender is wrong, and the frame is dropped."""

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class UnusableLibrary(CopyableError):
    """The installed libzmq has known security holes; the operator has to install a newer one."""

    __slots__ = ("installed", "needed")

    def __init__(self, installed: str, needed: str) -> None:
        super().__init__(f"libzmq {installed} has known security holes; {needed} or newer is needed")
        self.installed = installed
        self.needed = needed


class LibraryCannotStart(CopyableError):
    """The process has no room for the threads of libzmq; the operator has to raise a limit, or to wait."""

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        super().__init__(f"ZeroMQ cannot start: {reason}")
        self.reason = reason


class NeedsPosix(CopyableError):
    """Actors need poll(), and replicas a disk with POSIX's calls. The program has to run elsewhere."""


def require_posix(what: str) -> None:
    """Raises NeedsPosix on Windows."""
    if os.name != "posix":
        remedy = "Run this program in the Windows Subsystem for Linux (WSL) or in a container"
        raise NeedsPosix(f"{what} does not work on Windows. {remedy}")


class NoEncryption(CopyableError):
    """The installed libzmq cannot encrypt; the operator has to install another build of it."""

    __slots__ = ("installed",)

    def __init__(self, installed: str) -> None:
        super().__init__(
            f"libzmq {installed} was built without CURVE, so it cannot encrypt; the one that comes with "
            "pyzmq from PyPI can"
        )
        self.installed = installed


class EndpointUnusable(CopyableError):
    """No port can be opened, or peer connected to, at this endpoint. The configuration is wrong."""

    __slots__ = ("endpoint", "reason")

    def __init__(self, endpoint: str, reason: str) -> None:
        super().__init__(f"cannot use endpoint {endpoint}: {reason}")
        self.endpoint = endpoint
        self.reason = reason
