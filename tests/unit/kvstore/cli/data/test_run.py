"""Commands that get keys: as their environment, or once for each event."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvstore.cli import exit_codes
from kvstore.cli.data.run import Follower, Settings
from kvstore.cli.exit_codes import BadKey
from kvstore.client import Client, Compacted, NoLeader
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.harness.waiting import wait_for
from tests.unit.kvstore.cli.fake_clients import FakeCluster, WatchBatch, event
from tests.unit.kvstore.cli.invocation import run
from tests.unit.kvstore.cli.started_commands import is_running, line_of, started

WAIT_SECONDS = 30


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with ProcessCluster(tmp_path_factory.mktemp("run"), size=1) as cluster:
        yield cluster


def settings(values: dict[bytes, bytes], *allowed: str) -> Settings:
    cluster = FakeCluster()
    for key, value in values.items():
        cluster.put(b"/app/" + key, value)
    return Settings(cluster.client((), 1), b"/app/", allowed)


def test_keys_become_variables() -> None:
    _, variables = settings({b"db/host": b"a", b"log-level": b"", b"PORT": b"\xff"}).read()
    assert variables == {b"DB_HOST": b"a", b"LOG_LEVEL": b"", b"PORT": b"\xff"}


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ({b"a-b": b"", b"a/b": b""}, "/app/a-b and /app/a/b would both be A_B"),
        ({b"a": b"x\0y"}, "the value of /app/a has zero bytes"),
        ({b"a": b"x" * 140_000}, "or is too long for an environment"),
    ],
)
def test_what_no_environment_can_have_is_refused(values: dict[bytes, bytes], said: str) -> None:
    with pytest.raises(BadKey, match=said):
        settings(values).read()


@pytest.mark.parametrize(
    "key", ["path", "ld/preload", "LD_LIBRARY_PATH", "dyld.insert-libraries", "pythonpath", "node/options"]
)
def test_a_key_chooses_no_code_and_is_named_once(key: str, capsys: pytest.CaptureFixture[str]) -> None:
    harmless = {b"db/path": b"a", b"ldap/host": b"b", b"ENV": b"c", b"node/env": b"d"}
    found = settings({key.encode(): b"/uploads", **harmless})
    for _ in range(2):
        assert found.read()[1] == {b"DB_PATH": b"a", b"LDAP_HOST": b"b", b"ENV": b"c", b"NODE_ENV": b"d"}
    [warning] = capsys.readouterr().err.splitlines()
    assert f"/app/{key} is left out" in warning and "--allow " in warning


def test_a_blank_value_sets_no_variable_and_is_named_once(capsys: pytest.CaptureFixture[str]) -> None:
    values = {b"db/password": b"null", b"MAIL_ENCRYPTION": b"null"}
    found = settings(values)
    for _ in range(2):
        assert found.read()[1] == {b"MAIL_ENCRYPTION": b"null"}
    [warning] = capsys.readouterr().err.splitlines()
    assert "--allow DB_PASSWORD" in warning
    assert settings(values, "DB_PASSWORD").read()[1][b"DB_PASSWORD"] == b"null"


def test_a_command_keeps_its_path_unless_a_key_may_set_it(nodes: ProcessCluster) -> None:
    with Client(nodes.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/own/path", "/uploads")
        client.put("/own/ld/preload", "/uploads/a.so")
    for words, path in (((), os.environ["PATH"]), (("--allow", "PATH"), "/uploads")):
        done = subprocess.run(
            [sys.executable, "-m", "kvstore.cli", "run", "/own", *words, "--", "/usr/bin/env"],
            env={"PATH": os.environ["PATH"], "ASSENT_ENDPOINTS": nodes.endpoints[0]},
            cwd=ROOT,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
            check=True,
        )
        assert f"PATH={path}" in done.stdout.splitlines() and "LD_PRELOAD" not in done.stdout
        assert "--allow LD_PRELOAD" in done.stderr


@pytest.mark.parametrize("trouble", ["outage", "compaction"])
def test_the_variables_follow_through_an_outage_and_a_compaction(nodes, trouble, monkeypatch, capsys) -> None:
    root = f"/{trouble}/".encode()
    with Client(nodes.endpoints, timeout_seconds=30) as client:
        keys = Settings(client, root, ())
        with closing(Follower(client, root, keys, "serve")) as follower, monkeypatch.context() as patch:
            if trouble == "outage":
                patch.setattr(keys, "read", failing := Mock(side_effect=NoLeader("no leader")))
            else:
                patch.setattr(follower._changes, "next", failing := Mock(side_effect=Compacted("gone", 1)))
            client.put(root + b"name", "new")
            wait_for(lambda: follower.look() or failing.called)
            patch.undo()
            wait_for(lambda: follower.look() or follower.variables == {b"NAME": b"new", b"name": b"new"})
    assert ("serve goes on" in capsys.readouterr().err) == (trouble == "outage")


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


def test_a_command_starts_again_with_changed_keys_and_ends_with_the_caller(nodes: ProcessCluster) -> None:
    with Client(nodes.endpoints, timeout_seconds=30) as client:
        client.put("/app/name", "one")
        script = 'trap "echo ended $NAME; exit 9" TERM; echo begun $NAME; while :; do sleep 0.05; done'
        process = subprocess.Popen(
            [sys.executable, "-m", "kvstore.cli", "run", "/app", "--", "sh", "-c", script],
            env={**os.environ, "PYTHONPATH": str(ROOT), "ASSENT_ENDPOINTS": ",".join(nodes.endpoints)},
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


def test_a_descendant_in_another_group_ends_before_the_next_start(nodes: ProcessCluster) -> None:
    script = "import subprocess as s; c = s.Popen(['sleep', '60'], process_group=0); print(c.pid); c.wait()"
    with (
        Client(nodes.endpoints, timeout_seconds=WAIT_SECONDS) as client,
        started(nodes.endpoints, "run", "/groups", "--", sys.executable, "-uc", script) as process,
    ):
        first = int(line_of(process))
        client.put("/groups/name", "new")
        second = int(line_of(process))
        wait_for(lambda: not is_running(first))
        assert is_running(second)
        process.terminate()
        assert process.wait(WAIT_SECONDS) == 128 + signal.SIGTERM
        wait_for(lambda: not is_running(second))


@pytest.mark.linux
def test_a_command_ends_when_the_caller_is_killed(nodes: ProcessCluster) -> None:
    with started(nodes.endpoints, "run", "/killed", "--", "sh", "-c", "echo $$; exec sleep 600") as process:
        command = int(line_of(process))
        process.kill()
        wait_for(lambda: not is_running(command))


def test_a_key_at_the_top_also_keeps_its_own_spelling() -> None:
    values = {
        b"TF_VAR_region": b"a",
        b"http_proxy": b"b",
        b"HTTP_PROXY": b"c",
        b"db/host": b"d",
        b"path": b"e",
    }
    del (wanted := values | {b"TF_VAR_REGION": b"a", b"DB_HOST": b"d"})[b"db/host"], wanted[b"path"]
    assert settings(values).read()[1] == wanted
    with pytest.raises(BadKey, match="would both be DB_HOST"):
        settings({b"db/host": b"", b"DB_HOST": b""}).read()


@pytest.mark.linux
@pytest.mark.parametrize("wrapper", ["run /fds", "watch /fds/a --rev 1 --count 1"])
def test_a_command_gets_the_inherited_descriptors_and_no_others(nodes: ProcessCluster, wrapper: str) -> None:
    with Client(nodes.endpoints, timeout_seconds=WAIT_SECONDS) as client, open(os.devnull) as file:
        client.put("/fds/a", "")
        done = subprocess.run(
            [sys.executable, "-m", "kvstore.cli", *wrapper.split(), "--", "sh", "-c", "ls /proc/$$/fd; true"],
            env={"PATH": os.environ["PATH"], "ASSENT_ENDPOINTS": nodes.endpoints[0]},
            cwd=ROOT,
            capture_output=True,
            timeout=WAIT_SECONDS,
            pass_fds=[file.fileno()],
        )
        assert {*map(int, done.stdout.split())} == {0, 1, 2, file.fileno()}, done.stderr
