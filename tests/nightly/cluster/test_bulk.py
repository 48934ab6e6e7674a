"""Real processes with a hundred megabytes in them: what is large is done in steps, nobody falls silent."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from kvstore import protocol
from kvstore.client import Client, Operation
from kvstore.protocol import MAX_DELETE_KEYS
from tests.harness.process_cluster import ProcessCluster
from tests.system.cluster.counted_node import BYTES, CALLS, largest_run

LARGE_VALUES, LARGE_VALUE_BYTES = 80, 1 << 20
SMALL_VALUES = 25_000  # more than one delete takes
BATCH = 125  # small ones in a transaction
WATCHERS = 6
# Nodes that count are several times slower, and elections would only delay the test.
ARGUMENTS = ["--snapshot-interval-entries", "150", "--election-timeout-ms", "1333"]
MAX_IN_A_RUN = {
    CALLS: 12 * MAX_DELETE_KEYS,  # the largest delete is the longest step, with 7 calls for each key
    BYTES: LARGE_VALUES * LARGE_VALUE_BYTES // 2,
}
WAIT_SECONDS = 20.0
# Only ends a watch that hangs. Nodes that count need seconds for each page with 20 000 deletes.
HANG_SECONDS = 180.0


@contextmanager
def light_load(endpoints: list[str]) -> Iterator[Callable[[], int]]:
    """A put after the other, with a pause; what is given says how many are done."""
    done = 0
    ended = threading.Event()

    def put() -> None:
        nonlocal done
        with Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
            while not ended.wait(0.02):
                client.put("/light", "x")
                done += 1

    with ThreadPoolExecutor(1) as pool:
        putting = pool.submit(put)
        try:
            yield lambda: done
        finally:
            ended.set()
            putting.result()


class CountedCluster(ProcessCluster):
    """Its nodes write down how much work they do at a time."""

    def module_of(self, name: str) -> str:
        return "tests.system.cluster.counted_node"


def fill(client: Client) -> None:
    for number in range(LARGE_VALUES):
        client.put(f"/large/{number:03}", bytes([number]) * LARGE_VALUE_BYTES)
    for start in range(0, SMALL_VALUES, BATCH):
        keys = [f"/small/{number:05}" for number in range(start, start + BATCH)]
        assert client.txn().then(*[Operation.put(key, key.encode() * 8) for key in keys]).commit()


def has_snapshot(cluster: ProcessCluster, name: str) -> bool:
    status = cluster.status(name)
    return status is not None and status["snapshot_index"] > 0


def history(endpoint: str, prefix: str, revision: int, count: int) -> None:
    """As a watcher that comes back, and wants to know what was there before each delete."""
    with (
        Client([endpoint], timeout_seconds=WAIT_SECONDS) as client,
        client.watch(prefix, prefix=True, start_revision=revision, previous=True, puts=False) as watch,
    ):
        seen = 0
        while seen < count:
            batch = watch.next(HANG_SECONDS)
            assert batch is not None, f"{seen} of {count} deletes of {prefix}"
            seen += len(batch.events)


def test_what_is_large_is_done_while_heartbeats_go_out(tmp_path: Path, monkeypatch) -> None:
    """Snapshots, deletes, their history for many watchers who come back, and a compaction, in a state of some
    hundred megabytes, while others write: no run of an actor does much, so no heartbeat waits long."""
    # A watcher would take a node that counts for dead, and begin its page again at another.
    monkeypatch.setattr(protocol, "WATCH_SILENCE_SECONDS", HANG_SECONDS)
    # Nor may it give up a page. Unlike a real node, one that counts finishes every page, however late, so the
    # pages that nobody waits for would make the next ones late, too.
    for module in ("watch", "queues"):
        monkeypatch.setattr(f"kvstore.client.engine.watching.{module}.PAGE_SECONDS", HANG_SECONDS)
    with (
        CountedCluster(tmp_path, arguments=ARGUMENTS) as cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
    ):
        leader = cluster.wait_for_leader()
        with light_load(cluster.endpoints) as done:
            fill(client)
            large = client.delete_prefix("/large/")
            small = client.delete_all("/small/")
            assert (large.deleted, small.deleted, small.pieces) == (LARGE_VALUES, SMALL_VALUES, 2)
            endpoint = cluster.client_endpoints[leader]
            with ThreadPoolExecutor(2 * WATCHERS) as pool:
                reads = [
                    pool.submit(history, endpoint, prefix, large.revision, count)
                    for prefix, count in (("/large/", LARGE_VALUES), ("/small/", SMALL_VALUES))
                    for _ in range(WATCHERS)
                ]
                for each in reads:
                    each.result()
            client.compact(small.revision)
            for name in cluster.names:
                cluster.wait_for(f"a snapshot of {name}", partial(has_snapshot, cluster, name), WAIT_SECONDS)
        for measure, most in MAX_IN_A_RUN.items():
            largest = {name: largest_run(cluster.data_directory(name), measure) for name in cluster.names}
            assert max(largest.values())[0] < most, (measure, largest)
        assert done() > 0
