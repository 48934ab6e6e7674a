"""Who may call: logins at several proxies, rights that change meanwhile, and proxies that are closed."""

import asyncio
from time import monotonic

import pytest

from kvstore.base.codes import KEY_RANGE, READS
from kvstore.client import PermissionDenied, Right
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.etcd import identity
from kvstore.etcd.errors import (
    DENIED,
    INVALID_ARGUMENT,
    INVALID_TOKEN,
    NO_NAME,
    UNAVAILABLE,
    WRONG_PASSWORD,
    Refusal,
    refusal_of,
)
from kvstore.etcd.method import Caller
from kvstore.etcd.passwords import hashed
from kvstore.etcd.proto.admin import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthenticateRequest,
    AuthRoleGetRequest,
    AuthRoleGrantPermissionRequest,
    AuthStatusRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserGetRequest,
    Permission,
    PermissionType,
)
from kvstore.etcd.proto.messages import (
    CampaignRequest,
    LeaderRequest,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseRevokeRequest,
    LockRequest,
    PutRequest,
    RangeRequest,
    WatchCreateRequest,
    WatchRequest,
)
from kvstore.etcd.services.auth import ALWAYS_ENABLED, HASH_GIVEN, USER_NOT_FOUND
from kvstore.etcd.services.table import METHODS
from kvstore.etcd.tokens import sign
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.logins import add_users, another, fresh, log_in  # noqa: F401

WHOLE = {"key": b"\0", "range_end": b"\0"}


def test_a_token_is_good_at_each_proxy_until_the_password_changes():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        async with another(proxy) as other:
            other.headers = proxy.headers
            await other.call("KV/Put", PutRequest(key=b"a"))
            assert await other.refused("KV/Put", PutRequest(key=b"b")) == DENIED
            ann = proxy.headers
            await log_in(proxy, "root", "r")
            change = AuthUserChangePasswordRequest(name="ann", password="a2")
            await proxy.call("Auth/UserChangePassword", change)
            proxy.headers = ann
            assert await proxy.refused("KV/Range", RangeRequest(key=b"a")) == INVALID_TOKEN
            other.headers = ann
            with pytest.raises(Refusal, match="invalid auth token"):
                while True:
                    await other.call("KV/Range", RangeRequest(key=b"a"))

    with_proxy(scenario)


def test_a_token_lasts_as_long_as_it_is_used(monkeypatch):
    class Clock:
        now = 1000.0

        def __call__(self) -> float:
            return self.now

    clock = Clock()

    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        monkeypatch.setattr(identity, "time", clock)
        monkeypatch.setattr(identity, "monotonic", clock)
        await log_in(proxy, "ann", "a")
        for _ in range(3):
            clock.now += identity.TOKEN_SECONDS - 1
            await proxy.call("KV/Put", PutRequest(key=b"a"))
        async with another(proxy) as other:  # which has not seen it before
            other.headers = proxy.headers
            assert await other.refused("KV/Put", PutRequest(key=b"a")) == INVALID_TOKEN
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(ID=5, TTL=60))
        clock.now += identity.TOKEN_SECONDS + 1
        assert await proxy.refused("KV/Put", PutRequest(key=b"a")) == INVALID_TOKEN
        renewing = proxy.converse("Lease/LeaseKeepAlive")  # for which clients do not log in again
        renewing.ask(LeaseKeepAliveRequest(ID=5))
        assert (await renewing.next()).TTL == 60
        renewing.ask(None)
        await renewing.running

    with_proxy(scenario)


def test_tokens_whose_use_is_remembered_are_few(monkeypatch):
    monkeypatch.setattr(identity, "MAX_TOKENS", 2)

    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        for second in range(5):
            monkeypatch.setattr(identity, "time", lambda made_at=second: made_at)
            await log_in(proxy, "ann", "a")
            await proxy.call("KV/Put", PutRequest(key=b"a"))
        assert len(proxy.proxy.logins._used_at) == 2

    with_proxy(scenario)


def test_a_proxy_that_always_demands_a_login_refuses_to_disable_it():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        async with another(proxy, needs_login=True) as closed:
            for name, password, refusal in ("ann", "a", DENIED), ("root", "r", ALWAYS_ENABLED):
                await log_in(closed, name, password)
                assert await closed.refused("Auth/AuthDisable", AuthDisableRequest()) == refusal

    with_proxy(scenario)


def test_a_proxy_heeds_that_another_one_has_enabled_authentication():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        async with another(proxy) as other:
            watching = other.converse("Watch/Watch")
            watching.ask(WatchRequest(create_request=WatchCreateRequest(**WHOLE)))
            assert (await watching.next()).created
            await other.call("KV/Put", PutRequest(key=b"b"))
            assert (await watching.next()).events
            await proxy.call("Auth/AuthEnable", AuthEnableRequest())
            assert await other.refused("KV/Put", PutRequest(key=b"b")) == NO_NAME
            [ended] = await asyncio.gather(watching.running, return_exceptions=True)
            assert refusal_of(ended).code == UNAVAILABLE  # for which clients connect again, and log in
        await log_in(proxy, "root", "r")
        await proxy.call("Auth/AuthDisable", AuthDisableRequest())
        proxy.headers = {}
        await proxy.call("KV/Put", PutRequest(key=b"b"))

    with_proxy(scenario)


def test_the_cluster_is_asked_again_before_a_call_has_to_wait_for_that(monkeypatch):
    monkeypatch.setattr(identity, "FRESH_SECONDS", 1000.0)

    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("KV/Put", PutRequest(key=b"a"))
        logins = proxy.proxy.logins
        known_at = logins._known_at = monotonic() - 600.0
        assert logins.identify(Caller())
        while logins._known_at == known_at:
            await asyncio.sleep(0.001)

    with_proxy(scenario)


def test_a_watch_ends_when_its_user_may_not_read_the_range_any_more():
    async def scenario(proxy: CalledProxy) -> None:
        users = proxy.proxy.client.users
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        watching = proxy.converse("Watch/Watch")
        watching.ask(WatchRequest(create_request=WatchCreateRequest(key=b"b")))
        refused = await watching.next()
        assert refused.created and refused.canceled
        assert refused.cancel_reason == f"rpc error: code = PermissionDenied desc = {DENIED[1]}"
        for key in (b"a", b"a1"):
            watching.ask(WatchRequest(create_request=WatchCreateRequest(key=key)))
            assert not (await watching.next()).canceled
        await users.grant("ann", read="/other")  # changes nothing for these watches
        await users.grant("ann", rights=[Right(READS, KEY_RANGE, b"a1", b"")])
        await users.revoke("ann", write_prefix="a")
        ended = await watching.next()
        assert (ended.watch_id, ended.canceled) == (0, True) and "permission denied" in ended.cancel_reason
        await proxy.proxy.client.put("a", "not told")
        await proxy.proxy.client.put("a1", "told")
        assert [event.kv.key for event in (await watching.next()).events] == [b"a1"]
        await users.remove("ann")
        assert (await watching.next()).canceled
        watching.ask(None)
        await watching.running

    with_proxy(scenario)


def test_anybody_may_ask_whether_to_log_in():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        assert (await proxy.call("Auth/AuthStatus", AuthStatusRequest())).enabled

    with_proxy(scenario)


def test_leases_and_locks_belong_to_the_user_that_made_them():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/UserAdd", AuthUserAddRequest(name="bob", password="b"))
        await proxy.proxy.client.users.grant("bob", write_prefix="a")
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(ID=4, TTL=60))
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        await proxy.call("KV/Put", PutRequest(key=b"a", lease=4))  # which it had before it logged in
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(ID=5, TTL=60))
        await proxy.call("KV/Put", PutRequest(key=b"a", lease=5))
        locked = await proxy.call("/v3lockpb.Lock/Lock", LockRequest(name=b"a/lock"))
        assert await proxy.refused("/v3lockpb.Lock/Lock", LockRequest(name=b"b")) == (2, DENIED[1])
        await log_in(proxy, "bob", "b")
        assert await proxy.refused("KV/Put", PutRequest(key=b"a2", lease=5)) == DENIED
        assert await proxy.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=5)) == DENIED
        [record] = (await proxy.call("KV/Range", RangeRequest(key=locked.key))).kvs
        assert await proxy.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=record.lease)) == DENIED

    with_proxy(scenario)


def test_a_client_that_acts_for_a_user_has_only_its_rights():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        ann = await proxy.proxy.logins.learn("ann")
        acting = ActingClient(proxy.proxy.client, ann.number)
        await acting.put(b"a", b"")
        with pytest.raises(PermissionDenied):
            await acting.put(b"b", b"")

    with_proxy(scenario)


def test_the_name_in_a_certificate_stands_for_a_user():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        proxy.certified_name = "ann"
        await proxy.call("KV/Put", PutRequest(key=b"a"))
        assert await proxy.refused("KV/Put", PutRequest(key=b"b")) == DENIED
        proxy.certified_name = "nobody"
        assert await proxy.refused("KV/Put", PutRequest(key=b"a")) == DENIED
        proxy.headers = {"token": "a.b.c"}  # counts more than the certificate
        proxy.certified_name = "ann"
        assert await proxy.refused("KV/Put", PutRequest(key=b"a")) == INVALID_TOKEN

    with_proxy(scenario)


def test_wrong_passwords_are_noted_but_not_each(caplog, monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        for name, pause_seconds in (("ann", 3600), ("nobody", 3600), ("x" * 1000, 0)):
            monkeypatch.setattr(identity, "AUDIT_SECONDS", pause_seconds)
            request = AuthenticateRequest(name=name, password="secret")
            assert await proxy.refused("Auth/Authenticate", request) == WRONG_PASSWORD

    with_proxy(scenario)
    assert [each.getMessage() for each in caplog.records if each.name == "assent.audit"] == [
        "event=login_refused user='ann' passwords=1 address=192.0.2.1:5",
        f"event=login_refused user='{'x' * 100}' passwords=2 address=192.0.2.1:5",
    ]
    assert "secret" not in caplog.text


def test_a_name_that_no_user_can_have_opens_no_proxy():
    """The cluster refuses to look for it, as a cluster without users does."""

    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        async with another(proxy) as other:  # which knows nothing yet
            other.headers = {"token": str(sign("\n", 1000, b"hash"))}
            assert await other.refused("KV/Put", PutRequest(key=b"a")) == INVALID_TOKEN
            other.headers = {}
            assert await other.refused("KV/Put", PutRequest(key=b"a")) == NO_NAME

    with_proxy(scenario)


def test_a_proxy_does_not_believe_a_node_that_lags_behind():
    """The node has not heard that clients have to log in. Without a leader, it still serves old data."""

    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        proxy.cluster.nodes["n2"].lags = True
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        async with another(proxy, "n2") as other:
            assert await other.refused("KV/Put", PutRequest(key=b"a")) == NO_NAME
            other.certified_name = "ann"
            await other.call("KV/Range", RangeRequest(key=b"a"))
            proxy.cluster.lead(None)
            other.proxy.logins._known_at = other.proxy.logins._heard_at = 0.0
            await other.call("KV/Range", RangeRequest(key=b"a", serializable=True))

    with_proxy(scenario, nodes=2)


def test_a_watch_that_is_asked_for_in_an_outage_begins_after_it():
    async def scenario(proxy: CalledProxy) -> None:
        proxy.proxy.client._timeout_seconds = 0.1
        watching = proxy.converse("Watch/Watch")
        watching.ask(WatchRequest(create_request=WatchCreateRequest(key=b"a")))
        assert (await watching.next()).created
        proxy.cluster.mute("n1")
        proxy.proxy.logins._known_at = 0.0
        watching.ask(WatchRequest(create_request=WatchCreateRequest(key=b"b")))
        for _ in range(2):  # longer than any call waits
            assert (await proxy.refused("KV/Put", PutRequest(key=b"a")))[0] == UNAVAILABLE
        proxy.cluster.unmute("n1")
        begun = await watching.next()
        assert begun.created and not begun.canceled
        watching.running.cancel()

    with_proxy(scenario)


def test_a_role_is_nobody_that_could_log_in():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.proxy.client.users.add("role:all", admin=True)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        proxy.certified_name = "role:all"
        assert await proxy.refused("KV/Put", PutRequest(key=b"a")) == DENIED
        proxy.certified_name = "root"
        change = AuthUserChangePasswordRequest(name="role:all", password="p")
        assert await proxy.refused("Auth/UserChangePassword", change) == USER_NOT_FOUND
        addition = AuthUserAddRequest(name="role:x")
        assert "cannot begin with 'role:'" in (await proxy.refused("Auth/UserAdd", addition))[1]

    with_proxy(scenario)


OPEN = {
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
}


def test_a_closed_proxy_answers_nobody_that_has_not_logged_in():
    """A watch is refused by an answer, so that the other watches of its stream go on."""

    async def scenario(proxy: CalledProxy) -> None:
        async with another(proxy, needs_login=True) as closed:
            for method in METHODS:
                if method.path == "/etcdserverpb.Watch/Watch":
                    watching = closed.converse(method.path)
                    watching.ask(WatchRequest(create_request=WatchCreateRequest(**WHOLE)))
                    assert "user name is empty" in (await watching.next()).cancel_reason
                    watching.running.cancel()
                elif method.path not in OPEN:
                    assert await refusal(closed, method) == NO_NAME, method.path
            await add_users(proxy)
            await log_in(closed, "ann", "a")
            await closed.call("KV/Put", PutRequest(key=b"a"))
            assert (await closed.call("Auth/UserGet", AuthUserGetRequest(name="ann"))).roles == []

    with_proxy(scenario)


# What is wrong with a request by itself is reported before the login is missed.
NEEDED = {"key": b"a", "peerURLs": ["http://127.0.0.1:1"]}


async def nothing():
    """The requests of a client that says nothing."""
    return
    yield


async def refusal(proxy: CalledProxy, method) -> tuple[int, str]:
    if method.converse is None:
        fields = {name: value for name, value in NEEDED.items() if name in method.request.FIELDS}
        return await proxy.refused(method.path, method.request(**fields))
    try:
        await proxy.proxy.converse(method, nothing(), None, Caller())
    except Exception as error:
        found = refusal_of(error)
        return found.code, found.text
    raise AssertionError(f"{method.path} was served")


@pytest.mark.parametrize("kind", [-1, 3])
def test_a_grant_of_an_unknown_kind_is_refused(kind):
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.proxy.client.users.add("role:r", read="/tree")
        permission = Permission(permType=kind, key=b"a", range_end=b"b")
        grant = AuthRoleGrantPermissionRequest(name="r", perm=permission)
        refused = await proxy.refused("Auth/RoleGrantPermission", grant)
        assert refused == (INVALID_ARGUMENT, "etcdserver: invalid permission type")

    with_proxy(scenario)


def test_a_grant_replaces_what_the_role_may_do_with_the_range():
    async def scenario(proxy: CalledProxy) -> None:
        users = proxy.proxy.client.users
        await users.add("role:r", read="/tree")
        for kind in (PermissionType.READWRITE, PermissionType.READ, PermissionType.WRITE):
            permission = Permission(permType=kind, key=b"a", range_end=b"b")
            grant = AuthRoleGrantPermissionRequest(name="r", perm=permission)
            await proxy.call("Auth/RoleGrantPermission", grant)
            [*tree, found] = (await proxy.call("Auth/RoleGet", AuthRoleGetRequest(role="r"))).perm
            assert found == permission
        assert [(each.key, each.range_end) for each in tree] == [(b"/tree", b""), (b"/tree/", b"/tree0")]

    with_proxy(scenario)


@pytest.mark.parametrize("change", ["removal", "password", "right"])
def test_a_watch_gets_no_write_that_the_log_has_after_its_user_was_locked_out(change, monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        root = proxy.proxy.client
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        monkeypatch.setattr(identity, "FRESH_SECONDS", 1000.0)  # so no polling finds it out
        watching = proxy.converse("Watch/Watch")
        watching.ask(WatchRequest(create_request=WatchCreateRequest(key=b"a")))
        assert (await watching.next()).created
        await root.users.add("bob")
        await root.put("a", "told")
        assert (await watching.next()).events
        if change == "removal":
            await root.users.remove("ann")
        elif change == "password":
            await root.users.set_password("ann", hashed("another"))
        else:
            await root.users.revoke("ann", write_prefix="a")
        await root.put("a", "not told")
        ended = await watching.next()
        assert ended.canceled and not ended.events
        assert (INVALID_TOKEN if change == "password" else DENIED)[1] in ended.cancel_reason
        watching.running.cancel()

    with_proxy(scenario)


def test_an_observer_hears_of_no_leader_after_its_password_was_changed():
    async def scenario(proxy: CalledProxy) -> None:
        root = proxy.proxy.client
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        leader = (await proxy.call("/v3electionpb.Election/Campaign", CampaignRequest(name=b"a"))).leader
        observing = proxy.converse("/v3electionpb.Election/Observe")
        observing.ask(LeaderRequest(name=b"a"))
        await observing.next()
        await root.users.set_password("ann", hashed("another"))
        await root.put(leader.key, "not told", ignore_lease=True)
        assert await observing.refusal() == INVALID_TOKEN and observing.answers.empty()

    with_proxy(scenario)


def test_a_token_may_follow_the_word_bearer_and_a_hash_is_no_password():
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "root", "r")
        proxy.headers = {"authorization": f"Bearer {proxy.headers['token']}"}
        change = AuthUserChangePasswordRequest(name="ann", hashedPassword="JDJh")
        assert await proxy.refused("Auth/UserChangePassword", change) == HASH_GIVEN
        addition = AuthUserAddRequest(name="bob", hashedPassword="JDJh")
        assert await proxy.refused("Auth/UserAdd", addition) == HASH_GIVEN
        await log_in(proxy, "ann", "a")

    with_proxy(scenario)


def test_the_log_names_the_clocks_when_a_token_is_from_the_future(caplog, monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        monkeypatch.setattr(identity, "time", lambda: 1600.0)
        await log_in(proxy, "ann", "a")
        monkeypatch.setattr(identity, "time", lambda: 1000.0)
        for _ in range(2):
            assert await proxy.refused("KV/Put", PutRequest(key=b"a")) == INVALID_TOKEN

    with_proxy(scenario)
    [line] = [each.getMessage() for each in caplog.records if each.name == "assent.audit"]
    assert "age_seconds=-600" in line and "clocks" in line
