"""What the measurements of JSON share: the nodes' processor time, and a bare socket. Needs Linux."""

import json
from collections.abc import Generator
from pathlib import Path
from typing import Any

import zmq

from tests.harness.process_cluster import ProcessCluster

Figures = dict[str, float]  # by unit
Requests = Generator[dict[str, Any], Any]  # of one caller, which is sent the answer to each


def processor_seconds(cluster: ProcessCluster) -> float:
    """Returns the time of all nodes. The scheduler counts nanoseconds, where `times` counts 10 ms."""
    threads = (each for name in cluster.names for each in Path(f"/proc/{cluster.pid(name)}/task").iterdir())
    return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1e9


def connect(endpoint: str) -> zmq.Socket[bytes]:
    socket: zmq.Socket[bytes] = zmq.Context.instance().socket(zmq.DEALER)
    socket.rcvtimeo, socket.sndtimeo, socket.linger = 30_000, 30_000, 0
    socket.connect(endpoint)
    return socket


def receive(socket: zmq.Socket[bytes]) -> Any:
    """Returns the next answer. An error ends the run, because refusals are cheaper than work."""
    answer = json.loads(socket.recv())
    if not answer["ok"]:
        raise SystemExit(f"a request failed: {answer}")
    return answer


def ask(socket: zmq.Socket[bytes], op: str, **fields: Any) -> Any:
    socket.send_json({"op": op, **fields})
    return receive(socket)


def run_callers(socket: zmq.Socket[bytes], callers: list[Requests]) -> None:
    """Keeps one request of each caller in flight, until all have ended."""
    left = dict(enumerate(callers))

    def advance(number: int, answer: Any) -> None:
        try:
            socket.send_json(left[number].send(answer) | {"id": number})
        except StopIteration:
            del left[number]

    for number in list(left):
        advance(number, None)
    while left:
        answer = receive(socket)
        advance(answer["id"], answer)
