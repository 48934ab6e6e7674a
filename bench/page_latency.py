"""Measures how long the page waits for what it shows of a store with a million keys.

`python -m bench.page_latency`. A node has a million keys in one folder, and `FOLDERS` more folders with
`KEYS_IN_FOLDER` keys each. `LOCKS` locks are held. `assent http` runs beside it, and is asked as the page
asks: each question `--rounds` times, in turns, over a connection that stays open. The slowest answer to each
counts. The exit code is 1 if one takes longer than `MAX_MS`.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

from bench.fill_with_keys import fill, key_of
from bench.harness import (
    LATEST,
    Row,
    data_directory,
    end_orderly,
    exit_code,
    keep_bytecode,
    row,
    write_rows,
)
from bench.machine_description import machine
from kvstore.client import AsyncClient
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ProcessCluster

KEYS = 1_000_000
VALUE_BYTES = 100
FOLDERS = 1000
KEYS_IN_FOLDER = 100
LOCKS = 200
ROUNDS = 30
MAX_MS = 200.0
START_SECONDS = 20.0
ANSWER_SECONDS = 60.0


def questions(keys: int) -> dict[str, str]:
    """Returns what the page asks for, by the name of the figure."""
    middle = key_of(keys // 2, keys).decode()
    name = middle.rpartition("/")[2]
    return {
        "first names": "keys",
        "a folder of a million keys": "keys?path=/bench",
        "a folder from its middle on": f"keys?path=/bench&from={name}",
        "a folder of folders": "keys?path=/folders",
        "a search": f"keys/search?prefix={middle[:-3]}",
        "a value": f"keys/value?key={middle}",
        "a history": f"keys/history?key={middle}",
        "a search for an earlier key": f"keys/history?key={middle}&revision={keys // 2}&search=1",
        "leases": "leases",
        "locks": "locks",
    }


async def store_more(endpoints: Sequence[str]) -> None:
    async with AsyncClient(endpoints, timeout_seconds=ANSWER_SECONDS) as client:
        for folder in range(FOLDERS):
            paths = (f"/folders/{folder:04}/{number}" for number in range(KEYS_IN_FOLDER))
            await asyncio.gather(*(client.put(path, "x") for path in paths))
        leases = await asyncio.gather(*(client.grant_lease(3600) for _ in range(LOCKS)))
        names = (f"/locks/{number}/{lease.id:x}" for number, lease in enumerate(leases))
        await asyncio.gather(*(client.put(name, "", lease=lease) for name, lease in zip(names, leases)))


@contextmanager
def page_of(endpoints: Sequence[str]) -> Iterator[HTTPConnection]:
    """Runs `assent http`, and yields a connection to it."""
    [port] = free_ports(1)
    environment = {key: value for key, value in os.environ.items() if not key.startswith("ASSENT_")}
    command = [sys.executable, "-m", "kvstore.cli", "--endpoints", ",".join(endpoints), "http"]
    process = subprocess.Popen([*command, "--listen", f"127.0.0.1:{port}"], cwd=ROOT, env=environment)
    connection = HTTPConnection("127.0.0.1", port, timeout=ANSWER_SECONDS)
    try:
        deadline = time.monotonic() + START_SECONDS
        while True:
            try:
                connection.connect()
                break
            except OSError:
                if process.poll() is not None or time.monotonic() > deadline:
                    raise
                time.sleep(0.05)
        yield connection
    finally:
        connection.close()
        process.terminate()
        process.wait()


def milliseconds_of(connection: HTTPConnection, path: str) -> float:
    """Returns how long an answer takes. Raises ValueError if it is a refusal."""
    begun = time.perf_counter()
    connection.request("GET", f"/api/{path}")
    answer = connection.getresponse()
    body = answer.read()
    took = 1000 * (time.perf_counter() - begun)
    if answer.status != 200 or "is_stale" in json.loads(body):
        raise ValueError(f"{path}: {answer.status} {body[:200]!r}")
    return took


def measure(directory: Path, keys: int, rounds: int) -> list[Row]:
    with ProcessCluster(directory, 1) as cluster:
        fill(cluster.endpoints, keys, VALUE_BYTES)
        asyncio.run(store_more(cluster.endpoints))
        took: dict[str, list[float]] = {name: [] for name in questions(keys)}
        with page_of(cluster.endpoints) as connection:
            for _ in range(rounds):
                for name, path in questions(keys).items():
                    took[name].append(milliseconds_of(connection, path))
    for name, all_ms in took.items():
        print(f"{name:30} median {median(all_ms):6.1f} ms, slowest {max(all_ms):6.1f} ms")
    return [row(f"page, {name}", max(all_ms), "ms", limit=MAX_MS) for name, all_ms in took.items()]


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.page_latency")
    parser.add_argument("--keys", type=int, default=KEYS)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--directory", type=Path, help="where the node's data go while it runs")
    parser.add_argument("--output", type=Path, default=LATEST, help="rows as JSON")
    chosen = parser.parse_args(arguments)
    end_orderly()
    keep_bytecode()
    with data_directory(chosen.directory) as directory:
        print(machine(directory))
        rows = measure(directory / "nodes", chosen.keys, chosen.rounds)
    write_rows(rows, chosen.output)
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
