"""What the observer makes of the answers of the nodes."""

import asyncio
from collections.abc import Coroutine
from typing import Any

import pytest

from kvstore.client import ClusterMismatch, DeadlineExceeded
from kvstore.http.monitor.observer import FRESH_SECONDS, MAX_ENDED, Observer
from kvstore.http.monitor.problems import SILENT_SECONDS, is_heard
from kvstore.http.monitor.rates import KEPT_SECONDS
from tests.system.kvstore.http.fake_nodes import ENDPOINTS, START, FakeNodes, status_of


@pytest.fixture
def nodes() -> FakeNodes:
    return FakeNodes()


def observer_of(nodes: FakeNodes, *endpoints: str) -> Observer:
    client: Any = nodes
    return Observer(client, endpoints or ENDPOINTS[:1], now=lambda: nodes.now, unix_time=nodes.unix_time)


def looks(nodes: FakeNodes, observer: Observer, count: int, seconds: float = 1.0) -> None:
    """Has it look at the nodes again and again."""

    async def look() -> None:
        for _ in range(count):
            nodes.now += seconds
            await observer._look()

    run(look())


def run(work: Coroutine[Any, Any, None]) -> None:
    asyncio.run(work)


def test_all_members_are_found_from_one_endpoint(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    assert observer.nodes == []
    looks(nodes, observer, 1)
    assert {node.name: node.endpoint for node in observer.nodes} == dict(zip(("n1", "n2", "n3"), ENDPOINTS))
    assert all(node.answer_seconds is not None for node in observer.nodes)


def test_quick_nodes_count_as_heard_while_the_next_poll_waits_for_a_slow_one(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    observer._lag_seconds = 3.0
    looks(nodes, observer, 1)
    del nodes.statuses[ENDPOINTS[2]]
    looks(nodes, observer, 1)
    heard = [
        [node.name for node in observer.nodes if is_heard(node, nodes.unix_time() + SILENT_SECONDS + waited)]
        for waited in (3, 7)
    ]
    assert heard == [["n1", "n2"], []]


def test_members_that_all_advertise_one_balancer_are_asked_by_name(nodes: FakeNodes) -> None:
    balancer = "tcp://balancer:7001"
    for number in (1, 2, 3):
        status = status_of(number)
        nodes.statuses[f"node://n{number}"] = status._replace(
            client_endpoint=balancer, peers=dict.fromkeys(status.peers, balancer), watch_id=number
        )
    nodes.statuses[balancer] = nodes.statuses["node://n1"]
    observer = observer_of(nodes, balancer)
    looks(nodes, observer, 2)
    assert sorted(node.name for node in observer.nodes if node.answer_seconds is not None) == [
        "n1",
        "n2",
        "n3",
    ]


def test_an_endpoint_without_an_answer_is_known_by_its_address_until_somebody_names_its_node(
    nodes: FakeNodes,
) -> None:
    nodes.statuses = {}
    observer = observer_of(nodes, *ENDPOINTS)
    looks(nodes, observer, 1)
    assert [(node.name, node.endpoint) for node in observer.nodes] == [("", each) for each in ENDPOINTS]
    nodes.statuses = {ENDPOINTS[1]: status_of(2)}
    looks(nodes, observer, 1)
    assert sorted(node.name for node in observer.nodes) == ["n1", "n2", "n3"]


def test_a_member_that_was_removed_is_forgotten_once_it_is_silent(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    looks(nodes, observer, 2)
    for number in (1, 2):
        left = {"n1": "voter", "n2": "voter"}
        nodes.statuses[ENDPOINTS[number - 1]] = status_of(number)._replace(members=left)
    looks(nodes, observer, 1)
    assert len(observer.nodes) == 3
    del nodes.statuses[ENDPOINTS[2]]
    looks(nodes, observer, 1)
    assert [node.name for node in observer.nodes] == ["n1", "n2"]


def test_a_silent_member_is_looked_for_where_the_others_know_it(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    looks(nodes, observer, 2)
    moved = "tcp://127.0.0.1:7999"
    del nodes.statuses[ENDPOINTS[2]]
    told = status_of(1)
    nodes.statuses[ENDPOINTS[0]] = told._replace(peers={**told.peers, "n3": moved})
    nodes.statuses[moved] = status_of(3)
    looks(nodes, observer, 2)
    assert {node.name: node.endpoint for node in observer.nodes}["n3"] == moved


def test_a_node_in_the_place_of_another_one_does_not_answer_for_it(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    looks(nodes, observer, 1)
    del nodes.statuses[ENDPOINTS[1]]
    nodes.statuses[ENDPOINTS[2]] = status_of(2)  # n3 is gone, and n2 has its endpoint
    looks(nodes, observer, 1)
    assert {node.name: node.answer_seconds is not None for node in observer.nodes} == {
        "n1": True,
        "n2": True,
        "n3": False,
    }


def test_leaders_and_silent_nodes_make_the_timeline(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    looks(nodes, observer, 5)
    nodes.statuses = {
        ENDPOINTS[1]: status_of(2, leader=2, term=5),
        ENDPOINTS[2]: status_of(3, leader=2, term=5),
    }
    looks(nodes, observer, 5)
    nodes.statuses[ENDPOINTS[0]] = status_of(1, leader=2, term=5)
    looks(nodes, observer, 1)
    found = {(each.kind, each.subject): (each.began_at - START, each.ended_at) for each in observer.timeline}
    assert found == {
        ("leader", "n1"): (1.0, START + 6.0),
        ("leader", "n2"): (6.0, None),
        ("silent", "n1"): (5.0, START + 11.0),
    }


def test_a_restart_is_seen_however_short_it_was(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    for turns in (100, 900, 20, 300):
        nodes.series[ENDPOINTS[1]] = {"loop_turn_seconds": [turns, *[0] * 16, 1.0]}
        looks(nodes, observer, 1)
    restarts = [each for each in observer.timeline if each.kind == "restarted"]
    assert [(each.subject, each.began_at - START) for each in restarts] == [("n2", 3.0)]


def test_whoever_comes_in_the_morning_sees_that_a_spare_took_a_place(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    looks(nodes, observer, 2)
    for members in (
        {"n1": "voter", "n2": "voter", "n3": "leaving", "n4": "voter"},
        {"n1": "voter", "n2": "voter"},
        {"n1": "voter", "n2": "voter", "n5": "voter", "n6": "learner"},
    ):
        nodes.statuses[ENDPOINTS[0]] = status_of(1)._replace(members=members)
        looks(nodes, observer, 2)
    del nodes.statuses[ENDPOINTS[0]]  # without a leader, nobody knows who votes
    looks(nodes, observer, 5)
    said = [each.text for each in observer.timeline if each.kind == "voters"]
    assert said == ["n4 took the place of n3", "n4 votes no more", "n5 votes now"]


def test_requests_are_counted_by_second_over_all_nodes(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)

    def answered(writes: int, reads: int) -> None:
        """By n1 and n2 each, each write within 0.1 ms, and each read within 0.2 ms."""
        times = {"write": [writes, *[0] * 16, 1.0], "read": [0, reads, *[0] * 15, 1.0]}
        counts = {"write": {"ok": writes, "not_leader": 7 * writes}, "read": {"ok": reads}}
        series = {"client_requests_total": counts, "client_request_seconds": times}
        nodes.series = {ENDPOINTS[0]: series, ENDPOINTS[1]: series}

    answered(100, 10)
    looks(nodes, observer, 1)
    answered(130, 60)
    looks(nodes, observer, 1)
    answered(5, 0)  # both have been started again
    looks(nodes, observer, 1)
    *_, before, after = observer.rates.seconds
    assert (before.at, before.writes, before.reads) == (START + 2, 60.0, 100.0)
    assert before.write_seconds == pytest.approx(0.000099) and before.read_seconds == pytest.approx(0.000199)
    assert (after.at, after.writes, after.reads, after.read_seconds) == (START + 3, 10.0, 0.0, None)


def test_refused_requests_give_neither_a_rate_nor_a_time(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    for refused in (0, 50):
        counts, times = {"read": {"ok": 0, "no_leader": refused}}, {"read": [refused, *[0] * 16, 1.0]}
        nodes.series = {ENDPOINTS[0]: {"client_requests_total": counts, "client_request_seconds": times}}
        looks(nodes, observer, 1)
    newest = observer.rates.seconds[-1]
    assert (newest.reads, newest.read_seconds) == (0, None)


def test_the_time_of_syncs_is_that_of_the_last_minute(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    slow, quick = [0] * 12 + [5] + [0] * 4 + [1.0], [1000] + [0] * 11 + [5] + [0] * 4 + [1.1]
    nodes.series = {ENDPOINTS[0]: {"wal_sync_seconds": slow}}
    looks(nodes, observer, 1)
    nodes.series = {ENDPOINTS[0]: {"wal_sync_seconds": quick}}
    looks(nodes, observer, 70)
    assert observer.nodes[0].sync_seconds is None  # there were none
    nodes.series = {ENDPOINTS[0]: {"wal_sync_seconds": [2000, *quick[1:]]}}
    looks(nodes, observer, 1)
    assert observer.nodes[0].sync_seconds == pytest.approx(0.000099)


def test_lost_packets_show_at_once_and_for_some_seconds(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)

    def share_after(sent: int, resent: int) -> float | None:
        series = {"tcp_sent_segments_total": sent, "tcp_resent_segments_total": resent}
        nodes.series = {ENDPOINTS[0]: series}
        looks(nodes, observer, 1)
        return observer.nodes[0].lost_share

    assert share_after(100_000, 50) == 0.0  # what was before nobody looked
    assert share_after(200_000, 51) < 0.001
    assert share_after(200_010, 52) == 0.01  # one of eleven says little
    assert share_after(200_170, 92) == 0.2
    assert share_after(300_000, 92) == 0.2
    looks(nodes, observer, 10)
    assert observer.nodes[0].lost_share == 0.0
    assert observer.nodes[1].lost_share is None  # it does not count them


def test_a_question_that_was_just_answered_is_not_asked_again(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)

    async def attend() -> None:
        for _ in range(10):
            await observer.attend()
            await asyncio.sleep(0)
        assert nodes.asked == [*ENDPOINTS]
        nodes.now += FRESH_SECONDS
        await observer.attend()
        assert nodes.asked == [*ENDPOINTS], "it waits for answers, though those it has are nearly fresh"
        nodes.now += 10 * FRESH_SECONDS
        await observer.attend()
        assert len(nodes.asked) > len(ENDPOINTS)

    run(attend())


def test_what_was_committed_is_known_for_the_past_only(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    answers, nodes.statuses = nodes.statuses, {}
    looks(nodes, observer, 3)
    assert observer.committed(1.0) is None
    nodes.statuses = answers
    looks(nodes, observer, 1)
    assert observer.committed(1.0) is None and observer.committed(0.0) == 10
    nodes.now += 1.0
    assert observer.committed(1.0) == 10


def test_an_hour_of_faults_takes_bounded_room(nodes: FakeNodes) -> None:
    observer = observer_of(nodes)
    for number in range(2 * MAX_ENDED):
        nodes.statuses[ENDPOINTS[0]] = status_of(1, term=4 + number)
        looks(nodes, observer, 1, seconds=3.0)
    assert len(list(observer.timeline)) <= MAX_ENDED + 3
    assert len(observer.rates.seconds) <= KEPT_SECONDS
    looks(nodes, observer, 1, seconds=4000.0)
    assert len(list(observer.timeline)) == 1  # who leads


def test_the_observer_ends_when_only_a_restored_cluster_answers(nodes: FakeNodes) -> None:
    observer = observer_of(nodes, *ENDPOINTS)
    nodes.strangers = {ENDPOINTS[0]}
    looks(nodes, observer, 2)
    assert observer._replaced_by is None, "one node with a wrong --cluster replaces nothing"
    nodes.statuses = {}
    with pytest.raises(ClusterMismatch):
        run(asyncio.wait_for(observer.run(), 60))


def test_nodes_get_more_time_while_the_first_one_is_slow(nodes: FakeNodes, monkeypatch) -> None:
    monkeypatch.setattr("kvstore.http.monitor.observer.LISTEN_SECONDS", 0)
    quick, observer = nodes.status, observer_of(nodes)

    async def slow(endpoint: str, *, timeout_seconds: float) -> Any:
        nodes.now += min(timeout_seconds, 3.0)
        if timeout_seconds < 3.0:
            raise DeadlineExceeded("")
        return await quick(endpoint, timeout_seconds=timeout_seconds)

    async def look() -> None:
        listening = asyncio.create_task(observer._listen())
        while len(nodes.asked) < 2:
            await asyncio.sleep(0)
        listening.cancel()
        await observer._look()

    nodes.status = slow
    run(look())
    assert [node.answer_seconds is not None for node in observer.nodes] == [True] * 3
