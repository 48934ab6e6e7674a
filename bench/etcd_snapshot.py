"""Restores a snapshot of a real etcd, and Assent's own backup of the same keys: time and peak memory of each.

Run as `python -m bench.etcd_snapshot ETCD ETCDCTL`. It needs room below TMPDIR for five times the snapshot.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from base64 import b64encode
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

from kvstore.testing.ports import free_ports

BATCH_BYTES = 1 << 20
MAX_PUTS = 1000  # of a transaction
START_SECONDS = 60


def call(url: str, path: str, request: object) -> dict[str, str]:
    opener = build_opener(ProxyHandler({}))
    with opener.open(f"{url}/v3/{path}", json.dumps(request).encode(), timeout=60) as answer:
        found: dict[str, str] = json.load(answer)
    return found


def fill(url: str, size_bytes: int, value_bytes: int) -> None:
    """Writes keys in no order, until etcd's file has this size."""
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        with suppress(OSError):
            call(url, "kv/range", {"key": "AA=="})
            break
        time.sleep(0.1)
    value = b64encode(os.urandom(value_bytes)).decode()
    while int(call(url, "maintenance/status", {})["dbSize"]) < size_bytes:
        count = max(1, min(MAX_PUTS, BATCH_BYTES // value_bytes))
        keys = (b"/registry/pods/" + os.urandom(12).hex().encode() for _ in range(count))
        puts = [{"request_put": {"key": b64encode(key).decode(), "value": value}} for key in keys]
        call(url, "kv/txn", {"success": puts})


def save_snapshot(options: argparse.Namespace, file: Path) -> None:
    url, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    data = file.with_name("etcd")
    command = [options.etcd, f"--data-dir={data}", f"--initial-cluster=default={peer}"]
    command += [f"--max-txn-ops={MAX_PUTS}", f"--quota-backend-bytes={4 * options.mib << 20}"]
    command += [f"--{name}-urls={url}" for name in ("listen-client", "advertise-client")]
    command += [f"--{name}-urls={peer}" for name in ("listen-peer", "initial-advertise-peer")]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as etcd:
        try:
            fill(url, options.mib << 20, options.value_bytes)
            save = [options.etcdctl, f"--endpoints={url}", "snapshot", "save", str(file)]
            subprocess.run(save, check=True, capture_output=True)
        finally:
            etcd.terminate()
    shutil.rmtree(data)


def restore(file: Path, directory: Path) -> tuple[float, int]:
    """Prints and returns the seconds and the peak memory of the command."""
    command = [sys.executable, "-m", "assentd", "-w", "json", "snapshot", "restore", str(file)]
    command += ["--name=n1", f"--data-dir={directory}", "--cluster=n1=tcp://127.0.0.1:7101"]
    shutil.rmtree(directory, ignore_errors=True)
    os.sync()  # what was written before must not hold up the syncs of this command
    began = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        keys = json.load(process.stdout)["keys"]
        peak_bytes = os.wait4(process.pid, 0)[2].ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    seconds = time.monotonic() - began
    print(
        f"{file.name}: {file.stat().st_size >> 20} MiB, {keys} keys, {seconds:.1f} s, {peak_bytes >> 20} MiB"
    )
    return seconds, peak_bytes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("etcd")
    parser.add_argument("etcdctl")
    parser.add_argument("--mib", type=int, default=1024, help="the size of etcd's snapshot")
    parser.add_argument("--value-bytes", type=int, default=1024)
    parser.add_argument("--rounds", type=int, default=2)
    options = parser.parse_args()
    with TemporaryDirectory(prefix="assent-bench-") as name:
        of_etcd, own, node = Path(name, "etcd-snapshot"), Path(name, "own-backup"), Path(name, "node")
        save_snapshot(options, of_etcd)
        restore(of_etcd, node)
        next(node.glob("*/snap*")).rename(own)  # a node's snapshot is a backup
        runs = [restore(file, node) for _ in range(options.rounds) for file in (own, of_etcd)]
    (own_seconds, own_bytes), (seconds, peak_bytes) = min(runs[::2]), min(runs[1::2])
    print(f"best runs: {seconds / own_seconds:.2f} of the time, {peak_bytes / own_bytes:.2f} of the memory")


if __name__ == "__main__":
    main()
