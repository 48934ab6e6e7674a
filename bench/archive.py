"""An archive under load, and its restore: `python -m bench.archive --changes 100000 1000000`.

Three encrypted nodes take puts on 10 000 keys, first as fast as they can. Then they take half as many in each
second, while the archiver writes to a directory. At each number of changes, the archive is restored by the
command, and a node is started that has the same changes in its log alone. The exit code is 1 if the archiver
falls behind, or the last restore takes more than twice as long as that node.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from statistics import median

import psutil

from bench.fill_with_keys import key_of, puts, seconds_until_it_serves
from bench.harness import Row, data_directory, end_orderly, exit_code, keep_bytecode, row, say, write_rows
from bench.machine_description import machine
from kvstore.client import Client
from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT, ClusterFailed, ProcessCluster

KEYS = 10_000
VALUE_BYTES = 256
FULL_RATE_PUTS = 100_000
REPEATS = 3
NO_SNAPSHOTS = ("--snapshot-interval-entries", "1000000000", "--max-log-mib", "4096")
ASSENT = (sys.executable, "-m", "kvstore.cli")


def load(cluster: ProcessCluster, total: int) -> float:
    """Returns the puts per second."""
    keys = cluster.client_keys()
    return puts(
        cluster.endpoints, total=total, keys=KEYS, value_bytes=VALUE_BYTES, client_keys=keys
    ).ops_per_second


def paced(cluster: ProcessCluster, client: Client, total: int, rate: float) -> tuple[float, float]:
    """Puts a second's share in each second. Returns the rate that it reached, and the longest lag."""
    began, done, lag_ms = time.monotonic(), 0, 0
    while done < total:
        load(cluster, some := min(int(rate), total - done))
        done += some
        lag_ms = max(lag_ms, min(each.archive_lag_ms for each in client.status_all().values() if each))
        time.sleep(max(0.0, began + done / rate - time.monotonic()))
    return total / (time.monotonic() - began), lag_ms / 1000


def restore(archive: Path, target: Path, revision: int) -> tuple[float, float]:
    """Returns the seconds and the peak memory in MiB of the command."""
    where = "--name", "m1", "--cluster", "m1=tcp://127.0.0.1:1", "--data-dir", str(target)
    began = time.monotonic()
    with subprocess.Popen(
        [*ASSENT, "snapshot", "restore", str(archive), *where, "-w", "json"], cwd=ROOT, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        said, (_, _, usage) = process.stdout.read(), os.wait4(process.pid, 0)
    if not said or json.loads(said)["revision"] != revision:
        raise ClusterFailed(f"revision {revision} was not restored: {said!r}")
    return time.monotonic() - began, usage.ru_maxrss / 1024


def node_seconds(directory: Path, changes: int) -> float:
    """Returns how long a node needs from its start until it has applied its log."""
    with ProcessCluster(directory, size=1, arguments=NO_SNAPSHOTS) as cluster:
        load(cluster, changes)
        return median(seconds_until_it_serves(cluster, "n1", key_of(0, KEYS)) for _ in range(REPEATS))


def measure(directory: Path, sizes: list[int]) -> list[Row]:
    (archive := directory / "archive").mkdir()
    rows: list[Row] = []
    restores: list[tuple[int, float, float]] = []
    with (
        KeyedCluster(directory / "cluster") as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=60) as client,
    ):
        full_rate = load(cluster, FULL_RATE_PUTS)
        write_client_keys(key_file := directory / "root.key", cluster.client_keys())
        where = "--endpoints", ",".join(cluster.endpoints), "--keys", str(key_file)
        command = [*ASSENT, *where, "snapshot", "schedule", str(archive), "--continuous"]
        with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.DEVNULL) as archiver:
            try:
                cluster.wait_for("a base", lambda: list(archive.glob("base-*Z")), 120)
                for before, size in zip([0, *sizes], sizes):
                    rate, lag_seconds = paced(cluster, client, size - before, full_rate / 2)
                    memory_mib = psutil.Process(archiver.pid).memory_info().rss / 2**20
                    revision = client.put("/end", "").revision
                    cluster.wait_for("the end", partial(has_revision, archive, revision), 120)
                    runs = [restore(archive, directory / f"{size}-{run}", revision) for run in range(REPEATS)]
                    restores.append((size, median(run[0] for run in runs), max(run[1] for run in runs)))
                    rows.append(row(f"archiver memory, {size} changes", memory_mib, "MiB"))
                cpu_seconds = sum(psutil.Process(archiver.pid).cpu_times()[:2])
            finally:
                archiver.terminate()
    say(f"the full rate is {full_rate:,.0f} puts/s, and the archiver followed {rate:,.0f}/s")
    say(f"it took {cpu_seconds:.1f} s of processor time")
    rows.append(row("archiver lag at half the rate", lag_seconds, "s", limit=2))
    for size, seconds, memory_mib in restores:
        own = node_seconds(directory / f"node-{size}", size)
        target = 2 if size == sizes[-1] else None
        rows.append(
            row(
                f"archive restore, {size} changes", seconds, "s", peer="a node", peer_value=own, target=target
            )
        )
        rows.append(row(f"archive restore memory, {size} changes", memory_mib, "MiB"))
    return rows


def has_revision(archive: Path, revision: int) -> bool:
    return any(archive.glob(f"changes-*-r{revision}-*Z"))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--changes", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--directory", type=Path, help="where the data lies")
    arguments = parser.parse_args()
    end_orderly()
    keep_bytecode()
    say(str(machine(arguments.directory or Path(tempfile.gettempdir()))))
    with data_directory(arguments.directory) as directory:
        rows = measure(directory, sorted(arguments.changes))
    for each in rows:
        beside = f", {each.ratio} times {each.peer}'s {each.peer_value}" if each.peer else ""
        print(f"{each.name}: {each.value} {each.unit}{beside}  {each.goal}")
    write_rows(rows)
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main())
