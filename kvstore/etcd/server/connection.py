"""The server's view of a connection, whatever its protocol."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from typing import Any, Final

SILENCE_SECONDS: Final = 60.0  # how long a client may pause within a request


class Connection(asyncio.Protocol):
    """A connection, which is in the set `others` while it is open."""

    transport: asyncio.Transport
    certified_name: str = ""  # the common name in the client's certificate, if clients need one
    address: str = ""  # of the client

    def __init__(self, others: set[Connection]) -> None:
        self._others = others

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        self.certified_name = _common_name(transport.get_extra_info("peercert"))
        self.address = address_text(transport.get_extra_info("peername"))
        self._others.add(self)

    def connection_lost(self, error: Exception | None) -> None:
        self._others.discard(self)

    @abstractmethod
    def stop(self) -> None:
        """Accepts no more requests. Ends streams now, and the connection once other calls are answered."""


def address_text(address: object) -> str:
    """Writes the address of a socket as HOST:PORT. It is unknown if the other side has left already."""
    if not isinstance(address, tuple):
        return "unknown"
    host, port, *_ = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _common_name(certificate: dict[str, Any] | None) -> str:
    """Returns the common name in a verified certificate, as parsed by the `ssl` module."""
    subject = (certificate or {}).get("subject", ())
    return next((value for part in subject for name, value in part if name == "commonName"), "")
