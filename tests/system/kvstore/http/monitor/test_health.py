"""What makes a node ready. tests/nightly/cluster/test_http.py asks real ones, and whether they are alive."""

import asyncio
import socket
from typing import Any

import pytest

from kvstore.http.monitor.health import liveness, readiness, report
from kvstore.http.monitor.observer import Observer
from tests.system.kvstore.http.fake_nodes import ENDPOINTS, FakeNodes, status_of


@pytest.mark.parametrize(
    ("changed", "committed_index", "failed"),
    [
        ({}, 10, []),
        ({"applied_index": 7}, 7, []),
        ({"applied_index": 7}, 10, ["applied"]),
        ({}, None, ["applied"]),
        ({"leader": None}, 10, ["leader"]),
        ({"member": "removed", "leader": None}, 10, ["member", "leader"]),
        ({"member": "waiting", "leader": None}, 0, ["member", "leader"]),
        ({"member": "learner"}, 10, []),
        ({"member": "learner", "is_due_vote": True}, 10, ["member"]),
        ({"fenced": {"reason": "outvoted"}}, 10, ["fence"]),
    ],
)
def test_each_condition_counts(
    changed: dict[str, Any], committed_index: int | None, failed: list[str]
) -> None:
    checks = readiness(status_of(2)._replace(**changed), committed_index)
    assert [check.name for check in checks if check.problem] == failed
    code, text = report(checks, is_verbose=True)
    assert code == (503 if failed else 200)
    assert [line.split()[0][3:] for line in text.splitlines() if line.startswith("[-]")] == failed


def test_a_node_that_does_not_answer_is_not_ready() -> None:
    assert report(readiness(None, 10), is_verbose=False) == (
        503,
        "[-]loop failed: the node does not answer\nfailed\n",
    )


def test_all_is_told_only_when_asked() -> None:
    checks = readiness(status_of(1), 10)
    assert report(checks, is_verbose=False) == (200, "ok\n")
    assert report(checks, is_verbose=True)[1].splitlines() == [
        "[+]loop ok",
        "[+]member ok",
        "[+]fence ok",
        "[+]leader ok",
        "[+]applied ok",
        "passed",
    ]


def test_a_node_that_does_not_listen_yet_is_alive_if_this_process_is_its_own() -> None:
    """It may recover a long log. One that listens and does not answer stands still."""
    nodes: Any = FakeNodes()
    nodes.statuses = {}

    def is_alive(endpoint: str, *, is_beside: bool) -> bool:
        observer = Observer(nodes, [endpoint])
        [check] = asyncio.run(liveness(observer, endpoint, is_beside=is_beside))
        return not check.problem

    with socket.create_server(("127.0.0.1", 0)) as listener:
        endpoint = f"tcp://127.0.0.1:{listener.getsockname()[1]}"
        assert not is_alive(endpoint, is_beside=True)
    assert is_alive(endpoint, is_beside=True) and not is_alive(endpoint, is_beside=False)
    assert is_alive("ipc:///nowhere/client", is_beside=True)


def test_a_node_that_has_answered_before_is_not_taken_for_one_that_starts() -> None:
    """That no connection can be made has many causes: a full queue of connections, or a name server."""
    nodes: Any = FakeNodes()
    observer = Observer(nodes, ENDPOINTS, now=lambda: nodes.now)

    async def ask() -> None:
        assert await observer.ask_own()
        nodes.statuses = {}
        await observer.ask_own()
        nodes.now += 11.0
        [check] = await liveness(observer, "ipc:///nowhere/client", is_beside=True)
        assert check.problem

    asyncio.run(ask())


def test_a_busy_node_may_take_ten_seconds_for_an_answer() -> None:
    """Otherwise it would be restarted when it has most to do."""
    nodes: Any = FakeNodes()
    observer = Observer(nodes, ENDPOINTS, now=lambda: nodes.now)

    async def ask() -> None:
        await observer.ask_own()
        answer, nodes.statuses = nodes.statuses, {}
        for seconds, is_alive in ((0.0, True), (9.0, True), (2.0, False)):
            nodes.now += seconds
            [check] = await liveness(observer, ENDPOINTS[0], is_beside=False)
            assert (check.problem == "") == is_alive
            await observer.ask_own()
        nodes.statuses = answer
        assert await observer.ask_own() and observer.silent_seconds() == 0

    asyncio.run(ask())
