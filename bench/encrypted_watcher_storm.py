"""Measures whether a thousand watchers that connect at once upset nodes with keys.

`python -m bench.encrypted_watcher_storm`. Encrypted watchers connect to the leader at the same moment, again
and again, while it works. The exit code is 1 if this causes an election.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import zmq

from bench.connection_storm import SteadyPuts
from bench.harness import (
    LATEST,
    data_directory,
    end_orderly,
    exit_code,
    raise_descriptor_limit,
    row,
    say,
    write_rows,
)
from bench.machine_description import machine
from kvstore.client import Client
from kvstore.client.engine.credentials import encrypt
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ClusterFailed

WATCHERS = 1000
TIMES = 5  # that all watchers connect
WAIT_SECONDS = 60.0


def connect_again(cluster: KeyedCluster, watchers: int, times: int) -> int:
    """Returns how many elections there were while all watchers connected at once, again and again."""
    leader = cluster.wait_for_leader()
    term = _term(cluster)
    root = cluster.keys.root_client()
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    context.set(zmq.MAX_SOCKETS, watchers + 16)
    with Client(cluster.endpoints, keys=root) as client, SteadyPuts(cluster.endpoints, root):
        for number in range(times):
            sockets = [context.socket(zmq.SUB) for _ in range(watchers)]
            for socket in sockets:
                encrypt(socket, root, root.cluster_keys[0])
                socket.subscribe(b"/keys/all")
                socket.connect(cluster.watch_endpoints[leader])
            cluster.wait_for("all watchers", lambda: _watchers(cluster, leader) >= watchers, WAIT_SECONDS)
            for socket in sockets:
                # A put before the node knows of a subscription does not reach it.
                cluster.wait_for("an event", partial(_hears_put, socket, client), WAIT_SECONDS)
                socket.close(0)
            cluster.wait_for("their end", lambda: _watchers(cluster, leader) < watchers, WAIT_SECONDS)
            say(f"{watchers:,} watchers connected, {number + 1} times")
    context.term()
    return _term(cluster) - term


def _hears_put(watcher: zmq.Socket[bytes], client: Client) -> bool:
    if not watcher.poll(0):
        client.put("/keys/all", "")
    return bool(watcher.poll(100))


def _term(cluster: KeyedCluster) -> int:
    status = cluster.status(cluster.wait_for_leader())
    if status is None:
        raise ClusterFailed("the leader does not answer")
    return int(status["term"])


def _watchers(cluster: KeyedCluster, name: str) -> int:
    status = cluster.status(name)
    return int(status["watchers"]) if status else 0


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.encrypted_watcher_storm")
    parser.add_argument("--watchers", type=int, default=WATCHERS)
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    parser.add_argument("--output", type=Path, default=LATEST, help="rows as JSON")
    chosen = parser.parse_args(arguments)
    end_orderly()
    raise_descriptor_limit()
    with data_directory(chosen.directory) as directory, KeyedCluster(directory / "watched") as cluster:
        print(machine(directory))
        elections = connect_again(cluster, chosen.watchers, TIMES)
    name = f"keys, elections while {chosen.watchers:,} watchers connect"
    rows = [row(name, elections, "elections", limit=0)]
    print(f"{name} {elections}  {rows[0].goal}")
    write_rows(rows, chosen.output)
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
