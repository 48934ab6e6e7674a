"""The client of `bench.catch_up`, on a host of its own.

    python -m bench.catch_up_client assent fill KEYS VALUE_BYTES ENDPOINT…
    python -m bench.catch_up_client assent wait KEYS ENDPOINT [NAME PEER_ENDPOINT ENDPOINT_OF_CLUSTER]
    python -m bench.catch_up_client etcd add PEER_ENDPOINT ENDPOINT_OF_CLUSTER

`fill` writes the keys, and has each node of Assent take a snapshot. `wait` prints "ready", and then when the
node at this endpoint has the last key in its own state, by the monotonic clock. A new member joins as a
learner: of Assent once its node runs, and so in `wait`, and of etcd before that, with `add`.
"""

import sys
import time
from collections.abc import Callable, Sequence

import zmq

from bench.fill_with_keys import fill, key_of
from bench.peers.etcd_cluster import call, encoded, put_once
from kvstore import protocol
from kvstore.client import Client
from kvstore.loadgen.status import node_status

ANSWER_SECONDS = 60.0
_TRY_SECONDS = 0.1
_POLL_SECONDS = 0.01
_KEYS_PER_TRANSACTION = 64


def fill_assent(keys: int, value_bytes: int, endpoints: Sequence[str]) -> None:
    with Client(endpoints, timeout_seconds=ANSWER_SECONDS) as client:
        client.put(b"/bench/first", b"")  # waits for a leader
        fill(endpoints, keys, value_bytes)
        for endpoint in endpoints:
            client.cluster.take_snapshot(endpoint, timeout_seconds=ANSWER_SECONDS)


def fill_etcd(keys: int, value_bytes: int, urls: Sequence[str]) -> None:
    """Writes many keys with each transaction, so that it takes seconds and not minutes."""
    repeat(lambda: put_once(urls[0], b"/bench/first", b"", ANSWER_SECONDS))  # waits for a leader
    for first in range(0, keys, _KEYS_PER_TRANSACTION):
        numbers = range(first, min(first + _KEYS_PER_TRANSACTION, keys))
        value = encoded(bytes(value_bytes))
        puts = [{"requestPut": {"key": encoded(key_of(number, keys)), "value": value}} for number in numbers]
        call(urls[0], "kv/txn", {"success": puts}, ANSWER_SECONDS)


def assent_has(key: bytes, endpoint: str) -> bool:
    """Asks this very node. A Client would go to another one that serves."""
    with zmq.Context() as context, context.socket(zmq.DEALER) as socket:
        socket.linger = 0
        socket.connect(endpoint)
        body = protocol.range_body(key, b"")
        socket.send(protocol.encode_request(protocol.STALE_READ, 1, int(1e3 * _TRY_SECONDS), [body]))
        if not socket.poll(int(1e3 * _TRY_SECONDS)):
            return False
        answer = protocol.decode_reply(socket.recv())
    return isinstance(answer, protocol.Results) and key in answer.blob


def etcd_has(key: bytes, url: str) -> bool:
    try:
        return "kvs" in call(url, "kv/range", {"key": encoded(key), "serializable": True}, _TRY_SECONDS)
    except OSError:
        return False


def repeat(attempt: Callable[[], object]) -> None:
    """Calls `attempt` until it succeeds. The owner of this process has a deadline."""
    while not attempt():
        time.sleep(_POLL_SECONDS)


def wait(product: str, keys: int, endpoint: str, *new: str) -> None:
    key = key_of(keys - 1, keys)
    print("ready", flush=True)
    if new:
        name, peer, of_cluster = new
        with Client([of_cluster], timeout_seconds=ANSWER_SECONDS) as client:
            repeat(lambda: node_status(endpoint, _TRY_SECONDS))
            client.cluster.add_member(name, peer, learner=True)
    repeat(lambda: assent_has(key, endpoint) if product == "assent" else etcd_has(key, endpoint))
    print(f"{time.monotonic():.6f}", flush=True)


def main(product: str, task: str, *arguments: str) -> None:
    match task, arguments:
        case "fill", (keys, value_bytes, *endpoints):
            (fill_assent if product == "assent" else fill_etcd)(int(keys), int(value_bytes), endpoints)
        case "wait", (keys, endpoint, *new):
            wait(product, int(keys), endpoint, *new)
        case "add", (peer, url):
            call(url, "cluster/member/add", {"peerURLs": [peer], "isLearner": True}, ANSWER_SECONDS)


if __name__ == "__main__":
    main(*sys.argv[1:])
