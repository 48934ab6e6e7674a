"""Sessions in JSON at whole nodes in memory: repetitions, bursts, other clusters and forgotten sessions."""

import json
from dataclasses import astuple

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.gateway.json import requests
from kvstore.gateway.json.forwarder import BATCH_WRITES
from kvstore.gateway.json.operations import InvalidRequest, translate
from kvstore.gateway.json.requests import REPEAT_SECONDS, ForgottenSessions
from kvstore.protocol.users import Limits
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.gateway.json.plain import Plain
from tests.unit.kvstore.gateway.json.service import WEB

at_any_node = pytest.mark.parametrize("node", ["leading", "following"])


def opened(client):
    return client.ask("open_session")["session"]


def put(session, sequence=1, **fields):
    once = {"session": session, "sequence": sequence, "oldest_open": 1, "id": sequence}
    return {"op": "put", "key": "/app/a", "value": "v"} | once | fields


def test_a_repetition_gets_the_first_answer_from_the_next_leader(service):
    client = service.plain(service.following, WEB)
    first = client.ask(**put(session := opened(client)))
    service.crash(service.leading)
    client = service.plain(service.leader(), WEB)
    assert client.ask(**put(session, value={"base64": "dg=="})) == first
    assert client.ask(**put(session, value="other"))["error"] == "sequence_forgotten"
    assert client.ask("get", key="/app/a")["version"] == 1


@at_any_node
def test_each_write_of_a_mixed_burst_gets_its_own_answer_and_keeps_its_place(service, node):
    client = service.plain(getattr(service, node), WEB)
    session, second, count = opened(client), opened(client), 2 * BATCH_WRITES + 50
    failing = {
        3: ("permission_denied", {"key": "/secret"}),
        5: ("wrong_cluster", {"cluster": "another"}),
        7: ("session_expired", {"session": "f" + session[1:]}),
        9: ("condition_failed", {"if_mod_revision": 1}),
        11: ("empty_key", {"key": ""}),
    }
    changes = {number: fields for number, (_, fields) in failing.items()}
    changes |= {13: {"session": second}, 15: {"value": "v" * 100_000}}
    for number in range(1, count + 1):
        if number == 17:
            client.send("put", key="/app/a", value="without a session", id=number)
        else:
            client.send(**put(session, number) | changes.get(number, {}))
    answers = service.gather(client, 1)
    assert [answers.pop(number)["error"] for number in failing] == [error for error, _ in failing.values()]
    revisions = [answers[number]["revision"] for number in sorted(answers)]
    assert revisions == list(range(2, 2 + count - len(failing)))


@at_any_node
def test_each_write_of_a_burst_without_a_quorum_is_unknown(service, node):
    client = service.plain(name := getattr(service, node))
    session = opened(client)
    service.network.route = lambda frame: "peer" in frame.endpoint or service.network.deliver(frame)
    for number in range(1, 6):
        client.send(**put(session, number))
    assert [each["error"] for each in service.gather(client, 7).values()] == ["outcome_unknown"] * 5
    assert not service.gateway(name)._pending


@at_any_node
def test_of_a_burst_beyond_a_user_s_rate_only_the_acknowledged_writes_are_applied(service, node):
    client = service.plain(getattr(service, node), WEB)
    session = opened(client)
    service.change_user(codes.SET_LIMIT, Limits._fields.index("requests_per_second"), 5)
    service.run(0.5)
    for number in range(1, 61):
        client.send(**put(session, number))
    ends = [each.get("error", "ok") for each in service.gather(client, 7).values()]
    assert len(ends) == 60 and set(ends) == {"ok", "overloaded"}
    assert service.root.ask("get", key="/app/a")["version"] == ends.count("ok")


def test_a_binary_write_does_not_overtake_one_in_json(service):
    client = service.plain(service.leading)
    client.send(**put(opened(client)))
    body = protocol.put_body(0, 0, 0, b"/app/a", b"later")
    client.connection.send(protocol.encode_request(protocol.WRITE, 1, 1000, [body]))
    service.run(0.2)
    assert service.root.ask("get", key="/app/a")["value"] == "later"


def test_a_user_can_neither_use_nor_close_another_s_session(service):
    client, session = service.plain(service.following, WEB), opened(service.root)
    assert client.ask(**put(session))["error"] == "session_expired"
    assert client.ask("close_session", session=session)["error"] == "session_expired"
    assert service.root.ask("close_session", session=session)["ok"]
    assert service.root.ask(**put(session))["error"] == "session_expired"


def test_all_nodes_tell_the_same_cluster_and_members(service):
    first, *others = (service.plain(name, WEB).ask("status") for name in service.names)
    assert all((each["cluster"], each["members"]) == (first["cluster"], first["members"]) for each in others)
    assert first["leader"] == service.leading and [each["name"] for each in first["members"]] == service.names
    assert service.root.ask("get", key="/a", cluster=first["cluster"])["ok"]


def test_a_node_that_does_not_know_its_cluster_s_name_calls_no_name_wrong():
    cluster = MemoryCluster(1, records_history=False)
    client = Plain(cluster, cluster.leader())
    answers = client.ask("status"), client.ask("open_session"), client.ask("get", key="/a", cluster="some")
    assert {(each["error"], each["retry"]) for each in answers} == {("no_leader", True)}
    assert all("members have started" in each["message"] for each in answers)


def test_the_leader_closes_only_a_user_s_least_recently_used_json_sessions(service, monkeypatch):
    *_, binary = service.client(service.leading, WEB).call(
        protocol.WRITE, [protocol.open_session_body(b"b" * 16)]
    )[0]
    client, of_root = service.plain(service.following, WEB), opened(service.root)
    sessions = [opened(client) for _ in range(5)]
    client.ask(**put(sessions[0]))
    monkeypatch.setattr(requests, "MAX_JSON_SESSIONS", 3)
    service.run(1.5)
    assert [client.ask(**put(each))["ok"] for each in sessions] == [True, False, False, True, True]
    assert service.root.ask(**put(of_root))["ok"]
    service.write(protocol.put_body(binary, 1, 0, b"/app/a", b"v"))


def test_a_closing_under_way_is_repeated_only_after_a_while():
    surplus = [1, 2]
    forgotten = ForgottenSessions(lambda _: surplus)
    assert len(forgotten.closings(0)) == 2
    surplus[:] = 2, 3
    assert forgotten.closings(1) == [protocol.close_session_body(3, 1, 0)]
    assert forgotten.closings(REPEAT_SECONDS) == [protocol.close_session_body(2, 1, 0)]


@pytest.mark.parametrize("name", ["op", "key", "value", "session", "sequence", "oldest_open"])
def test_the_short_way_of_a_plain_put_equals_the_general_one(name):
    def translated(fields):
        request = translate(json.dumps(fields).encode())
        return request if isinstance(request, InvalidRequest) else astuple(request)

    for given in ["", "é", "7", 0, 300, 2**53, 1.0, None, True, [[]], {"base64": "/w=="}, "v" * (2 << 20)]:
        fields = put("0123456789abcdef-5-7") | {name: given}
        assert translated(fields) == translated(fields | {"lease": 0})
