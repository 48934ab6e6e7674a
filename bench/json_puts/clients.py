"""Failovers, locks and idle waits, with examples/plain_zeromq.py and with the Python client.

Each writer or contender is a forked process with a client of its own.
"""

import itertools
import logging
import multiprocessing
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from multiprocessing.process import BaseProcess
from statistics import median
from typing import Any

from bench.harness import data_directory
from bench.json_puts.nodes import Figures, ask, connect, processor_seconds, receive
from examples import plain_zeromq
from kvstore.client import Client
from kvstore.errors import AssentError
from tests.harness.process_cluster import ProcessCluster

FORK = multiprocessing.get_context("fork")
DEADLINE_SECONDS = 60  # only ends a run that hangs
IDLE_SECONDS = 10.0  # about three renewals of each lease


@dataclass(frozen=True)
class Calls:
    put: Callable[[str], object]
    lock: Callable[[str], AbstractContextManager[Any]]


Opener = Callable[[list[str]], Calls]


def python_client(endpoints: list[str]) -> Calls:
    logging.disable(logging.WARNING)  # it reports each election
    client = Client(endpoints)
    return Calls(lambda key: client.put(key, ""), client.lock)


def example(endpoints: list[str]) -> Calls:
    plain_zeromq.NODES[:] = endpoints
    return Calls(lambda key: plain_zeromq.write("put", key=key, value=""), plain_zeromq.lock)


@contextmanager
def programs(
    opener: Opener, cluster: ProcessCluster, count: int, work: Callable[[Calls], None]
) -> Iterator[list[BaseProcess]]:
    """The programs begin at different nodes, so that no figure depends on which node leads."""

    def run(first: int) -> None:
        work(opener(cluster.endpoints[first:] + cluster.endpoints[:first]))

    with ExitStack() as stack:
        started: list[BaseProcess] = []
        for number in range(count):
            process = FORK.Process(target=run, args=[number % len(cluster.names)])
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
            started.append(process)
        yield started


def ask_leader(cluster: ProcessCluster, op: str, **fields: Any) -> Any:
    with connect(cluster.client_endpoints[cluster.wait_for_leader()]) as socket:
        return ask(socket, op, **fields)


def leader_kills(opener: Opener, cluster: ProcessCluster) -> Figures:
    key, stop, results = f"/{uuid.uuid4()}", FORK.Event(), FORK.Queue()

    def write(calls: Calls) -> None:
        done, failed = 0, 0
        while not stop.wait(0.01):
            try:
                calls.put(key)
                done += 1
            except AssentError, plain_zeromq.Failed:
                failed += 1
        results.put((done, failed))

    with programs(opener, cluster, 4, write) as writers:
        for _ in range(10):
            time.sleep(0.5)
            cluster.kill(leader := cluster.wait_for_leader())
            cluster.wait_for_leader()
            cluster.start(leader)
            cluster.wait_until_caught_up(leader)
        stop.set()
        done, failed = map(sum, zip(*(results.get(timeout=DEADLINE_SECONDS) for _ in writers)))
    applied = ask_leader(cluster, "get", key=key)["version"]
    return {"failed": failed, "acknowledged": done, "applied": applied}


def hand_over(opener: Opener, cluster: ProcessCluster) -> Figures:
    name, results = f"/{uuid.uuid4()}", FORK.Queue()

    def contend(calls: Calls) -> None:
        entered = []
        for _ in range(25):
            with calls.lock(name):
                entered.append(time.monotonic())
        results.put(entered)

    with programs(opener, cluster, 8, contend) as contenders:
        times = sorted(at for _ in contenders for at in results.get(timeout=DEADLINE_SECONDS))
    return {"ms": 1000 * median(later - earlier for earlier, later in itertools.pairwise(times))}


def crashed_holder(opener: Opener, cluster: ProcessCluster) -> Figures:
    name, entered = f"/{uuid.uuid4()}", FORK.Semaphore(0)

    def hold(calls: Calls) -> None:
        with calls.lock(name):
            entered.release()
            time.sleep(DEADLINE_SECONDS)

    with programs(opener, cluster, 1, hold) as [holder]:
        assert entered.acquire(timeout=DEADLINE_SECONDS), "nobody got the lock"
        with programs(opener, cluster, 1, hold):
            time.sleep(1)
            holder.kill()
            killed = time.monotonic()
            assert entered.acquire(timeout=DEADLINE_SECONDS), "the waiter did not get the lock"
            return {"s": time.monotonic() - killed}


def percent_of_core(cluster: ProcessCluster, seconds: float) -> float:
    time.sleep(1)
    used_seconds, began = processor_seconds(cluster), time.monotonic()
    time.sleep(seconds)
    return 100 * (processor_seconds(cluster) - used_seconds) / (time.monotonic() - began)


def idle_waiters(opener: Opener, cluster: ProcessCluster) -> Figures:
    name = f"/{uuid.uuid4()}"

    def hold(calls: Calls) -> None:
        with calls.lock(name):
            time.sleep(2 * DEADLINE_SECONDS)

    def contenders() -> Any:
        return ask_leader(cluster, "list", prefix=name)["items"]

    with programs(opener, cluster, 51, hold):
        cluster.wait_for("a holder and 50 waiters", lambda: len(contenders()) == 51)
        percent, left = percent_of_core(cluster, IDLE_SECONDS), contenders()
    assert len(left) == 51, f"only {len(left)} contenders stayed"
    for each in left:  # or they would expire during the next measurement
        ask_leader(cluster, "revoke_lease", lease=each["lease"])
    return {"% of a core": percent}


def idle_waits(_: ProcessCluster) -> Figures:
    """Starts a cluster of its own, because used nodes would put the waits into memory that they had freed."""
    with data_directory(None) as directory, ProcessCluster(directory) as cluster, ExitStack() as stack:
        leader = cluster.wait_for_leader()
        sockets = [stack.enter_context(connect(cluster.client_endpoints[leader])) for _ in range(20)]
        fields = {"op": "changes", "after_revision": ask(sockets[0], "get", key="/")["revision"], "wait": 60}
        at_rest, used_bytes = percent_of_core(cluster, IDLE_SECONDS / 2), cluster.resident_bytes(leader)
        for number, socket in enumerate(sockets):
            for each in range(500):
                socket.send_json({**fields, "key": f"/quiet/{number}/{each}"})
            ask(socket, "get", key="/")
        percent = percent_of_core(cluster, IDLE_SECONDS / 2)
        for socket in sockets:
            assert not socket.poll(0), f"a wait has ended: {receive(socket)}"
        return {
            "% of a core": percent,
            "% without them": at_rest,
            "MiB more": (cluster.resident_bytes(leader) - used_bytes) / 2**20,
        }
