"""A name server that a test holds in its hand. Nobody asks a real one."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from actors import host_lookup
from tests.unit.actors.world import DEADLINE_SECONDS


class NameServer:
    """Stands in for the look-up of `actors.host_lookup`. Knows the addresses that it is told, and no
    others."""

    def __init__(self) -> None:
        self.addresses: dict[str, tuple[str, ...]] = {}
        self.silent: set[str] = set()  # whoever asks for these waits until `speak`
        self.asked: list[str] = []
        self._spoken = threading.Event()

    def look_up(self, host: str) -> tuple[str, ...]:
        self.asked.append(host)
        if host in self.silent:
            assert self._spoken.wait(DEADLINE_SECONDS)
        if host not in self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return self.addresses[host]

    def speak(self) -> None:
        """Answer all who wait, and all who ask from now on."""
        self.silent.clear()
        self._spoken.set()


@contextmanager
def name_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    server = NameServer()
    monkeypatch.setattr(host_lookup, "look_up", server.look_up)
    yield server
    server.speak()
    ends_at = time.monotonic() + DEADLINE_SECONDS
    while any(thread.name.startswith("look-up-") for thread in threading.enumerate()):
        assert time.monotonic() < ends_at, "a look-up never ends"
        time.sleep(0.01)
