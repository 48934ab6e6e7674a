"""`assent queue`, against a cluster of real sockets."""

import json
import time
from collections.abc import Iterator

import pytest
from click.testing import CliRunner, Result

from kvstore.cli import cli, exit_codes
from kvstore.cli.data import queues
from kvstore.client import Client
from kvstore.recipes import Queue, Schedule
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.unit.kvstore.client.fake_server import FakeCluster

ERROR = "no\n\x1b[2Jaddress"


@pytest.fixture
def client(monkeypatch) -> Iterator[Client]:
    with FakeCluster(1) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        cluster.tell_time(time.time())
        monkeypatch.setenv("ASSENT_ENDPOINTS", ",".join(cluster.endpoints))
        yield client


@pytest.fixture
def ids(client: Client) -> list[str]:
    """Of three dead jobs. A fourth one waits."""
    queue = Queue(client, "/app/mail", max_attempts=1)
    ids = queue.put(*"abcd")[:3]
    for _ in ids:
        queue.take().fail(ERROR)
    return ids


def run(*words: str, expect: int = 0) -> Result:
    result = CliRunner().invoke(cli, ["--timeout=30", "queue", *words])
    assert result.exit_code == expect, f"{words}: {result.output} {result.exception!r}"
    return result


def test_queues_are_listed_in_each_form_and_a_cut_list_fails(client, ids, monkeypatch):
    Queue(client, b"/other/\xff").put("a")
    monkeypatch.setattr(FakeCluster, "now_ms", lambda _: round(1000 * time.time()) + 3_601_000)
    assert run("/app").stdout == "/app/mail\t1\t0\t0\t3\n"
    header, row = (line.split() for line in run("list", "/app", "-w", "table").stdout.splitlines())
    assert header == ["QUEUE", "WAITING", "DELAYED", "CLAIMED", "DEAD", "OLDEST"] and row[5:7] == [
        "1",
        "hour",
    ]
    mail, other = json.loads(run("-w", "json").stdout)["queues"]
    assert 3600 <= mail.pop("oldest_seconds") < 7200
    assert mail == {"name": "/app/mail", "waiting": 1, "delayed": 0, "claimed": 0, "dead": 3}
    assert other["name"] == {"base64": "L290aGVyL/8="}
    assert "no queue has jobs below /none" in run("/none").output
    monkeypatch.setattr(queues, "MAX_QUEUES", 1)
    assert "give a longer PATH" in run(expect=10).output


def test_a_list_that_is_narrowed_to_the_paths_says_so(tmp_path):
    with (
        KeyedCluster(tmp_path, 1) as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=30) as root,
    ):
        keys = ClientKeys("paths", new_pair(), cluster.client_keys().cluster_keys, tuple(cluster.endpoints))
        root.users.add("paths", read="/")
        root.users.add_key("paths", "test", keys.pair.public)
        write_client_keys(tmp_path / "paths.key", keys)
        Queue(root, "mails").put("a")
        option = f"--keys={tmp_path / 'paths.key'}"
        said = run("list", option).stderr
        assert "only the keys that you may read were searched" in said and "no queue has jobs" in said
        Queue(root, "/mails").put("a")
        found = run("list", option, "-w", "json")
        assert [each["name"] for each in json.loads(found.stdout)["queues"]] == ["/mails"]
        assert "were searched" in found.stderr and run("list", "/", option).stderr == ""
        root.users.revoke("paths", read="/")
        assert "may not read" in run("list", option, expect=exit_codes.REFUSED).output
        root.users.grant("paths", read=["/shop", "/bank"])
        for name in ("/bank/mails", "/other/mails", "/shop/mails"):
            Queue(root, name).put("a")
            Schedule(root, name, 3600).claim()
        for command in ("queue", "jobs"):
            lines = CliRunner().invoke(cli, ["--timeout=30", option, "-wsimple", command]).stdout.splitlines()
            assert [line.split()[0] for line in lines] == ["/bank/mails", "/shop/mails"]
        root.users.add("role", read="/other")
        root.users.include("paths", "role")
        assert "may not have been searched" in run("list", option, expect=exit_codes.REFUSED).stderr


def test_dead_jobs_are_shown_one_a_line_with_their_errors_as_text(ids):
    assert run("dead", "/app/mail/").stdout.splitlines()[0] == f"{ids[0]}\t1\tno\tno \x1b[2Jaddress"
    assert "no \\x1b[2Jaddress" in run("dead", "/app/mail", "-w", "table").stdout
    documents = map(json.loads, run("dead", "/app/mail", "-w", "json").stdout.splitlines())
    assert [*documents] == [{"id": each, "attempts": 1, "error": ERROR, "is_claimed": False} for each in ids]
    assert "has no dead jobs" in run("dead", "/app").output
    run("dead", "/", expect=5)


def test_a_retry_says_what_it_has_left_and_fails_then(client, ids):
    run("retry", "/app/mail", expect=2)
    run("retry", "/app/mail", ids[0], "--all", expect=2)
    assert "retried 1 job of /app/mail" in run("retry", "/app/mail", ids[0]).output
    assert f"{ids[0]} is no dead job" in run("retry", "/app/mail", ids[0], expect=4).output
    with Queue(client, "/app/mail/dead", ttl_seconds=600).take():
        answer = json.loads(run("retry", "/app/mail", "--all", "-w", "json", expect=10).stdout)
    assert answer == {
        "retried": 1,
        "left_count": 1,
        "left": [{"id": ids[1], "reason": "is claimed by a worker"}],
    }
    assert run().stdout == "/app/mail\t3\t0\t0\t0\n"


def test_put_adds_jobs_with_a_priority_a_delay_and_a_mark(client):
    queue = Queue(client, "/app/mail")
    ids = run("put", "/app/mail", "a", "b").stdout.split()
    marked = "put", "/app/mail", "first", "--priority=5", "--once=night-7", "--once-for=2d", "-w", "json"
    [first] = json.loads(run(*marked).stdout)["ids"]
    assert json.loads(run(*marked).stdout) == {"ids": [first]}
    run("put", "/app/mail", "later", "--delay=1h")
    for job_id in first, *ids:
        with queue.take(wait_seconds=0) as job:
            assert job.id == job_id
    assert queue.counts().delayed == queue.length() == 1


@pytest.mark.parametrize(
    "words",
    [
        [],
        ["-", "-"],
        ["a", "--once="],
        ["a", "--once-for=1h"],
        ["a", "--once", "m" * 257],
        ["a", "--priority=1000"],
    ],
    ids=range(6),
)
def test_a_wrong_put_adds_nothing(client, words):
    run("put", "/app/mail", *words, expect=2)
    assert client.prefix("/app").count == 0
