"""RangeStream gives what Range gives, as of one revision, holds little, and never ends short in silence."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from random import Random

import grpc
import pytest

from kvstore.etcd import errors
from kvstore.etcd.proto.admin import AuthEnableRequest, AuthUserAddRequest, AuthUserChangePasswordRequest
from kvstore.etcd.proto.codec import decode, encode
from kvstore.etcd.proto.messages import RangeRequest, RangeResponse, RangeStreamResponse
from kvstore.etcd.server import http2
from kvstore.etcd.server.server import Server
from kvstore.etcd.services import kv
from kvstore.etcd.services.table import BY_PATH
from kvstore.process.listen import bind
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, count_values, with_proxy
from tests.unit.kvstore.etcd.logins import add_users, log_in
from tests.unit.kvstore.etcd.served_methods import GrpcClient, framed

RANGE = "/etcdserverpb.KV/Range"
STREAM = "/etcdserverpb.KV/RangeStream"
WHOLE = {"key": b"k", "range_end": b"l"}
KEYS = 40
PAGE = 4
LARGE_BYTES = 100_000  # so that a page has two chunks, and is more than a client's first window
OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(kv, "PAGE_RECORDS", PAGE)
    monkeypatch.setattr(http2, "MAX_WAITING_BYTES", LARGE_BYTES)


@asynccontextmanager
async def served(called: CalledProxy, value_bytes: int = LARGE_BYTES) -> AsyncIterator[Server]:
    await asyncio.gather(*(called.proxy.client.put(b"k%02d" % n, b"v" * value_bytes) for n in range(KEYS)))
    [listener] = bind("127.0.0.1", 0)
    server = Server(called.proxy, listener)
    await server.start()
    try:
        yield server
    finally:
        await server.stop()


async def streamed(channel: grpc.aio.Channel, request: RangeRequest, **options) -> RangeResponse:
    """Merges the chunks, and checks their form as Kubernetes relies on it."""
    call = channel.unary_stream(STREAM, encode, partial(decode, RangeStreamResponse))(request, **options)
    *earlier, last = [chunk.range_response async for chunk in call]
    assert all(each.kvs and each == RangeResponse(kvs=each.kvs) for each in earlier)
    assert last.header.revision and (last.kvs or not earlier)
    last.kvs = [record for each in (*earlier, last) for record in each.kvs]
    return last


async def outcome(answer):
    try:
        return await answer
    except grpc.aio.AioRpcError as error:
        return error.code().value[0], error.details()


def random_request(rng: Random, revision: int) -> RangeRequest:
    def key() -> bytes:
        return b"k%02d" % rng.randrange(KEYS + 2)

    def any_revision() -> int:
        return rng.randint(-1, revision + 2)

    options = {
        "limit": rng.choice([-1, 1, PAGE, 2 * PAGE, rng.randrange(KEYS + 2)]),
        "revision": any_revision(),
        "sort_order": rng.randrange(3),
        "sort_target": rng.randrange(6),
        **dict.fromkeys(("serializable", "keys_only"), True),
    }
    rare = {"count_only": True} | {
        f"{end}_{kind}_revision": any_revision() for end in ("min", "max") for kind in ("mod", "create")
    }
    return RangeRequest(
        key=rng.choice([b"\0", b"k", key(), key(), key()]) if rng.random() < 0.98 else b"",
        range_end=rng.choice([b"", b"\0", b"l", b"l", key()]),
        **{name: value for name, value in options.items() if rng.random() < 0.3},
        **{name: value for name, value in rare.items() if rng.random() < 0.1},
    )


@pytest.mark.nightly
@pytest.mark.parametrize(("seed", "page_records"), [(0, PAGE), (1, 4096)])
def test_a_stream_equals_the_range_for_random_requests(seed, page_records, monkeypatch):
    monkeypatch.setattr(kv, "PAGE_RECORDS", page_records)

    async def scenario(called: CalledProxy) -> None:
        rng, client = Random(seed), called.proxy.client
        async with (
            served(called, 10) as server,
            grpc.aio.insecure_channel(server.address, OPTIONS) as channel,
        ):
            ranged = channel.unary_unary(RANGE, encode, partial(decode, RangeResponse))
            await client.compact(5)
            for _ in range(40):
                await client.delete(b"k%02d" % rng.randrange(KEYS))
                value = rng.randbytes(rng.choice([0, 1, 9, LARGE_BYTES]))
                revision = (await client.put(b"k%02d" % rng.randrange(KEYS), value)).revision
                for request in [random_request(rng, revision) for _ in range(8)] + [RangeRequest(**WHOLE)]:
                    found, wanted = await outcome(streamed(channel, request)), await outcome(ranged(request))
                    if request.sort_target and len(getattr(wanted, "kvs", ())) > page_records:
                        assert found[0] == errors.UNIMPLEMENTED and "use Range" in found[1]
                    else:
                        assert found == wanted, request

    with_proxy(scenario)


def test_only_the_changed_values_of_a_repeated_list_travel_again(monkeypatch):
    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server, grpc.aio.insecure_channel(server.address, OPTIONS) as channel:
            counts, request = count_values(called, monkeypatch), RangeRequest(**WHOLE, limit=PAGE)
            assert await streamed(channel, request) == await streamed(channel, request)
            await called.proxy.client.put(b"k01", b"new")
            found = await streamed(channel, request)
            assert counts == [PAGE, 0, PAGE, 0, 1]
            assert (found.kvs[1].value, found.more, found.count) == (b"new", True, KEYS)

    with_proxy(scenario)


async def stalled(server: Server, streams: int = 1, **headers: str) -> tuple[GrpcClient, list[int]]:
    """Returns a client that has asked for all keys and reads nothing, once each stream waits for it."""
    host, _, port = server.address.rpartition(":")
    client = GrpcClient(*await asyncio.open_connection(host, int(port)))
    ids = [client.begin(STREAM, **headers) for _ in range(streams)]
    for stream_id in ids:
        await client.send(stream_id, framed(RangeRequest(**WHOLE)), is_last=True)
    await until(lambda: unread_bytes(server) > streams * PAGE * LARGE_BYTES - LARGE_BYTES)
    return client, ids


def unread_bytes(server: Server) -> int:
    return sum(connection.unread_bytes() for connection in server.connections)


def chunks_of(answer) -> list[RangeResponse]:
    return [decode(RangeStreamResponse, message).range_response for message in answer.messages]


def ended(called: CalledProxy, code: int) -> int:
    return called.proxy.traffic.handled.get((STREAM, code), 0)


def test_a_slow_client_holds_one_page_and_sees_no_later_change(monkeypatch):
    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server:
            before = await called.call(RANGE, RangeRequest(**WHOLE, min_mod_revision=1))  # so it is not kept
            counts = count_values(called, monkeypatch)
            client, [stream_id] = await stalled(server)
            await called.proxy.client.put(b"k30", b"new")
            await called.proxy.client.put(b"k30a", b"new")
            await called.proxy.client.delete(b"k39")
            assert counts == [PAGE]
            answer = await client.end_of(stream_id)
            chunks = chunks_of(answer)
            assert answer.refusal == (errors.OK, "")
            assert [record for chunk in chunks for record in chunk.kvs] == before.kvs
            assert (chunks[-1].header, chunks[-1].count) == (before.header, KEYS)
            await client.close()

    with_proxy(scenario)


def test_streams_that_wait_for_their_client_do_not_hold_up_its_other_calls(monkeypatch):
    monkeypatch.setattr(http2, "MAX_EXPECTED_BYTES", 1)  # one call at a time

    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server:
            client, _ = await stalled(server, 3)
            client.keeps_windows_shut = True
            assert (await client.call(RANGE, RangeRequest(key=b"a"))).refusal == (errors.OK, "")
            await client.close()

    with_proxy(scenario)


@pytest.mark.nightly
@pytest.mark.parametrize("how", ["cancels", "disconnects", "passes its deadline", "is one of too many"])
def test_nothing_is_held_for_a_client_that_reads_no_more(how, monkeypatch):
    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server:
            is_late = how == "passes its deadline"
            client, [stream_id] = await stalled(server, **({"grpc_timeout": "2S"} if is_late else {}))
            if how == "cancels":
                client.reset(stream_id)
            elif how == "disconnects":
                await client.close()
            elif how == "is one of too many":
                monkeypatch.setattr("kvstore.etcd.unread.MAX_MOVING_BYTES", LARGE_BYTES)
            await until(lambda: ended(called, errors.DEADLINE_EXCEEDED if is_late else errors.CANCELLED))
            assert unread_bytes(server) == 0
            await client.close()

    with_proxy(scenario)


def test_unread_answers_count_for_their_user_whatever_the_connection_asks_next(monkeypatch):
    monkeypatch.setattr("kvstore.etcd.services.auth.FRESH_SECONDS", 0.05)
    monkeypatch.setattr("kvstore.process.passwords.COST", (1 << 8, 8, 1))

    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server:
            await add_users(called)
            await called.call("Auth/AuthEnable", AuthEnableRequest())
            await log_in(called, "root", "r")
            client, _ = await stalled(server, **called.headers)
            client.keeps_windows_shut = True
            client.begin(RANGE, **called.headers)  # its request never comes
            assert (await client.call(RANGE, RangeRequest(key=b"a"))).refusal == errors.NO_NAME
            assert [connection.holder for connection in server.connections] == ["user root"]
            await client.close()

    with_proxy(scenario)


async def refusal_midway(client: GrpcClient, stream_id: int) -> tuple[int, str]:
    answer = await client.end_of(stream_id)
    await client.close()
    chunks = chunks_of(answer)
    assert sum(len(chunk.kvs) for chunk in chunks) == PAGE and not any(chunk.header for chunk in chunks)
    return answer.refusal


def test_a_stream_fails_if_its_revision_is_compacted():
    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server:
            client, [stream_id] = await stalled(server)
            await called.proxy.client.compact((await called.proxy.client.put(b"k30", b"new")).revision)
            assert await refusal_midway(client, stream_id) == errors.COMPACTED

    with_proxy(scenario)


def test_a_stream_fails_if_no_node_is_left():
    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server:
            client, [stream_id] = await stalled(server)
            called.cluster.kill("n1")
            called.proxy.shares.timeout_seconds = 0.2
            assert (await refusal_midway(client, stream_id))[0] == errors.UNAVAILABLE

    with_proxy(scenario)


def test_a_stream_goes_on_at_another_node():
    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server:
            client, [stream_id] = await stalled(server)
            called.cluster.kill("n1")
            called.cluster.lead("n2")
            answer = await client.end_of(stream_id)
            assert answer.refusal == (errors.OK, "")
            assert sum(len(chunk.kvs) for chunk in chunks_of(answer)) == KEYS
            await client.close()

    with_proxy(scenario, 3)


@pytest.mark.parametrize("change", ["right", "password"])
def test_a_stream_needs_the_right_to_its_whole_range_until_its_end(change, monkeypatch):
    monkeypatch.setattr("kvstore.etcd.services.auth.FRESH_SECONDS", 0.05)
    monkeypatch.setattr("kvstore.process.passwords.COST", (1 << 8, 8, 1))

    async def token_of(called: CalledProxy, name: str) -> dict[str, str]:
        method = BY_PATH["/etcdserverpb.Auth/Authenticate"]
        return {"token": (await called.call(method.path, method.request(name=name, password="p"))).token}

    async def scenario(called: CalledProxy) -> None:
        async with served(called) as server:
            users = called.proxy.client.users
            for name in ("root", "ann"):
                await called.call("Auth/UserAdd", AuthUserAddRequest(name=name, password="p"))
            await users.grant("root", admin=True)
            await users.grant("ann", read_prefix="k")
            await called.call("Auth/AuthEnable", AuthEnableRequest())
            assert await called.refused(STREAM, RangeRequest(**WHOLE)) == errors.NO_NAME
            called.headers = await token_of(called, "ann")
            assert await called.refused(STREAM, RangeRequest(key=b"k", range_end=b"m")) == errors.DENIED
            client, [stream_id] = await stalled(server, **called.headers)
            if change == "right":
                await users.revoke("ann", read_prefix="k")
            else:
                called.headers = await token_of(called, "root")
                await called.call(
                    "Auth/UserChangePassword", AuthUserChangePasswordRequest(name="ann", password="q")
                )
            wanted = errors.DENIED if change == "right" else errors.INVALID_TOKEN
            assert await refusal_midway(client, stream_id) == wanted

    with_proxy(scenario)
