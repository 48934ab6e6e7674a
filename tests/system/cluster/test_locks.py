"""Real processes: who stands still too long loses its lock, and only a token keeps out what it does then."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kvstore.client import Client, Operation
from tests.harness.process_cluster import ROOT, ProcessCluster

TTL_SECONDS = 2
WAIT_SECONDS = 30.0


@contextmanager
def lock_holder(endpoints: list[str]) -> Iterator[subprocess.Popen[str]]:
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.system.cluster.lock_holder", ",".join(endpoints), "/lock",
         str(TTL_SECONDS)],
        cwd=ROOT, env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
    )  # fmt: skip
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def test_a_holder_that_stood_still_is_kept_out_by_its_token_and_by_nothing_else(tmp_path: Path) -> None:
    with (
        ProcessCluster(tmp_path) as cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
        lock_holder(cluster.endpoints) as late,
    ):
        assert late.stdin is not None and late.stdout is not None
        late_token = int(late.stdout.readline())
        late.send_signal(signal.SIGSTOP)
        with client.lock("/lock", wait_seconds=WAIT_SECONDS) as lock:
            assert lock.token > late_token
            puts = Operation.put("/guarded", "new"), Operation.put("/unguarded", "new")
            assert client.txn().when(lock.is_held()).then(*puts).commit()
            late.stdin.write("\n")
            late.stdin.flush()
            late.send_signal(signal.SIGCONT)
            told, _ = late.communicate(timeout=WAIT_SECONDS)
            assert json.loads(told) == [False, True]
            values = {item.key: item.value for item in client.prefix("/").items if item.key != lock.key}
            # What is written without the token is broken: this is why there is one.
            assert values == {b"/guarded": b"new", b"/unguarded": b"late"}
            assert not lock.lost.is_set()
