"""Asks nodes for their status, without a client.

May know: ZeroMQ and the client protocol. For tools that look at a cluster from outside.
"""

import time
from collections.abc import Generator, Sequence
from contextlib import ExitStack, closing, suppress
from itertools import product
from typing import Any, Final

import zmq

from kvstore import protocol
from kvstore.client.engine.wire.credentials import encrypt
from kvstore.client.engine.wire.resolver import connect, numeric_endpoint
lazy from kvstore.system.key_files import ClientKeys

STATUS_SECONDS: Final = 0.5


def node_status(
    endpoint: str, timeout_seconds: float = STATUS_SECONDS, keys: ClientKeys | None = None
) -> dict[str, Any] | None:
    """Returns the status map of the node at `endpoint`, or None if it does not answer in time."""
    with closing(node_statuses([endpoint], timeout_seconds, keys)) as statuses:
        return next(statuses, None)


def node_statuses(
    endpoints: Sequence[str], timeout_seconds: float, keys: ClientKeys | None = None
) -> Generator[dict[str, Any]]:
    """Asks all nodes at the same time, and yields their status maps as they come."""
    give_up_at = time.perf_counter() + timeout_seconds
    # A silent name server leaves half of the time for the nodes whose addresses are known.
    look_up_seconds = timeout_seconds / 2 / len(endpoints)
    addresses = [numeric_endpoint(endpoint, look_up_seconds) for endpoint in endpoints]
    with zmq.Context() as context, ExitStack() as opened:
        poller = zmq.Poller()
        # A node listens with one of the cluster's keys, so only one of its sockets gets an answer.
        cluster_keys = (b"",) if keys is None else keys.cluster_keys
        for address, cluster_key in product(filter(None, addresses), cluster_keys):
            socket = opened.enter_context(context.socket(zmq.DEALER))
            socket.linger = 0
            if keys is not None:
                encrypt(socket, keys, cluster_key)
            connect(socket, address)
            request = protocol.encode_request(protocol.STATUS, 0, int(timeout_seconds * 1e3), [])
            with suppress(zmq.Again):  # its key was refused already, so it has nobody to send to
                socket.send(request, zmq.DONTWAIT)
                poller.register(socket, zmq.POLLIN)
        while poller.sockets and (left_seconds := give_up_at - time.perf_counter()) > 0:
            for socket, _ in poller.poll(int(left_seconds * 1e3) + 1):
                poller.unregister(socket)
                status = _status_in(socket.recv())
                if status is not None:
                    yield status


def _status_in(reply: bytes) -> dict[str, Any] | None:
    try:
        decoded = protocol.decode_reply(reply)
        if isinstance(decoded, protocol.Refusal):
            return None
        [result] = protocol.split_results(decoded.blob, decoded.request_count)
    except protocol.MalformedFrame:
        return None
    return result[1] if len(result) == 2 and isinstance(result[1], dict) else None
