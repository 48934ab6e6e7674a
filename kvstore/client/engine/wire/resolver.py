"""Asynchronous DNS resolution: looks up host names, so that libzmq gets only addresses.

If libzmq looked a name up itself, all of its sockets would stand still meanwhile. Here, a slow name delays
only its own connections. Members' names are prefetched, since the name server may fail together with a node.

The look-up is loaded with the first endpoint that has a name. It would take a good part of a short command's
time. May know: sockets and the look-up of names; nothing of what is sent.
"""

import re
from collections.abc import Callable, Iterable
from typing import Final

import zmq

from kvstore.client.engine.wire.finalizers import keep_for_finalizers
lazy from actors.host_lookup import NamedEndpoint, ThreadedResolver, await_address

_WITHOUT_NAME: Final = re.compile(r"ipc:|tcp://(\[|[0-9.]+:)")


class HostResolver:
    """The connections to named hosts that are not established yet. Owned by the wire."""

    def __init__(self, on_descriptor: Callable[[int, bool], None]) -> None:
        self._on_descriptor = on_descriptor
        self._names: ThreadedResolver | None = None  # made for the first name
        self._sought: dict[int, tuple[zmq.Socket[bytes], NamedEndpoint]] = {}  # by connection
        self.descriptor = -1  # when it is readable, call take_answers()

    def connect(self, connection: int, socket: zmq.Socket[bytes], endpoint: str) -> None:
        """Connects now, or as soon as the host's address is known. Raises OSError if the process has no
        descriptor left."""
        if _WITHOUT_NAME.match(endpoint):
            connect(socket, endpoint)
            return
        named = self._look_up(endpoint)
        if named.host:
            self._sought[connection] = socket, named
        if named.numeric:
            connect(socket, named.numeric)

    def prefetch_address(self, endpoint: str) -> None:
        """Looks up a host for a later connection. If the name cannot be resolved then, this address is
        used."""
        if not _WITHOUT_NAME.match(endpoint):
            self._look_up(endpoint)

    def _look_up(self, endpoint: str) -> NamedEndpoint:

        named = NamedEndpoint(endpoint)
        if named.host:
            if self._names is None:
                self._names = ThreadedResolver()
                keep_for_finalizers(self, self._names)
                self.descriptor = self._names.descriptor
                self._on_descriptor(self.descriptor, True)
            self._names.begin(named)
        return named

    def why_unknown(self, endpoints: Iterable[str]) -> str | None:
        """Names the hosts of these endpoints for which no address was found, if there are any."""
        if self._names is None:
            return None

        hosts = dict.fromkeys(NamedEndpoint(endpoint).host for endpoint in endpoints)
        unknown = [host for host in hosts if self._names.lacks_address(host)]
        return f"no address is found for {', '.join(unknown)}" if unknown else None

    def __contains__(self, connection: int) -> bool:
        return connection in self._sought

    def end(self, connection: int) -> None:
        """The connection was made, or is not wanted any more."""
        self._sought.pop(connection, None)

    def seek(self) -> None:
        """Looks up a name again if the answer takes too long. To be called now and then."""
        if self._names is not None:
            for _, endpoint in self._sought.values():
                self._names.seek(endpoint.host)

    def take_answers(self) -> list[int]:
        """Connects to the addresses that were found. Returns the connections whose look-up failed."""
        answers = self._names.take() if self._names is not None else {}
        unknown: list[int] = []
        for connection, (socket, endpoint) in self._sought.items():
            if endpoint.host in answers:
                former = endpoint.numeric
                if endpoint.heed(answers[endpoint.host], is_connected=False):
                    if former:
                        socket.disconnect(former)
                    connect(socket, endpoint.numeric)
                elif not former:
                    unknown.append(connection)
        return unknown

    def close(self) -> None:
        if self._names is not None:
            self._on_descriptor(self.descriptor, False)
            self._names.close()
            self._names = None


def numeric_endpoint(endpoint: str, timeout_seconds: float) -> str:
    """Returns the endpoint with an address in place of the host's name, or "" if none is found in time.

    Waits for that, unlike HostResolver.
    """
    if _WITHOUT_NAME.match(endpoint):
        return endpoint

    return await_address(endpoint, timeout_seconds)


def connect(socket: zmq.Socket[bytes], endpoint: str) -> None:
    """Connects to an endpoint that has no host name."""
    socket.setsockopt(zmq.IPV6, endpoint.startswith("tcp://["))  # libzmq uses only IPv4 otherwise
    socket.connect(endpoint)
