"""`changes` with `wait` at whole nodes in memory: what ends a wait, what does not, and the bounds."""

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.gateway.json import waiting
from kvstore.gateway.waiting import long_polling
from kvstore.protocol.admin import RemoveMember
from kvstore.protocol.users import Limits
from tests.unit.kvstore.gateway.json.service import RIGHT, WEB


def waiter(service, count=1, wait=60, user=WEB, **where):
    client, revision = service.plain(service.following, user), service.put("/other")
    for number in range(count):
        client.send("changes", **where or {"prefix": "/app/"}, after_revision=revision, wait=wait, id=number)
    service.run(0.2)
    return client


def events(client):
    [page] = client.answers()
    return [(each["type"], each["key"]) for each in page["events"]]


def errors(client, seconds=2):
    return [each.get("error") for each in client.answers(seconds)]


@pytest.mark.parametrize("where", [{"prefix": "/app/a/"}, {"key": "/app/a/x"}])
def test_a_wait_outlasts_other_keys_other_rights_and_compaction(service, where):
    client = waiter(service, **where)
    service.change_user(codes.GRANT, codes.READS, codes.TREE, b"/more", b"")
    for key in ["/app/a", "/app/ab", "/app/b/x", *["/app/a/xy"] * ("key" in where)]:
        revision = service.put(key)
    service.write(protocol.compact_body(0, 0, 0, revision))
    assert client.answers(1) == [] and service.metric(service.following, "watch_waits") == 1
    service.put("/app/a/x")
    assert events(client) == [("put", "/app/a/x")]
    assert service.metric(service.following, "watch_waits") == 0


@pytest.mark.parametrize("turns", range(6))
def test_no_change_falls_between_the_first_read_and_the_wait(service, turns):
    client = service.plain(service.following)
    client.send("changes", key="/a", after_revision=service.put("/other"), wait=60)
    for _ in range(turns):
        service.turn_all()
    service.put("/a")
    assert events(client) == [("put", "/a")]


def test_an_expiry_ends_a_wait(service):
    service.put("/app/a", lease=service.root.ask("grant_lease", ttl=2)["lease"])
    assert events(waiter(service)) == [("delete", "/app/a")]


def test_waits_whose_time_is_up_get_the_newest_revision(service):
    client = waiter(service, long_polling.MAX_TIMEOUTS + 10, wait=2)
    revision = service.put("/other")
    assert not service.gather(client, 1.5)
    page = {"ok": True, "events": [], "more": False, "revision": revision}
    assert service.gather(client, 0.7) == {
        each: page | {"id": each} for each in range(long_polling.MAX_TIMEOUTS + 10)
    }


def test_errors_do_not_wait(service):
    client = service.plain(service.following, WEB)
    assert client.ask("changes", prefix="/secret", after_revision=1, wait=60)["error"] == "permission_denied"
    assert client.ask("changes", prefix="/app/", after_revision=99, wait=60)["error"] == "future_revision"
    assert service.metric(service.following, "watch_waits") == 0


def test_a_wait_ends_with_its_right(service):
    client = waiter(service)
    service.change_user(codes.REVOKE, *RIGHT)
    assert errors(client) == ["permission_denied"]


@pytest.mark.parametrize("error", ["no_leader", "shutting_down", "not_member"])
def test_a_node_that_would_miss_changes_sends_its_waiters_away(service, error):
    client = waiter(service)
    if error == "no_leader":
        service.crash(service.leading)
        service.crash(service.other)
    elif error == "not_member":
        service.change(RemoveMember(service.following, False))
    else:
        service.gateway(service.following).on_stop()
    assert errors(client, 8) == [error]


def test_the_waits_of_an_ended_connection_are_forgotten(service):
    waiter(service, 3)
    gateway = service.gateway(service.following)
    gateway._dependencies.transport.is_open = lambda port, _: False
    service.run(1.5)
    assert not len(gateway._json.waits) and not gateway._dependencies.applier.wait_list.breadth


@pytest.mark.parametrize(
    ("key", "admitted"), [("/app/a", 20), ("/app/" + "a" * 256, 10)], ids=["short", "long"]
)
def test_a_user_with_too_many_waits_leaves_room_for_another(service, monkeypatch, key, admitted):
    monkeypatch.setattr(waiting.ChangeWaiters, "most_waiters", 20)
    greedy = waiter(service, 30, key=key)
    assert errors(greedy) == ["overloaded"] * (30 - admitted)
    modest = waiter(service, user=None, key=key)
    service.put(key)
    assert events(modest) == [("put", key)] and len(service.gather(greedy)) == admitted


def test_a_user_s_limit_of_watches_holds_for_waits(service):
    service.change_user(codes.SET_LIMIT, Limits._fields.index("watches"), 2)
    service.run(0.5)
    assert errors(waiter(service, 3)) == ["overloaded"]


def test_a_woken_crowd_is_answered_in_portions_and_holds_up_no_other_user(service):
    crowd, last = waiter(service, 200), waiter(service, user=None)
    service.root.send("put", key="/app/a", value="v")
    assert events(last) == [("put", "/app/a")]
    early = len(crowd.answers(0))
    assert early < waiting.MAX_REREADS and early + len(service.gather(crowd)) == 200


def test_thousands_of_waits_may_come_at_once(service):
    revision, clients = service.put("/other"), [service.plain(service.following, WEB) for _ in range(4)]
    for client in clients:
        for _ in range(600):
            client.send("changes", prefix="/app/", after_revision=revision, wait=60)
        service.turn_all()
    service.run(1.5)
    assert service.metric(service.following, "watch_waits") == 2400
