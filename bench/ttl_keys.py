"""One node with a million keys that have a TTL: their memory, and the node's longest turn in each phase.

Run as `python -m bench.ttl_keys`. The keys all end within about a second, beside a lock whose holder is gone.
"""

import argparse
import asyncio
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

from bench.harness import say
from bench.timed_node import long_turns
from kvstore.client import AsyncClient, Client
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster

NODE = "n1"
CALLERS = 500
LOGGED_SECONDS = 0.02
WAIT_SECONDS = 300
LOCK_SECONDS = 2


class Node(ProcessCluster):
    def __init__(self, directory: Path) -> None:
        self.http = f"127.0.0.1:{free_ports(1)[0]}"
        super().__init__(directory, 1, arguments=[f"--http={self.http}"])

    def module_of(self, name: str) -> str:
        return "bench.timed_node"

    def assent(self, *words: str) -> bytes:
        command = [sys.executable, "-m", "kvstore.cli", f"--endpoints={self.endpoints[0]}", "--timeout=60"]
        return subprocess.run([*command, *words], check=True, stdout=subprocess.PIPE).stdout

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        began_at = time.time()
        yield
        turns = long_turns(NODE, self.log(NODE).read_text())
        longest = max((turn.processor_seconds for turn in turns if turn.ended_at >= began_at), default=0)
        turn = f"{longest:.3f}" if longest > LOGGED_SECONDS else f"at most {LOGGED_SECONDS}"
        memory = f"{self.resident_bytes(NODE) >> 20} MiB"
        say(f"{name}: {time.time() - began_at:.1f} s, longest turn {turn} s of processor time, {memory}")


async def fill(node: Node, count: int, end_at: float) -> None:
    numbers = iter(range(count))

    async def put_some(client: AsyncClient) -> None:
        for number in numbers:
            seconds = round(end_at - time.monotonic())
            await client.put(b"/results/%011d" % number, bytes(20), ttl_seconds=seconds)

    async with AsyncClient(node.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        await asyncio.gather(*(put_some(client) for _ in range(CALLERS)))


def keys_left(client: Client) -> int:
    return client.range("/results/", "/results0", count_only=True).count


def look_around(node: Node, client: Client, count: int) -> None:
    with node.phase("lease list --owners"):
        assert len(node.assent("lease", "list", "--owners").splitlines()) == count
    with client.lock("/locks/a"), node.phase("Locks and Leases in the web UI"):
        opener = build_opener(ProxyHandler({}))
        locks, leases = (
            json.load(opener.open(f"http://{node.http}/api/{each}")) for each in ("locks", "leases")
        )
        assert [lock["name"] for lock in locks["locks"]] == ["/locks/a"] and not locks.get("gaps"), locks
        assert leases["count"] == count + 1, leases["count"]


def restore(node: Node, backup: Path) -> None:
    node.terminate(NODE, WAIT_SECONDS)
    shutil.rmtree(node.data_directory(NODE))
    where = f"--data-dir={node.data_directory(NODE)}", f"--cluster={NODE}={node.peer_endpoints[NODE]}"
    node.assent("snapshot", "restore", str(backup), f"--name={NODE}", *where)
    node.start(NODE)


def lateness_of_locks(client: Client, count: int) -> Iterator[float]:
    """Yields how long after its TTL each abandoned lock was free, while the keys expire."""
    while (left := keys_left(client)) > 0:
        lease = client.grant_lease(LOCK_SECONDS)
        began_at = time.monotonic()
        client.put(f"/locks/b/{lease.id:x}", "", lease=lease)
        with client.lock("/locks/b", wait_seconds=WAIT_SECONDS):
            if left < count:
                yield time.monotonic() - began_at - LOCK_SECONDS


def measure(node: Node, count: int, seconds: int) -> None:
    empty_bytes, backup = node.resident_bytes(NODE), node.directory / "backup"
    with node.phase("fill"):
        asyncio.run(fill(node, count, time.monotonic() + seconds))
    say(f"{(node.resident_bytes(NODE) - empty_bytes) // count} bytes for each key")
    with Client(node.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        look_around(node, client, count)
        with node.phase("backup"):
            node.assent("snapshot", "save", str(backup))
        with node.phase("restart"):
            node.terminate(NODE, WAIT_SECONDS)
            node.start(NODE)
            assert keys_left(client) == count
        say(f"{(node.resident_bytes(NODE) - empty_bytes) // count} bytes for each key")
    with node.phase("restore"):
        restore(node, backup)
        with Client(node.endpoints, timeout_seconds=WAIT_SECONDS) as client:
            assert keys_left(client) == count
    with Client(node.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        while keys_left(client) == count:
            time.sleep(0.1)
        with node.phase("expiry"):
            late = [*lateness_of_locks(client, count)]
    say(f"{len(late)} locks were free at most {max(late, default=0):.2f} s after their TTL")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=int, default=300, help="from the start until all keys end")
    options = parser.parse_args()
    os.environ["LOGGED_TURN_SECONDS"] = str(LOGGED_SECONDS)
    with TemporaryDirectory() as folder, Node(Path(folder)) as node:
        measure(node, options.keys, options.seconds)


if __name__ == "__main__":
    main()
