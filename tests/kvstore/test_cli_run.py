"""Commands that get keys: as their environment, or once for each event."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.process_cluster import ROOT, ProcessCluster
from kvstore.cli import exit_codes
from kvstore.cli.exit_codes import BadKey
from kvstore.cli.run_with_environment import variables_of
from kvstore.client import Client, KeyValue
from tests.kvstore.fake_clients import FakeCluster, WatchBatch, event
from tests.kvstore.test_cli import run

WAIT_SECONDS = 30


def item(key: bytes, value: bytes) -> KeyValue:
    return KeyValue(key, value, 1, 1, 1, 0)


def test_keys_become_variables() -> None:
    items = [item(b"/app/db/host", b"a"), item(b"/app/log-level", b""), item(b"/app/PORT", b"\xff")]
    assert variables_of(items, b"/app/") == {b"DB_HOST": b"a", b"LOG_LEVEL": b"", b"PORT": b"\xff"}


@pytest.mark.parametrize(
    ("items", "said"),
    [
        ([item(b"/app/a-b", b""), item(b"/app/a/b", b"")], "/app/a-b and /app/a/b would both be A_B"),
        ([item(b"/app/a", b"x\0y")], "the value of /app/a has zero bytes"),
        ([item(b"/app/a", b"x" * 140_000)], "or is too long for an environment"),
    ],
)
def test_what_no_environment_can_have_is_refused(items: list[KeyValue], said: str) -> None:
    with pytest.raises(BadKey, match=said):
        variables_of(items, b"/app/")


def test_a_command_runs_once_for_each_event(tmp_path: Path) -> None:
    cluster = FakeCluster()
    cluster.batches = [WatchBatch(4, [event(0, b"/a", b"x\0y", 3), event(1, b"/b", b"", 4)])]
    script = (
        f'(env | grep ^ASSENT_ | grep -v ENDPOINTS | sort; cat | tr "\\0" .; echo) >> {tmp_path}/said; exit 3'
    )
    shown = run(cluster, "watch", "--prefix", "/", "--count", "2", "--", "sh", "-c", script)
    assert (tmp_path / "said").read_text().split() == [
        *("ASSENT_EVENT=put", "ASSENT_KEY=/a", "ASSENT_REVISION=3", "x.y"),
        *("ASSENT_EVENT=delete", "ASSENT_KEY=/b", "ASSENT_REVISION=4", "ASSENT_VALUE="),
    ]
    assert shown.stderr == "assent: sh has ended with code 3\n" * 2
    run(cluster, "watch", "/a", "--", "no-such-program", expect=exit_codes.COMMAND_UNUSABLE)


def test_a_command_starts_again_with_changed_keys_and_ends_with_the_caller(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, size=1) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        client.put("/app/name", "one")
        script = 'trap "echo ended $NAME; exit 9" TERM; echo begun $NAME; while :; do sleep 0.05; done'
        process = subprocess.Popen(
            [sys.executable, "-m", "kvstore.cli", "run", "/app", "--", "sh", "-c", script],
            env={**os.environ, "PYTHONPATH": str(ROOT), "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)},
            stdout=subprocess.PIPE,
            text=True,
        )
        assert process.stdout is not None
        try:
            assert process.stdout.readline() == "begun one\n"
            client.put("/app/name", "two")
            assert process.stdout.readline() == "ended one\n"
            assert process.stdout.readline() == "begun two\n"
        finally:
            process.send_signal(signal.SIGTERM)
            rest, _ = process.communicate(timeout=WAIT_SECONDS)
        assert rest == "ended two\n"
        assert process.returncode == 128 + signal.SIGTERM
