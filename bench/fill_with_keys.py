"""Fills clusters with keys, and measures the disk and the restart of their nodes."""

import os
import time
from collections.abc import Sequence
from pathlib import Path

from bench.harness import say
from kvstore.client import Client
from kvstore.errors import AssentError
from kvstore.loadgen.generator import LoadResult, LoadSettings, run_load
from kvstore.system.key_files import ClientKeys
from raft.disk.data_directory import LOG_NAME
from raft.disk.snapshot_files import DRAFT_NAME
from raft.replication.early_snapshots import LOW_LOAD_SECONDS
from tests.harness.process_cluster import ClusterFailed, ProcessCluster

FILL_CONNECTIONS = 4
FILL_IN_FLIGHT = 256
_CHUNK_KEYS = 100_000
_CHUNK_SECONDS = 120.0
# A node begins a snapshot about a second after it has detected low load.
QUIET_SECONDS = LOW_LOAD_SECONDS + 2.0
SERVE_SECONDS = 120.0
_TRY_SECONDS = 0.25
_SETTLE_SECONDS = 300.0
_LOOK_SECONDS = 0.1
_BLOCK_BYTES = 512  # the unit of st_blocks, on every file system


def key_of(number: int, keys: int) -> bytes:
    """Returns the key with this number, in a load with this many `keys`."""
    return b"/bench/k%0*d" % (max(4, len(str(keys - 1))), number)


def fill(endpoints: Sequence[str], keys: int, value_bytes: int) -> None:
    """Write every key once, in order. Raises ClusterFailed unless all puts are acknowledged."""
    result = puts(endpoints, total=keys, keys=keys, value_bytes=value_bytes, in_order=True)
    say(f"{keys:,} keys of {value_bytes} bytes written, {result.ops_per_second:,.0f}/s")


def puts(
    endpoints: Sequence[str],
    *,
    total: int,
    keys: int,
    value_bytes: int,
    in_order: bool = False,
    seed: int = 1,
    connections: int = FILL_CONNECTIONS,
    in_flight: int = FILL_IN_FLIGHT,
    client_keys: ClientKeys | None = None,
) -> LoadResult:
    """Makes `total` puts, as fast as possible. Raises ClusterFailed if any was not acknowledged."""
    settings = LoadSettings(
        kind="put",
        endpoints=list(endpoints),
        connections=connections,
        in_flight=in_flight,
        value_bytes=value_bytes,
        total=total,
        keys=keys,
        in_order=in_order,
        seed=seed,
        timeout_seconds=_CHUNK_SECONDS * (1 + total // _CHUNK_KEYS),
        client_keys=client_keys,
    )
    result = run_load(settings)
    if result.errors:
        raise ClusterFailed(f"{result.errors} of {total} puts failed: {result.failures}")
    return result


def wait_until_quiet(cluster: ProcessCluster, quiet_seconds: float | None = None) -> None:
    """Waits until no node has written a snapshot for `quiet_seconds`: earlier puts cost no more."""
    quiet_seconds = QUIET_SECONDS if quiet_seconds is None else quiet_seconds
    drafts = [cluster.data_directory(name) / LOG_NAME / DRAFT_NAME for name in cluster.names]
    quiet_since = begun = time.monotonic()
    while (now := time.monotonic()) - quiet_since < quiet_seconds:
        if now - begun > _SETTLE_SECONDS:
            raise ClusterFailed(f"snapshots are still being taken after {_SETTLE_SECONDS} s")
        if any(map(os.path.exists, drafts)):
            quiet_since = now
        time.sleep(_LOOK_SECONDS)


def disk_bytes(directory: Path) -> int:
    """Returns the disk space of all files below a directory, with preallocated parts and without holes."""
    total = 0
    for path, _, names in os.walk(directory):
        for name in names:
            try:
                total += os.stat(os.path.join(path, name)).st_blocks * _BLOCK_BYTES
            except FileNotFoundError:
                continue  # a node has deleted it since the listing
    return total


def seconds_until_it_serves(cluster: ProcessCluster, name: str, key: bytes) -> float:
    """Kill the node, start it, and ask it for the key until it answers."""
    cluster.kill(name)
    begun = time.perf_counter()
    cluster.start(name)
    with Client([cluster.client_endpoints[name]], timeout_seconds=_TRY_SECONDS) as client:
        while time.perf_counter() - begun < SERVE_SECONDS:
            try:
                if client.get(key) is None:
                    raise ClusterFailed(f"{key!r} is lost")
                return time.perf_counter() - begun
            except AssentError:
                if not cluster.is_running(name):
                    raise ClusterFailed(f"{name} ended by itself: {cluster.log_tail(name)}") from None
    raise ClusterFailed(f"{name} does not serve after {SERVE_SECONDS} s")
