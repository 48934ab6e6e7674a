"""Measures how soon watchers hear of a lone put, at each node, for Assent and etcd.

    python -m bench.watch_latency

One process makes a put, waits until a watcher at each of the three nodes has its event, and pauses. The time
counts from just before the put is sent. Both sides have a client that does no more than is needed. etcd and
Assent take turns, each time with a new cluster. The exit code is 1 if a goal is missed.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Protocol, TypeAlias

import msgpack
import zmq

from bench.harness import data_directory, end_orderly, exit_code, keep_bytecode, row, say, write_rows
from bench.machine_description import machine
from bench.peers.etcd_cluster import EtcdCluster, etcd_version, find_etcd
from bench.peers.etcd_grpc_client import PUT, WATCH, GrpcConnection
from bench.peers.etcd_load import KEY, put_request, watch_request
from kvstore import protocol
from kvstore.client.engine.credentials import encrypt
from kvstore.key_files import ClientKeys
from kvstore.loadgen.workloads import Connection, OpenSessions, Puts
from kvstore.protocol import prefix_range
from kvstore.protocol.watch import stream_topic
from tests.harness.process_cluster import ProcessCluster

ROUNDS, PUTS, VALUE_BYTES = 5, 1000, 256
PAUSE_SECONDS = 0.005  # between two puts
WAIT_SECONDS = 10.0
LEADER, FOLLOWER = "leader", "follower"


class Silent(Exception):
    """No event or no answer came in time."""


class Source(Protocol):
    """A socket that can be polled."""

    def heard(self) -> int:
        """Reads what has come. Returns the number of answers or events in it."""

    @property
    def polled(self) -> zmq.Socket[bytes] | int: ...


class Putter(Source, Protocol):
    def put(self) -> None: ...


Context: TypeAlias = "zmq.Context[zmq.Socket[bytes]]"
Side: TypeAlias = tuple[str, Putter, Mapping[str, Source]]


def connected(context: Context, kind: int, endpoint: str, keys: ClientKeys | None) -> zmq.Socket[bytes]:
    socket = context.socket(kind)
    if keys is not None:
        encrypt(socket, keys, keys.cluster_keys[0])
    socket.connect(endpoint)
    return socket


class AssentPutter:
    def __init__(self, context: Context, endpoint: str, keys: ClientKeys | None = None) -> None:
        self.polled = connected(context, zmq.DEALER, endpoint, keys)
        self._connection = Connection(silence_limit_seconds=0.0)
        self._puts = Puts(iter(lambda: KEY, None), [b"v" * VALUE_BYTES] * 64)
        opening = OpenSessions()
        self._send(opening.kind, opening.bodies(self._connection, [b""]))
        if not self.polled.poll(int(1e3 * WAIT_SECONDS)):
            raise Silent(endpoint)
        [result] = self._results()
        assert opening.judge(self._connection, b"", result) is None, f"{endpoint} opens no session"

    def put(self) -> None:
        self._send(self._puts.kind, self._puts.bodies(self._connection, [KEY]))

    def heard(self) -> int:
        return len(self._results())

    def _send(self, kind: int, bodies: list[bytes]) -> None:
        number = self._connection.next_id
        self._connection.next_id += 1
        self.polled.send(protocol.encode_request(kind, number, int(1e3 * WAIT_SECONDS), bodies))

    def _results(self) -> list[list[object]]:
        reply = protocol.decode_reply(self.polled.recv())
        assert not isinstance(reply, protocol.Refusal), f"refused: {reply}"
        return protocol.split_results(reply[2], reply[1])


class AssentWatcher:
    def __init__(self, context: Context, endpoint: str, keys: ClientKeys | None = None) -> None:
        self.polled = connected(context, zmq.SUB, endpoint, keys)
        self.polled.set(zmq.SUBSCRIBE, stream_topic(*prefix_range(KEY)))

    def heard(self) -> int:
        return len(msgpack.unpackb(self.polled.recv_multipart()[2]))


class EtcdSource:
    def __init__(self, url: str) -> None:
        self._connection = GrpcConnection(url)
        self.polled = self._connection.fileno()

    def put(self) -> None:
        self._connection.call(PUT, put_request(VALUE_BYTES), is_last=True)

    def watch(self) -> None:
        self._connection.call(WATCH, watch_request(), is_last=False)

    def heard(self) -> int:
        return self._connection.messages()


def arrivals(
    putter: Putter, watchers: Mapping[str, Source], puts: int
) -> Iterator[tuple[float, dict[str, float]]]:
    """Yields when each put was sent, and when its event came, by the name of each watcher."""
    poller = zmq.Poller()
    sources = {each.polled: (name, each) for name, each in (*watchers.items(), ("", putter))}
    for polled in sources:
        poller.register(polled, zmq.POLLIN)
    for _ in range(puts):
        time.sleep(PAUSE_SECONDS)
        heard_at: dict[str, float] = {}
        begun = time.perf_counter()
        putter.put()
        while len(heard_at) < len(sources):
            ready = poller.poll(int(1e3 * WAIT_SECONDS))
            if not ready:
                raise Silent(", ".join(sorted({"", *watchers} - heard_at.keys())))
            for polled, _ in ready:
                name, source = sources[polled]
                if source.heard():
                    heard_at[name] = time.perf_counter()
        yield begun, heard_at


def measure(putter: Putter, watchers: Mapping[str, Source], puts: int) -> dict[str, float]:
    """Returns the median milliseconds from a put to its event, by the name of each watcher."""
    found = list(arrivals(putter, watchers, puts))
    return {name: 1e3 * median(heard_at[name] - begun for begun, heard_at in found) for name in watchers}


@contextmanager
def assent_side(directory: Path) -> Iterator[Side]:
    with ProcessCluster(directory) as cluster, watched(cluster) as side:
        yield side


@contextmanager
def watched(cluster: ProcessCluster, keys: ClientKeys | None = None) -> Iterator[Side]:
    """Yields the leader's name, a client that puts there, and a watcher at each node."""
    with ExitStack() as stack:
        leader = cluster.wait_for_leader()
        context: Context = zmq.Context()
        stack.callback(context.destroy, linger=0)
        endpoints = cluster.watch_endpoints
        watchers = {name: AssentWatcher(context, where, keys) for name, where in endpoints.items()}
        for name, watcher in watchers.items():
            if not watcher.polled.poll(int(1e3 * WAIT_SECONDS)):  # its greeting, which has no events
                raise Silent(name)
            watcher.heard()
        yield leader, AssentPutter(context, cluster.client_endpoints[leader], keys), watchers


@contextmanager
def etcd_side(binary: Path, directory: Path) -> Iterator[Side]:
    with EtcdCluster(binary, directory) as cluster:
        leader = cluster.wait_for_leader(WAIT_SECONDS)
        watchers = {name: EtcdSource(url) for name, url in cluster.urls.items()}
        for watcher in watchers.values():
            watcher.watch()
            while not watcher.heard():  # until it says that the watch was created
                pass
        yield leader, EtcdSource(cluster.urls[leader]), watchers


def by_role(leader: str, milliseconds: Mapping[str, float]) -> dict[str, float]:
    """Returns the time of the leader, and that of the slower follower."""
    others = [value for name, value in milliseconds.items() if name != leader]
    return {LEADER: milliseconds[leader], FOLLOWER: max(others)}


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.watch_latency")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--puts", type=int, default=PUTS)
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    chosen = parser.parse_args(arguments)
    end_orderly()
    keep_bytecode()
    etcd = find_etcd()
    found: dict[str, list[dict[str, float]]] = {"assent": [], "etcd": []}
    with data_directory(chosen.directory) as directory:
        facts = machine(directory)
        for number in range(1, chosen.rounds + 1):
            for side in found if etcd else ("assent",):
                place = directory / f"{side}-{number}"
                open_side = etcd_side(etcd, place) if side == "etcd" and etcd else assent_side(place)
                with open_side as (leader, putter, watchers):
                    found[side].append(by_role(leader, measure(putter, watchers, chosen.puts)))
                say(f"round {number}/{chosen.rounds} {side:8} {found[side][-1]}")
    rows = []
    for role in (LEADER, FOLLOWER):
        ours, theirs = (median(each[role] for each in found[side]) if found[side] else None for side in found)
        assert ours is not None
        peer = etcd_version(etcd) if etcd else None
        rows.append(row(f"event on a {role}", ours, "ms", peer=peer, peer_value=theirs, target=1.0))
    write_rows(rows)
    print(facts)
    for each in rows:
        print(f"{each.name:24} {each.value:8.3f} ms  {each.peer_value or 0:8.3f} {each.peer}  {each.goal}")
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
