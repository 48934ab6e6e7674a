"""The answer "no login is needed" covers no data that is newer, however late a call gets that data."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from kvstore.etcd import identity
from kvstore.etcd.errors import INVALID_TOKEN, LOG_IN_NOW, NO_NAME, TIMED_OUT, Refusal
from kvstore.etcd.identity import Logins
from kvstore.etcd.passwords import hashed
from kvstore.etcd.proto import admin, messages
from kvstore.etcd.proto.messages import RangeRequest, RequestOp, TxnRequest
from kvstore.etcd.server.server import Server
from kvstore.etcd.services.table import METHODS
from kvstore.process.listen import bind
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.logins import add_users, another, fresh, log_in  # noqa: F401
from tests.unit.kvstore.etcd.served_methods import GrpcClient
from tests.unit.kvstore.etcd.watch_calls import created

GET = RangeRequest(key=b"a", serializable=True)
LIST = RangeRequest(key=b"a", range_end=b"b", serializable=True)
LOCAL_READS = [
    ("KV/Range", GET),
    ("KV/Range", LIST),
    ("KV/Range", RangeRequest(key=b"a", range_end=b"b", serializable=True, sort_target=3)),
    ("KV/RangeStream", LIST),
    ("KV/Txn", TxnRequest(success=[RequestOp(request_range=GET)])),
]


async def close_and_write(proxy: CalledProxy) -> None:
    await proxy.call("Auth/AuthEnable", admin.AuthEnableRequest())
    await proxy.proxy.client.put("a", "secret")


@asynccontextmanager
async def misled(proxy: CalledProxy, monkeypatch, change=close_and_write):
    """Yields a proxy that has read at its node before `change`. That node has caught up since, and no
    majority answers."""
    node = proxy.cluster.nodes["n2"]
    await proxy.proxy.client.put("a", "open")
    node.lags = True
    await change(proxy)
    proxy.cluster.lead(None)
    async with another(proxy, "n2") as other:
        monkeypatch.setattr(identity, "FRESH_SECONDS", 1000.0)
        other.headers = proxy.headers
        assert (await other.call("KV/Range", GET)).kvs[0].value == b"open"
        node.lags = False
        proxy.cluster.do(node.apply)
        yield other


@pytest.mark.parametrize(("path", "read"), LOCAL_READS)
def test_the_word_of_a_node_that_lagged_does_not_cover_what_it_applies_later(path, read, monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        async with misled(proxy, monkeypatch) as other:
            assert await other.refused(path, read) == NO_NAME

    with_proxy(scenario, nodes=2)


@pytest.mark.parametrize("read", [GET, LIST], ids=["without a task", "with a task"])
def test_the_same_holds_over_grpc(read, monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        async with misled(proxy, monkeypatch) as other:
            server = Server(other.proxy, bind("127.0.0.1", 0)[0], None)
            await server.start()
            client = GrpcClient(*await asyncio.open_connection(*server.address.split("//")[-1].split(":")))
            try:
                answer = await client.call("/etcdserverpb.KV/Range", read)
                assert not answer.messages and answer.headers["grpc-status"] == str(NO_NAME[0])
            finally:
                await client.close()
                await server.stop()

    with_proxy(scenario, nodes=2)


def test_such_a_read_is_repeated_for_the_user_of_its_certificate(monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        async with misled(proxy, monkeypatch) as other:
            other.certified_name = "ann"
            assert (await other.call("KV/Range", GET)).kvs[0].value == b"secret"

    with_proxy(scenario, nodes=2)


def test_a_former_password_does_not_cover_later_data_either(monkeypatch):
    async def change(proxy: CalledProxy) -> None:
        await proxy.proxy.client.users.set_password("ann", hashed("another"))
        await proxy.proxy.client.put("a", "secret")

    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", admin.AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        async with misled(proxy, monkeypatch, change) as other:
            assert await other.refused("KV/Range", GET) == INVALID_TOKEN

    with_proxy(scenario, nodes=2)


def test_an_open_store_serves_new_local_data_without_a_majority(monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        async with misled(proxy, monkeypatch, lambda first: first.proxy.client.put("a", "new")) as other:
            assert (await other.call("KV/Range", GET)).kvs[0].value == b"new"

    with_proxy(scenario, nodes=2)


def test_a_backup_needs_the_word_of_a_majority(monkeypatch):
    async def save_snapshot(_, file, on_progress):
        return SimpleNamespace(file_bytes=file.write(b"secret"))

    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        monkeypatch.setattr(type(proxy.proxy.client.cluster), "save_snapshot", save_snapshot)
        async with misled(proxy, monkeypatch) as other:
            stream = other.converse("Maintenance/Snapshot")
            stream.ask(admin.SnapshotRequest())
            await asyncio.sleep(0)  # it is let in
            proxy.cluster.lead("n1")
            assert await stream.refusal() == LOG_IN_NOW and not stream.has_answered

    with_proxy(scenario, nodes=2)


@pytest.mark.parametrize(
    ("path", "asked"),
    [
        ("KV/Range", RangeRequest(key=b"a")),
        ("KV/Put", messages.PutRequest(key=b"a", prev_kv=True)),
        ("KV/DeleteRange", messages.DeleteRangeRequest(key=b"a", prev_kv=True)),
        ("KV/Txn", TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"a"))])),
        ("Lease/LeaseLeases", messages.LeaseLeasesRequest()),
        ("Auth/UserList", admin.AuthUserListRequest()),
        ("Maintenance/Hash", admin.HashRequest()),
    ],
)
def test_a_call_that_was_held_up_gets_nothing_from_after_auth_enable(path, asked, monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        await add_users(proxy)
        async with another(proxy) as other:
            begin, is_let_in, may_go_on = other.proxy.begin, asyncio.Event(), asyncio.Event()

            async def held_up(method, request, caller):
                await other.proxy.identify(caller)
                is_let_in.set()
                await may_go_on.wait()
                answer = method.answer(other.proxy, request, caller)
                return await other.proxy._awaitable(answer, method, request, caller)

            other.proxy.begin = held_up
            refusal = asyncio.ensure_future(other.refused(path, asked))
            await is_let_in.wait()
            other.proxy.begin = begin
            await close_and_write(proxy)
            may_go_on.set()
            assert await refusal == LOG_IN_NOW

    with_proxy(scenario)


def test_streams_that_began_without_a_login_end_before_newer_data(monkeypatch):
    monkeypatch.setattr(Logins, "wait_for_change", lambda *_: asyncio.Event().wait())  # no polling finds it

    async def scenario(proxy: CalledProxy) -> None:
        root = proxy.proxy.client
        await add_users(proxy)
        await root.grant_lease(60, id=5)
        async with another(proxy) as other:
            watching, observing, renewing = streams = [
                other.converse(path)
                for path in ("Watch/Watch", "/v3electionpb.Election/Observe", "Lease/LeaseKeepAlive")
            ]
            await created(watching, key=b"a")
            await root.put("e/5", "open", lease=5)
            observing.ask(messages.LeaderRequest(name=b"e"))
            renewing.ask(messages.LeaseKeepAliveRequest(ID=5))
            assert (await observing.next()).kv.value == b"open" and (await renewing.next()).TTL == 60
            await close_and_write(proxy)
            await root.put("e/5", "secret", lease=5)
            renewing.ask(messages.LeaseKeepAliveRequest(ID=5))
            for stream in streams:
                assert await stream.refusal() == LOG_IN_NOW and stream.answers.empty()

    with_proxy(scenario)


def test_a_waiter_without_a_login_gets_no_lock_after_auth_enable_and_leaves_the_queue():
    async def scenario(proxy: CalledProxy) -> None:
        root = proxy.proxy.client
        await add_users(proxy)
        await root.grant_lease(60, id=5)
        async with root.lock("L"):
            request = messages.LockRequest(name=b"L", lease=5)
            waiting = asyncio.ensure_future(proxy.refused("/v3lockpb.Lock/Lock", request))
            while not await root.get("L/5"):
                await asyncio.sleep(0.005)
            await close_and_write(proxy)
        assert await waiting == LOG_IN_NOW
        async with root.lock("L", wait_seconds=30):
            assert not await root.get("L/5")

    with_proxy(scenario)


def test_a_write_that_cannot_be_confirmed_has_an_unknown_outcome():
    async def scenario(proxy: CalledProxy) -> None:
        proxy.cluster.lead(None)
        caller = proxy._caller(0.1)
        caller.user = 0
        with pytest.raises(Refusal, match=TIMED_OUT[1]):
            await proxy.proxy.confirm(caller)

    with_proxy(scenario)


def test_each_call_that_the_proxy_does_not_confirm_has_been_looked_at():
    """A new stream has to confirm by itself, and needs a test above."""
    own = {each.path.rpartition(".")[2] for each in METHODS if each.converse or not each.needs_confirmation}
    without_data = {"Auth/AuthEnable", "Health/Watch"}
    streams = {"Watch/Watch", "Election/Observe", "Lease/LeaseKeepAlive", "Maintenance/Snapshot"}
    without_data |= {f"Cluster/Member{verb}" for verb in ("Add", "Remove", "Update", "Promote")}
    assert own == {*without_data, *streams, "Lock/Lock", "Election/Campaign"}
