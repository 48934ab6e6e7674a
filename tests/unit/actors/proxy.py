"""A network between two endpoints that loses connections in silence, or is slow."""

import socket
import threading
import time
from collections.abc import Iterator

from tests.unit.actors.by_hand import go_deaf
from tests.unit.actors.world import DEADLINE_SECONDS


class Proxy:
    """Passes bytes between any number of connections and an endpoint.

    With `bytes_per_second` each connection gets that much, as on a slow link that is shared fairly. With
    `delay_seconds` the other end is far away: whatever is sent arrives that much later, and a connection
    takes a round trip before that.
    """

    def __init__(self, endpoint: str, bytes_per_second: float = 0.0, delay_seconds: float = 0.0) -> None:
        self._target = endpoint
        self._delay_seconds = delay_seconds
        self._pause_per_byte = 1.0 / bytes_per_second if bytes_per_second else 0.0
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"tcp://127.0.0.1:{self._listener.getsockname()[1]}"
        self._open = True
        self._sockets: list[socket.socket] = []
        self._threads = [threading.Thread(target=self._accept)]

    def __enter__(self) -> Proxy:
        self._threads[0].start()
        return self

    def __exit__(self, *_: object) -> None:
        self._open = False
        for each in (self._listener, *self._sockets):
            each.close()
        for thread in self._threads:
            thread.join(DEADLINE_SECONDS)
            assert not thread.is_alive()

    def lose_connections(self) -> None:
        """Of those that there are, neither end hears anything any more. New ones are passed on."""
        for each in self._sockets:
            go_deaf(each)

    def note(self, passed: bytes) -> None:
        """Called with all bytes that are passed on, in either direction."""

    def _accept(self) -> None:
        for near in self._accepted():
            try:
                far = self._connect()
                self._sockets += [near, far]
                for each in (near, far):
                    each.settimeout(0.05)
            except OSError:  # nobody is there yet, or __exit__ has closed them
                near.close()
                continue
            for source, sink in ((near, far), (far, near)):
                thread = threading.Thread(target=self._pass, args=(source, sink))
                self._threads.append(thread)
                thread.start()

    def _connect(self) -> socket.socket:
        kind, _, address = self._target.partition("://")
        if kind == "tcp":
            host, _, port = address.rpartition(":")
            return socket.create_connection((host, int(port)))
        far = socket.socket(socket.AF_UNIX)
        self._sockets.append(far)
        far.connect(address)
        return far

    def _accepted(self) -> Iterator[socket.socket]:
        self._listener.settimeout(0.05)
        while self._open:
            try:
                yield self._listener.accept()[0]
            except TimeoutError:
                continue
            except OSError:
                return

    def _pass(self, source: socket.socket, sink: socket.socket) -> None:
        time.sleep(2 * self._delay_seconds)  # the round trip of TCP's handshake
        while self._open:
            try:
                taken = source.recv(65536)
                time.sleep(self._delay_seconds)
                if not taken:
                    break
                self.note(taken)
                time.sleep(len(taken) * self._pause_per_byte)
                sink.sendall(taken)
            except TimeoutError:
                continue
            except OSError:
                break
        sink.close()
