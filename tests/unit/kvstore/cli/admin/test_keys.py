"""`assent keys`, and key files as all other commands use them."""

import json
import os
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from kvstore.cli import cli, exit_codes
from kvstore.system.key_files import (
    ClientKeys,
    ClusterKeys,
    key_text,
    new_pair,
    read_client_keys,
    read_cluster_keys,
    write_client_keys,
)
from tests.unit.kvstore.cli import fake_clients
from tests.unit.kvstore.client.doorkeeper import Doorkeeper
from tests.unit.kvstore.client.fake_server import FakeCluster

ENDPOINT = "tcp://127.0.0.1:7001"


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the commands run."""
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture
def doorkeeper() -> Iterator[Doorkeeper]:
    with Doorkeeper() as doorkeeper:
        yield doorkeeper


def run(*words: str, expect: int = 0, obj: object = None, **environment: str) -> Result:
    variables = {"ASSENT_ENDPOINTS": None, "ASSENT_KEYS": None} | environment
    result = CliRunner().invoke(cli, list(words), obj=obj, env=variables, prog_name="assent")
    if isinstance(result.exception, Exception):  # as kvstore.cli.run() shows it
        raise result.exception
    assert result.exit_code == expect, f"{words}: {result.output}"
    return result


# ---- making and replacing keys ----


def test_new_keys_are_two_files_and_none_is_replaced(directory: Path) -> None:
    said = run("keys", "new", "--endpoints", ENDPOINT).stdout
    assert "assent node --keys cluster.key" in said and f"export ASSENT_KEYS={directory}/root.key" in said
    made = read_cluster_keys("cluster.key")
    assert read_client_keys("root.key") == made.root_client()
    assert made.endpoints == (ENDPOINT,)
    os.remove("cluster.key")
    assert "root.key exists already" in run("keys", "new", expect=exit_codes.USAGE).stderr
    assert os.listdir(directory) == ["root.key"]


def test_roots_key_is_written_again() -> None:
    run("keys", "new")
    before = Path("root.key").read_bytes()
    assert "exists already" in run("keys", "root", "cluster.key", expect=exit_codes.USAGE).stderr
    assert "none.key does not exist" in run("keys", "root", "none.key", expect=exit_codes.USAGE).stderr
    os.remove("root.key")
    run("keys", "root", "cluster.key")
    assert Path("root.key").read_bytes() == before


def test_a_rotation_has_three_steps_and_says_what_to_do_after_each() -> None:
    run("keys", "new")
    old = read_cluster_keys("cluster.key")
    steps: list[ClusterKeys] = []
    for step in (1, 2, 3):
        said = run("keys", "rotate", "cluster.key").stdout
        steps.append(read_cluster_keys("cluster.key"))
        assert f"Step {step} of 3" in said and "Copy cluster.key to all nodes" in said
        listed = ", ".join(f'"{key_text(key)}"' for key in steps[-1].known)
        assert (f"cluster_keys = [{listed}]" in said) == (step != 2)
        assert "assent keys root cluster.key --force" in said
        assert ("Run this again" in said) == (step < 3)
        assert key_text(steps[-1].pair.secret) not in said
    assert steps[-1].known == (steps[0].known[1],) != old.known


def test_a_rotation_renews_the_files_of_clients_that_it_is_given() -> None:
    run("keys", "new", "--endpoints", ENDPOINT)
    web = ClientKeys("web", new_pair(), read_cluster_keys("cluster.key").known, ("tcp://127.0.0.1:7002",))
    write_client_keys("web.key", web)
    write_client_keys("other.key", ClusterKeys(new_pair()).root_client())
    refused = run("keys", "rotate", "cluster.key", "web.key", "other.key", expect=exit_codes.USAGE)
    assert "other.key is for another cluster" in refused.stderr
    assert read_client_keys("web.key") == web and read_cluster_keys("cluster.key").next_pair is None
    for step in (1, 2, 3):
        said = run("keys", "rotate", "cluster.key", "root.key", "web.key").stdout
        cluster = read_cluster_keys("cluster.key")
        assert read_client_keys("root.key") == cluster.root_client()
        assert read_client_keys("web.key") == replace(web, cluster_keys=cluster.known)
        assert "Copy these files to where they are used: root.key, web.key" in said
        assert "assent keys root" not in said
        assert ("assent keys rotate cluster.key root.key web.key" in said) == (step < 3)


def test_a_key_file_is_shown_without_its_secret() -> None:
    run("keys", "new", "--endpoints", ENDPOINT)
    for file in ("cluster.key", "root.key"):
        keys = read_cluster_keys(file) if file == "cluster.key" else read_client_keys(file)
        said = run("keys", "show", file).stdout
        assert key_text(keys.pair.public) in said and key_text(keys.pair.secret) not in said
        assert key_text(keys.pair.secret) in run("keys", "show", "--secret", file).stdout
        shown = json.loads(run("-w", "json", "keys", "show", file).stdout)
        assert shown["public"] == key_text(keys.pair.public) and "secret" not in shown
    run("keys", "rotate", "cluster.key")
    run("keys", "root", "cluster.key", "--force")
    said = run("keys", "show", "root.key").stdout
    assert all(key_text(key) in said for key in read_cluster_keys("cluster.key").known)


# ---- using them ----


def test_commands_use_the_key_file_and_its_endpoints(doorkeeper: Doorkeeper) -> None:
    with FakeCluster(1, doorkeeper) as cluster:
        write_client_keys("web.key", doorkeeper.keys(endpoints=tuple(cluster.endpoints)))
        run("put", "/a", "1", "--keys", "web.key")
        assert run("get", "/a", ASSENT_KEYS="web.key").stdout == "1\n"
        assert run("--keys", "web.key", "bench", "put", "--total", "5", "--keys", "2").stdout
        told = run(
            "--keys", "", "status", expect=exit_codes.UNREACHABLE, ASSENT_ENDPOINTS=cluster.endpoints[0]
        )
        assert "refused this client: it has no key" in told.stderr
        write_client_keys("other.key", doorkeeper.keys(pair=new_pair(), endpoints=tuple(cluster.endpoints)))
        for words in (["get", "/a"], ["status"], ["health"], ["bench", "put"]):
            told = run("--keys", "other.key", *words, expect=exit_codes.UNREACHABLE)
            assert "other.key is unknown there" in told.stderr


def test_endpoints_that_a_user_names_come_before_those_of_the_key_file() -> None:
    run("keys", "new", "--endpoints", ENDPOINT)
    other = "tcp://127.0.0.1:7002"
    for words, environment, expected in (
        ([], {}, ENDPOINT),
        ([], {"ASSENT_ENDPOINTS": other}, other),
        (["--endpoints", other], {}, other),
    ):
        pretended = fake_clients.FakeCluster()
        run("--keys", "root.key", *words, "put", "/a", "1", obj=pretended, **environment)
        assert pretended.opened_with is not None and pretended.opened_with[0] == (expected,)


def test_a_command_that_is_started_is_told_where_the_key_file_is(directory: Path) -> None:
    run("keys", "new")
    pretended = fake_clients.FakeCluster()
    pretended.batches = [fake_clients.WatchBatch(2, [fake_clients.event(0, b"/a", b"1", 2)])]
    code = "import json, os, sys; json.dump(dict(os.environ), open('told', 'w'))"
    command = [sys.executable, "-c", code]
    run("--keys", "root.key", "watch", "/a", "--count", "1", "--", *command, obj=pretended)
    told = json.loads(Path("told").read_text())
    assert told["ASSENT_KEYS"] == f"{directory}/root.key"
    assert key_text(read_client_keys("root.key").pair.secret) not in str(told)


def test_an_unusable_key_file_is_wrong_usage() -> None:
    run("keys", "new")
    for file, why in (("none.key", "does not exist"), ("cluster.key", "is the key of the nodes")):
        assert why in run("--keys", file, "get", "/a", expect=exit_codes.USAGE).stderr
    run("--keys", "none.key", "version")  # which asks no cluster
