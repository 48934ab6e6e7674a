"""Listing the root prints a note about keys without a first slash, but only on a terminal."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.cli.data import pathless
from kvstore.client import Client
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.unit.kvstore.client.fake_server import FakeCluster

SURVEYS = ["ls", "tree", "du", "log"]


def run(cluster, typed, *, is_terminal=True, keys=None):
    variables = {"ASSENT_ENDPOINTS": ",".join(cluster.endpoints), "ASSENT_KEYS": keys and str(keys)}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pathless, "sys", SimpleNamespace(stderr=SimpleNamespace(isatty=lambda: is_terminal)))
        done = CliRunner().invoke(cli, ["--timeout=60", *typed.split()], env=variables)
    assert done.exit_code == 0, done.output
    return done


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        cluster.tell_time(1_700_000_000)
        yield cluster


def put(cluster, *keys):
    with Client(cluster.endpoints, keys="") as client:
        for key in keys:
            client.put(key, "")


@pytest.mark.parametrize("command", SURVEYS)
def test_a_survey_of_the_root_counts_the_keys_that_it_leaves_out(cluster, command):
    put(cluster, "/app/a", "foo", ".hidden", "etcd/alarm/1/NOSPACE", "assent/first-users/web")
    seen, piped = run(cluster, command), run(cluster, command, is_terminal=False)
    assert "leaves out 2 keys without a first slash" in seen.stderr and "--prefix ''" in seen.stderr
    assert seen.stdout == piped.stdout and piped.stderr == ""
    assert run(cluster, f"{command} -w json").stderr == run(cluster, f"{command} /app").stderr == ""


@pytest.mark.parametrize("command", SURVEYS)
def test_keys_that_assent_writes_for_itself_get_no_note(cluster, command):
    put(cluster, "/app/a", "etcd/alarm/1/NOSPACE", "assent/first-users/web", "assent/first-users-lock/1")
    assert run(cluster, command).stderr == ""


def test_an_empty_log_points_to_a_deleted_key(cluster):
    put(cluster, "foo")
    run(cluster, "del foo")
    assert "assent log --prefix ''" in run(cluster, "log").stderr
    assert "slash" not in run(cluster, "log --prefix /").stderr


def test_only_a_user_that_may_read_all_keys_asks_for_their_number(tmp_path):
    with (
        KeyedCluster(tmp_path / "cluster", 1) as cluster,
        Client(cluster.endpoints, keys=(root := cluster.keys.root_client()), timeout_seconds=60) as client,
    ):
        client.put("foo", "")
        for name, rights in ("web", {"read": "/"}), ("all", {"read_prefix": ""}), ("ops", {"admin": True}):
            keys = ClientKeys(name, new_pair(), root.cluster_keys)
            client.users.add(name, **rights)
            client.users.add_key(name, "main", keys.pair.public)
            write_client_keys(tmp_path / name, keys)
            assert ("1 key without" in run(cluster, "ls", keys=tmp_path / name).stderr) == (name != "web")
        assert "event=refused" not in cluster.log("n1").read_text()
