"""health, top and bench, against a store in memory."""

import json

import pytest

from kvstore import errors
from kvstore.cli import exit_codes
from kvstore.loadgen.generator import LoadResult
from tests.unit.kvstore.cli.fake_clients import FakeClient, FakeCluster
from tests.unit.kvstore.cli.invocation import ENDPOINTS, run, status_of


def test_a_cluster_is_healthy_if_it_answers_a_linearizable_read() -> None:
    cluster = FakeCluster()
    assert run(cluster, "health").stdout == "healthy: a leader and a majority answer\n"
    assert cluster.consistencies == ["linearizable"]
    assert json.loads(run(cluster, "-w", "json", "health").stdout) == {"healthy": True}


@pytest.mark.parametrize(
    ("failure", "code"),
    [
        (errors.NoLeader("no leader is known at the moment"), exit_codes.NO_LEADER),
        (errors.DeadlineExceeded("too late"), exit_codes.NO_LEADER),
        (errors.Unreachable(ENDPOINTS), exit_codes.UNREACHABLE),
    ],
)
def test_the_exit_code_says_what_is_missing(failure: Exception, code: int) -> None:
    cluster = FakeCluster()
    cluster.failure = failure
    run(cluster, "health", expect=code)


def test_a_cluster_is_healthy_though_it_refuses_the_read_to_a_user() -> None:
    cluster = FakeCluster()
    cluster.failure = errors.PermissionDenied('web may not read "/": it may write /app')
    assert run(cluster, "health").stdout == "healthy: a leader and a majority answer\n"


def test_top_shows_each_node_and_how_fast_the_store_changes() -> None:
    cluster = FakeCluster()
    figures = {"memory_bytes": 40 << 20, "store_bytes": 1536, "watchers": 3}
    leader = status_of(1, "leader")._replace(commit_index=7, applied_index=5, **figures)
    cluster.statuses = {ENDPOINTS[0]: leader, ENDPOINTS[1]: None}
    words = ["--endpoints", ",".join(ENDPOINTS[:2]), "top", "--count", "2", "--interval", "0.1"]
    shown = run(cluster, *words).stdout
    first, second = (table.splitlines() for table in shown.split("NODE ")[1:])
    assert first[0].split()[:4] == ["ROLE", "MEMBER", "CHANGES/S", "BEHIND"]
    assert first[1].split()[:8] == ["n1", "leader", "voter", "-", "2", "3", "40.0", "MiB"]
    assert "1.5 KiB" in first[1]
    assert second[1].split()[3] == "0"
    assert "unreachable" in second[2]


def test_top_does_not_take_a_silent_cluster_for_an_empty_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """All revisions of the store would count as changes of one interval."""
    leader = status_of(1, "leader")._replace(revision=1_000_000, peers={})
    answers = iter([leader, None, leader])
    monkeypatch.setattr(FakeClient, "status_all", lambda *_, **__: {ENDPOINTS[0]: next(answers)})
    shown = run(FakeCluster(), "--endpoints", ENDPOINTS[0], "top", "--count", "3", "--interval", "0.1").stdout
    assert [
        line.split()[3] for line in shown.splitlines() if line.startswith("n1 ") and "leader" in line
    ] == ["-", "0"]


def test_top_says_that_no_node_answers() -> None:
    run(FakeCluster(), "top", "--count", "1", expect=exit_codes.UNREACHABLE)


def test_top_waits_for_distant_nodes_as_long_as_timeout_says() -> None:
    cluster = FakeCluster()
    cluster.statuses = {ENDPOINTS[0]: status_of(1, "leader")}
    cluster.answer_seconds = 4.0
    once = ["--endpoints", ENDPOINTS[0], "top", "--count", "1"]
    assert run(cluster, *once).stdout.splitlines()[1].split()[:2] == ["n1", "leader"]
    run(cluster, "--timeout", "3", *once, expect=exit_codes.UNREACHABLE)


def test_bench_says_why_requests_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    figures = dict.fromkeys(LoadResult.__annotations__, 0)
    failed = LoadResult(**{**figures, "errors": 2, "failures": {"permission_denied": 2}})
    monkeypatch.setattr(FakeClient, "status", lambda _: None)
    monkeypatch.setattr("kvstore.cli.data.bench.run_load", lambda _: failed)
    told = run(FakeCluster(), "bench", "put", expect=exit_codes.GENERAL).stderr
    assert told == "assent: requests failed: permission_denied (2)\n"
