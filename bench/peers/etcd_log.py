"""Lengthens the log of etcd without changing its keys. Needs h2load, of the package nghttp2-client."""

import shutil
import struct
import subprocess
import tempfile
from pathlib import Path

from bench.peers.etcd_cluster import EtcdFailed, call

_NO_KEY = b"/none/k0001"  # nobody writes it
_DELETE = bytes([1 << 3 | 2, len(_NO_KEY)]) + _NO_KEY  # DeleteRangeRequest{key = 1}


def lengthen_log(total: int, url: str, timeout_seconds: float = 120.0) -> None:
    """Adds `total` entries to etcd's log that change nothing, so that it takes a snapshot."""
    binary = shutil.which("h2load")
    if binary is None:
        raise EtcdFailed("h2load was not found: it comes with the package nghttp2-client")
    before = int(call(url, "maintenance/status", {})["raftIndex"])
    with tempfile.TemporaryDirectory(prefix="assent-bench-h2load-") as work:
        body = Path(work) / "body"
        body.write_bytes(struct.pack(">BI", 0, len(_DELETE)) + _DELETE)  # a message of gRPC, not compressed
        shape = ["-n", str(total), "-c", "16", "-m", "16", "-t", "1"]
        headers = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
        command = [binary, *shape, *headers, "-d", str(body), f"{url}/etcdserverpb.KV/DeleteRange"]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=timeout_seconds)
    done = int(call(url, "maintenance/status", {})["raftIndex"]) - before
    if ran.returncode != 0 or done < total:
        raise EtcdFailed(f"{done} entries were written, not {total}: {ran.stderr[-500:]}")
