"""Measures the least time that a lone put can take here: its four hops and its syncs, without Assent's code.

`python -m bench.floor`. Three Python processes and a client are connected by ZeroMQ. The first process sends
a value to the two others, writes it to a file and syncs the file. The others write, sync and answer. At the
first answer, the first process answers the client. There is no Raft, no codec and no store.

Assent and etcd are measured in turns with it. What Assent takes beyond the floor is its own. If the floor is
above etcd's whole put, no store that is built like this can reach etcd.

h2load puts to etcd. It is written in C and does not look at the answers. If an environment has grpcio, a
program in Python puts to etcd, too. That is the fairer comparison, because Assent's client is in Python.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import multiprocessing
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median

import zmq

from bench.compare_with_peers import (
    LOAD_SECONDS,
    VALUE_BYTES,
    Measure,
    Measured,
    Side,
    Workload,
    assent_side,
    etcd_side,
    measure_in_turns,
)
from bench.harness import data_directory, end_orderly, say
from bench.machine_description import machine
from bench.peers import etcd_python_load
from bench.peers.etcd_cluster import EtcdCluster, find_etcd
from bench.peers.etcd_load import put_request
from bench.peers.find_interpreter import find_interpreter
from kvstore.client.load_generator import percentile_ms

LONGEST_WAIT_MS = 10_000  # a process that waits for longer ends
FILE_BYTES = 4 << 20
ANY_PORT = "tcp://127.0.0.1:*"


@dataclass(slots=True)
class FloorResult:
    ops_per_second: float
    p50_ms: float
    p99_ms: float
    p999_ms: float
    errors: int = 0


class _Disk:
    """A file of zeros that is overwritten in place, like a segment of the log."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        os.write(self._file, bytes(FILE_BYTES))
        os.fsync(self._file)
        self._offset = 0

    def keep(self, value: bytes) -> None:
        os.pwrite(self._file, value, self._offset)
        os.fdatasync(self._file)
        self._offset = (self._offset + len(value)) % (FILE_BYTES - len(value))


def _serve(path: Path, followers: Sequence[str], told: Connection) -> None:
    """Runs one of the three processes. The one with followers leads. Ends after a long silence."""
    context, disk = zmq.Context(), _Disk(path)
    port = context.socket(zmq.ROUTER)
    port.bind(ANY_PORT)
    peers = []
    for endpoint in followers:
        peers.append(context.socket(zmq.DEALER))
        peers[-1].connect(endpoint)
    told.send(port.get_string(zmq.LAST_ENDPOINT).rstrip("\0"))
    answers = zmq.Poller()
    for peer in peers:
        answers.register(peer, zmq.POLLIN)
    owed = [0] * len(peers)
    while port.poll(LONGEST_WAIT_MS):
        sender, value = port.recv_multipart()
        for peer in peers:
            peer.send(value)
        disk.keep(value)
        owed = [count + 1 for count in owed]
        while peers and min(owed) > 0:  # until one follower has answered everything
            for peer, _ in answers.poll(LONGEST_WAIT_MS):
                peer.recv()
                owed[peers.index(peer)] -= 1
        port.send_multipart((sender, b"done"))
    context.destroy(linger=0)


@contextlib.contextmanager
def floor_side(directory: Path) -> Iterator[Measure]:
    processes = multiprocessing.get_context("spawn")
    with contextlib.ExitStack() as stack:

        def start(name: str, followers: Sequence[str]) -> str:
            here, there = processes.Pipe()
            process = processes.Process(target=_serve, args=(directory / name, followers, there), daemon=True)
            process.start()
            stack.callback(process.join, LONGEST_WAIT_MS / 1000)
            stack.callback(process.kill)  # before it is waited for
            assert here.poll(LONGEST_WAIT_MS / 1000), f"{name} did not start"
            return str(here.recv())

        leader = start("leader", [start("first", []), start("second", [])])
        context = stack.enter_context(zmq.Context())
        client = stack.enter_context(context.socket(zmq.DEALER))
        client.setsockopt(zmq.LINGER, 0)
        client.connect(leader)

        def measure(work: Workload) -> Measured:
            """Makes one put at a time, whatever the workload says."""
            seconds = []
            for _ in range(work.total):
                begun = time.perf_counter()
                client.send(bytes(work.value_bytes))
                assert client.poll(LONGEST_WAIT_MS), "no answer"
                client.recv()
                seconds.append(time.perf_counter() - begun)
            return _result(seconds)

        yield measure


def etcd_python_side(binary: Path, python: Path) -> Side:
    @contextlib.contextmanager
    def side(directory: Path) -> Iterator[Measure]:
        with EtcdCluster(binary, directory) as cluster:

            def measure(work: Workload) -> Measured:
                """Makes one put at a time, too."""
                address = cluster.urls[cluster.wait_for_leader(10.0)].removeprefix("http://")
                words = [
                    etcd_python_load.__file__,
                    address,
                    str(work.total),
                    put_request(work.value_bytes).hex(),
                ]
                ran = subprocess.run(
                    [python, *words], capture_output=True, text=True, timeout=LOAD_SECONDS, check=True
                )
                return _result(json.loads(ran.stdout))

            yield measure

    return side


def _result(seconds: list[float]) -> FloorResult:
    seconds.sort()
    p50, p99, p999 = (percentile_ms(seconds, share) for share in (0.5, 0.99, 0.999))
    return FloorResult(len(seconds) / sum(seconds), p50, p99, p999)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.floor")
    parser.add_argument("--rounds", type=int, default=5, help="runs of each side; the medians count")
    parser.add_argument("--puts", type=int, default=2000, help="in each of them")
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    chosen = parser.parse_args(arguments)
    end_orderly()
    sides: dict[str, Side] = {"floor": floor_side, "assent": assent_side}
    binary = find_etcd()
    if binary is not None:
        sides["etcd"] = etcd_side(binary)
        if client := find_interpreter("grpc", "grpcio"):
            sides["etcd, from Python"] = etcd_python_side(binary, client[0])
    else:
        say("etcd was not found: see bench/README.md")
    work = Workload("put", 1, 1, chosen.puts)
    with data_directory(chosen.directory) as directory:
        facts = machine(directory)
        measured = measure_in_turns(sides, [work], chosen.rounds, directory)
    print(f"{facts}\nlone puts of {VALUE_BYTES} bytes, medians of {chosen.rounds} rounds")
    for side in sides:
        results = measured[side, work.name]
        print(f"{side:18} p50 {median(result.p50_ms for result in results):.2f} ms")
    return int(any(result.errors for results in measured.values() for result in results))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
