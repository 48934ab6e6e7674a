"""The ways in which one user takes all of a limit. Each returns once it has asked for more than there is.

What a hog has taken stays taken, and its floods go on, until its `Greedy` is closed.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, suppress
from itertools import count, cycle
from typing import Any, Final

import grpc
import zmq
import zmq.asyncio

from actors.transport import topic_cost
from kvstore import protocol
from kvstore.client import AssentError, AsyncClient, TooManyLeases
from kvstore.client.engine.wire.credentials import encrypt
from kvstore.etcd.proto import admin
from kvstore.etcd.proto import messages as etcd
from kvstore.etcd.proto.codec import encode
from kvstore.protocol.watch import stream_topic
from kvstore.system.key_files import ClientKeys
from tests.lab.campaigns.greed.limits import ARE_REAL, limit
from tests.lab.etcd_channel import Channel
from tests.lab.etcd_client import KV
from tests.lab.etcd_streams import LEASE, WATCH

SECONDS: Final = 60.0  # for any answer
RANGES: Final = 100  # that are no prefix: more than the real limit with its reserve
PASSWORD: Final = "secret"
LARGE: Final = bytes(1 << 20 if ARE_REAL else 128 << 10)
AT_ONCE: Final = 1000 if ARE_REAL else 100


async def log_in(channel: Channel, user: str) -> None:
    request = admin.AuthenticateRequest(name=user, password=PASSWORD)
    path = "/etcdserverpb.Auth/Authenticate"
    answer = await channel.call(path, request, admin.AuthenticateResponse, may_repeat=True, seconds=SECONDS)
    channel.metadata = (("token", answer.token),)


class Greedy(AsyncExitStack):
    """One user, with all its connections."""

    def __init__(self, keys: ClientKeys, client_endpoint: str, watch_endpoint: str, proxy: str) -> None:
        super().__init__()
        self.name = keys.name
        self.key = f"/{self.name}/large".encode()
        self.client_endpoint, self.watch_endpoint, self.proxy = client_endpoint, watch_endpoint, proxy
        self._keys = keys
        self._context = zmq.asyncio.Context()
        self.callback(self._context.destroy, linger=0)
        self.client = AsyncClient(client_endpoint, keys=keys, timeout_seconds=SECONDS)
        self.push_async_callback(self.client.close)

    def socket(self, kind: int, endpoint: str, unread_frames: int = 0) -> zmq.asyncio.Socket:
        opened = self._context.socket(kind)
        opened.sndhwm, opened.rcvhwm = 0, unread_frames
        encrypt(opened, self._keys, self._keys.cluster_keys[0])
        opened.connect(endpoint)
        self.callback(opened.close, 0)
        return opened

    async def channel(self) -> Channel:
        opened = Channel([self.proxy], requires_leader=False)
        self.push_async_callback(opened.close)
        await log_in(opened, self.name)
        return opened

    def flood(self, request: Callable[[], Awaitable[Any]], callers: int = 1) -> None:
        async def repeat() -> None:
            while True:
                with suppress(AssentError):
                    await request()
                await asyncio.sleep(0.005)

        async def end() -> None:
            for task in tasks:
                task.cancel()
            ends = await asyncio.gather(*tasks, return_exceptions=True)
            assert [end for end in ends if not isinstance(end, asyncio.CancelledError)] == []

        tasks = [asyncio.create_task(repeat()) for _ in range(callers)]
        self.push_async_callback(end)


def more_than(name: str, unit: int = 1) -> int:
    """Returns how many things of this size fill a limit and any reserve beyond it."""
    return limit(name) * 16 // 10 // unit + 1


# ---------------------------------------------------------------- Assent's own protocol

_request_ids = count(1, protocol.MAX_REQUESTS_PER_FRAME)


def frame(kind: int, bodies: list[bytes]) -> bytes:
    return protocol.encode_request(kind, next(_request_ids), int(SECONDS * 1000), bodies)


async def write(socket: zmq.asyncio.Socket, bodies: list[bytes]) -> list[Any]:
    """Returns the results of those writes that were not refused."""
    await socket.send(frame(protocol.WRITE, bodies))
    results, answered = [], 0
    while answered < len(bodies):
        reply = protocol.decode_reply(await socket.recv())
        answered += reply.request_count
        if isinstance(reply, protocol.Results):
            results += protocol.split_results(reply.blob, reply.request_count)
    return results


def openings(number: int) -> list[bytes]:
    return [protocol.open_session_body(os.urandom(protocol.NONCE_BYTES)) for _ in range(number)]


async def _grant_all(greedy: Greedy, grant: Callable[[], Awaitable[Any]]) -> Exception:
    """Returns the refusal."""
    granted = 0
    while granted < more_than("leases"):
        answers = await asyncio.gather(*(grant() for _ in range(AT_ONCE)), return_exceptions=True)
        refusals = [each for each in answers if isinstance(each, Exception)]
        granted += AT_ONCE - len(refusals)
        # The reserve begins with an entry of the leader, which small limits can outrun.
        if refusals and greedy.name in str(refusals[0]):
            assert granted >= limit("leases") - 10, "a user gets what it got without a reserve"
            assert "leases" in str(refusals[0])
            return refusals[0]
    raise AssertionError("no lease was refused")


async def leases(greedy: Greedy) -> None:
    assert isinstance(await _grant_all(greedy, lambda: greedy.client.grant_lease(3600)), TooManyLeases)


async def sessions(greedy: Greedy) -> None:
    socket = greedy.socket(zmq.DEALER, greedy.client_endpoint)
    for _ in range(more_than("sessions", AT_ONCE)):
        await write(socket, openings(AT_ONCE))


async def results(greedy: Greedy) -> None:
    """Its sessions acknowledge nothing, so they have to remember each previous value."""
    socket = greedy.socket(zmq.DEALER, greedy.client_endpoint)
    in_session = limit("results of a session") // len(LARGE) - 1
    for _ in range(more_than("results", in_session * len(LARGE))):
        [(_, _, session, *_)] = await write(socket, openings(1))
        for sequence in range(1, in_session + 1):
            await write(
                socket, [protocol.put_body(session, sequence, 0, greedy.key, LARGE, flags=protocol.PREV_KV)]
            )


def _subscribe(greedy: Greedy, topics: Iterable[bytes]) -> None:
    socket = greedy.socket(zmq.SUB, greedy.watch_endpoint)
    for topic in topics:
        socket.subscribe(topic)


def _keys(greedy: Greedy, number: int, length: int = 0) -> list[bytes]:
    return [f"/{greedy.name}/{each}-".encode().ljust(length, b"x") for each in range(number)]


async def watches(greedy: Greedy) -> None:
    _subscribe(greedy, (stream_topic(key, b"") for key in _keys(greedy, more_than("watches"))))


async def watched_ranges(greedy: Greedy) -> None:
    _subscribe(greedy, (stream_topic(key + b"a", key + b"z") for key in _keys(greedy, RANGES)))


async def subscriptions(greedy: Greedy) -> None:
    _subscribe(greedy, _keys(greedy, more_than("watch_prefixes")))


async def long_subscriptions(greedy: Greedy) -> None:
    _subscribe(greedy, _keys(greedy, more_than("watch_bytes", topic_cost(bytes(4000))), 4000))


async def refused_subscriptions(greedy: Greedy) -> None:
    """Sends many times its limit, and withdraws nothing. That keeps libzmq busy for seconds."""
    await asyncio.to_thread(_subscribe, greedy, _keys(greedy, more_than("watch_bytes", 4000), 4000))


async def waiting_requests(greedy: Greedy) -> None:
    """Its writes name a session that does not exist: they pass the log, and change nothing."""
    size = min(limit("waiting_requests") // 8, 4096)
    bodies = [protocol.put_body(1 << 60, sequence, 0, greedy.key, b"") for sequence in range(1, size + 1)]
    for _ in range(more_than("waiting_requests", size)):
        socket = greedy.socket(zmq.DEALER, greedy.client_endpoint)
        greedy.flood(lambda socket=socket: write(socket, bodies))


async def unread_answers(greedy: Greedy) -> None:
    """A node refuses reads that have waited for a second. So it keeps asking, however slow the node is."""
    await greedy.client.put(greedy.key, LARGE)
    sockets = [
        greedy.socket(zmq.DEALER, greedy.client_endpoint, unread_frames=1)
        for _ in range(more_than("unread_bytes", limit("unread of a connection")))
    ]
    in_turn = cycle(sockets)

    async def ask() -> None:
        await next(in_turn).send(frame(protocol.READ, [protocol.range_body(greedy.key)]))

    for _ in range(len(sockets) * more_than("unread of a connection", len(LARGE))):
        await ask()
    greedy.flood(ask)


async def unread_events(greedy: Greedy) -> None:
    for _ in range(10):
        greedy.socket(zmq.SUB, greedy.watch_endpoint, unread_frames=1).subscribe(
            stream_topic(greedy.key, b"")
        )
    await _change_much(greedy)


async def _change_much(greedy: Greedy) -> None:
    """A copy of these events for each of ten watchers would not fit under the cap on memory."""
    for _ in range(300):
        await greedy.client.put(greedy.key, LARGE)


# ---------------------------------------------------------------- etcd's protocol


async def front_leases(greedy: Greedy) -> None:
    channel, request = await greedy.channel(), etcd.LeaseGrantRequest(TTL=3600)
    path, answer = f"{LEASE}Grant", etcd.LeaseGrantResponse
    await _grant_all(greedy, lambda: channel.call(path, request, answer, may_repeat=False, seconds=SECONDS))


async def front_watches(greedy: Greedy) -> None:
    stream = greedy.enter_context((await greedy.channel()).stream(WATCH, etcd.WatchResponse))
    keys = _keys(greedy, more_than("proxy's watches"))
    for key in keys:
        stream.send(etcd.WatchRequest(create_request=etcd.WatchCreateRequest(key=key)))
    answers = [await stream.receive() for _ in keys]
    refusals = [answer.cancel_reason for answer in answers if answer.canceled]
    assert len(keys) - len(refusals) == limit("proxy's watches") and greedy.name in refusals[0]


async def front_watched_ranges(greedy: Greedy) -> None:
    """Beyond the ranges that its node grants, a proxy watches prefixes and leaves out the other keys."""
    stream = greedy.enter_context((await greedy.channel()).stream(WATCH, etcd.WatchResponse))
    for key in _keys(greedy, RANGES):
        request = etcd.WatchCreateRequest(key=key + b"a", range_end=key + b"z")
        stream.send(etcd.WatchRequest(create_request=request))
        assert not (await stream.receive()).canceled


async def front_waiting_requests(greedy: Greedy) -> None:
    channel = await greedy.channel()
    never = etcd.Compare(result=etcd.CompareResult.GREATER, key=greedy.key, version=1 << 60)
    put = etcd.RequestOp(request_put=etcd.PutRequest(key=greedy.key, value=LARGE))
    request = etcd.TxnRequest(compare=[never], success=[put])
    greedy.flood(
        lambda: channel.call(f"{KV}Txn", request, etcd.TxnResponse, may_repeat=False, seconds=SECONDS),
        callers=2 * more_than("proxy's waiting bytes", len(LARGE)),
    )


async def _never_read(greedy: Greedy, path: str, requests: list[Any]) -> None:
    """Begins a call for each request on a new connection, whose window for answers stays small."""
    metadata = (await greedy.channel()).metadata
    options = [
        ("grpc.http2.bdp_probe", 0),
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.enable_http_proxy", 0),
    ]
    channel = await greedy.enter_async_context(grpc.aio.insecure_channel(greedy.proxy, options))
    for request in requests:
        call = channel.stream_stream(path, encode)(metadata=metadata)
        greedy.callback(call.cancel)
        await call.write(request)
        if path != WATCH:
            await call.done_writing()


async def front_unread_answers(greedy: Greedy) -> None:
    await greedy.client.put(greedy.key, LARGE)
    requests = [etcd.RangeRequest(key=greedy.key)] * more_than("proxy's unread answers", 2 * len(LARGE))
    for _ in range(4):
        await _never_read(greedy, f"{KV}Range", requests)


async def front_unread_events(greedy: Greedy) -> None:
    await _never_read(
        greedy, WATCH, [etcd.WatchRequest(create_request=etcd.WatchCreateRequest(key=greedy.key))] * 10
    )
    await _change_much(greedy)
