"""Measures what a put in JSON costs the leader, beside a binary one.

`python -m bench.json_puts`. One DEALER sends puts to the leader of three nodes, each in a frame of its own.
The figure is the leader's processor time for a put: the median of rounds in which the two forms take turns.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Sequence
from statistics import median

import zmq

from bench.harness import data_directory, end_orderly
from bench.machine_description import machine
from kvstore import protocol
from tests.harness.process_cluster import ProcessCluster

PUTS = {1: 1500, 100: 30_000}  # in a round, by the number of open requests
VALUE = "v" * 100


def frames_of(form: str, count: int) -> list[bytes]:
    keys = enumerate(f"/key/{number % 1000}" for number in range(count))
    if form == "JSON":
        return [json.dumps({"op": "put", "key": key, "value": VALUE, "id": n}).encode() for n, key in keys]
    bodies = ((n, protocol.put_body(0, 0, 0, key.encode(), VALUE.encode())) for n, key in keys)
    return [protocol.encode_request(protocol.WRITE, n, 5000, [body]) for n, body in bodies]


def microseconds(cluster: ProcessCluster, frames: Sequence[bytes], most_open: int) -> float:
    leader = cluster.wait_for_leader()
    with zmq.Context() as context, context.socket(zmq.DEALER) as socket:
        socket.rcvtimeo, socket.linger = 10_000, 0
        socket.connect(cluster.client_endpoints[leader])
        before, answers = cluster.cpu_seconds(leader), []
        for sent, frame in enumerate(frames):
            if sent >= most_open:
                answers.append(socket.recv())
            socket.send(frame)
        answers += [socket.recv() for _ in range(most_open)]
        seconds = cluster.cpu_seconds(leader) - before
    for answer in answers:
        assert answer.startswith(b'{"ok":true') or isinstance(protocol.decode_reply(answer), protocol.Results)
    return 1e6 * seconds / len(frames)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.json_puts", description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    rounds = range(parser.parse_args().rounds)
    end_orderly()
    with data_directory(None) as directory, ProcessCluster(directory / "nodes") as cluster:
        print(machine(directory))
        for most_open, count in PUTS.items():
            forms = [frames_of(form, count) for form in ("binary", "JSON")]
            measured = [[microseconds(cluster, frames, most_open) for frames in forms] for _ in rounds]
            binary, text = map(median, zip(*measured))
            print(
                f"{most_open:3} open: binary {binary:.0f} µs, JSON {text:.0f} µs, ratio {text / binary:.2f}"
            )


if __name__ == "__main__":
    main()
