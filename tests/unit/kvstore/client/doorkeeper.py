"""Decides who may connect to the encrypted sockets of a test, as a node does. See rfc.zeromq.org/spec/27."""

import threading
from typing import Any, Self

import zmq

from kvstore.system.key_files import ClientKeys, new_pair

OK, NOT_YET, REFUSED = b"200", b"300", b"400"


class Doorkeeper:
    """Owned by one test. The sockets that it guards are of its own context, which only they use."""

    def __init__(self) -> None:
        self.pair = new_pair()  # with which sockets listen that are bound from now on
        self.client = new_pair()
        self.is_starting = False  # like a node that does not know all users yet
        self.known = {self.client.public}
        self.handshake_seconds = 5.0  # as nodes have it; then a connection ends that was told NOT_YET
        self.asked = 0
        self.context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self._questions = self.context.socket(zmq.REP)
        self._questions.bind("inproc://zeromq.zap.01")
        self._thread = threading.Thread(target=self._run, name="doorkeeper", daemon=True)
        self._stops = threading.Event()

    def keys(self, **changes: Any) -> ClientKeys:
        """Those of a client that may connect."""
        known = {"name": "web", "pair": self.client, "cluster_keys": (self.pair.public,)}
        return ClientKeys(**known | changes)

    def guard(self, socket: zmq.Socket[bytes]) -> None:
        """To be called before the socket is bound."""
        socket.setsockopt(zmq.CURVE_SERVER, 1)
        socket.setsockopt(zmq.CURVE_SECRETKEY, self.pair.secret)
        socket.setsockopt(zmq.ZAP_DOMAIN, b"test")
        socket.setsockopt(zmq.HANDSHAKE_IVL, int(self.handshake_seconds * 1000))

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stops.set()
        self._thread.join(5.0)
        self._questions.close(0)
        self.context.destroy(0)

    def _run(self) -> None:
        while not self._stops.is_set():
            if not self._questions.poll(10):
                continue
            version, request, _domain, _address, _identity, _mechanism, key = self._questions.recv_multipart()
            self.asked += 1
            unknown = NOT_YET if self.is_starting else REFUSED
            verdict = OK if key in self.known else unknown
            self._questions.send_multipart([version, request, verdict, b"", b"", b""])
