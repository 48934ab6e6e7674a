"""Stands for systemd at the socket that it gives to a service, and keeps what it is told."""

import socket
from types import TracebackType


class PretendedSystemd:
    """Owned by one test, and used in a `with` statement."""

    def __init__(self, address: str) -> None:
        """`address` is the path of a socket, or the name of an abstract one behind an @."""
        self.environment = {"NOTIFY_SOCKET": address}
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(address.replace("@", "\0", 1) if address.startswith("@") else address)

    def told(self, wait_seconds: float = 0.0) -> list[str]:
        """Returns the lines that have come since the last call. Waits for the first one."""
        lines: list[str] = []
        self._socket.settimeout(wait_seconds)
        while True:
            try:
                lines += self._socket.recv(4096).decode().split("\n")
            except BlockingIOError, TimeoutError:
                return lines
            self._socket.settimeout(0.0)

    def close(self) -> None:
        self._socket.close()

    def __enter__(self) -> PretendedSystemd:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
