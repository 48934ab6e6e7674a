"""The errors of the runtime, one for each party that can cause them."""

from __future__ import annotations


class MalformedFrame(Exception):
    """Bytes from outside are not a frame of this protocol. The sender is wrong, and the frame is dropped."""

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class UnusableLibrary(Exception):
    """The installed libzmq has known security holes; the operator has to install a newer one."""

    __slots__ = ("installed", "needed")

    def __init__(self, installed: str, needed: str) -> None:
        super().__init__(f"libzmq {installed} has known security holes; {needed} or newer is needed")
        self.installed = installed
        self.needed = needed


class LibraryCannotStart(Exception):
    """The process has no room for the threads of libzmq; the operator has to raise a limit, or to wait."""

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        super().__init__(f"ZeroMQ cannot start: {reason}")
        self.reason = reason


class NoEncryption(Exception):
    """The installed libzmq cannot encrypt; the operator has to install another build of it."""

    __slots__ = ("installed",)

    def __init__(self, installed: str) -> None:
        super().__init__(
            f"libzmq {installed} was built without CURVE, so it cannot encrypt; the one that comes with "
            "pyzmq from PyPI can"
        )
        self.installed = installed


class EndpointUnusable(Exception):
    """No port can be opened, or peer connected to, at this endpoint. The configuration is wrong."""

    __slots__ = ("endpoint", "reason")

    def __init__(self, endpoint: str, reason: str) -> None:
        super().__init__(f"cannot use endpoint {endpoint}: {reason}")
        self.endpoint = endpoint
        self.reason = reason
