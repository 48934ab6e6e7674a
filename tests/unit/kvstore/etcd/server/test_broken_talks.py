"""Clients of HTTP/2 that break the protocol, do not read, or do not finish what they begin."""

import asyncio
import socket

import pytest

from kvstore.etcd.errors import CANCELLED, TOO_MANY_REQUESTS, UNFINISHED
from kvstore.etcd.http2.responses import CONNECTION_WINDOW_BYTES
from kvstore.etcd.proto.messages import PutRequest
from kvstore.etcd.server import http2, json_gateway
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.http2_client import (
    DATA,
    END_HEADERS,
    POST,
    PREFACE,
    PUSH_PROMISE,
    SETTINGS,
    WINDOW_UPDATE,
    Frame,
    number,
    request,
    setting,
)
from tests.unit.kvstore.etcd.served_methods import Served, framed, with_served

INITIAL_WINDOW_SIZE = 4  # the number of this setting
BROKEN = bytes(Frame(PUSH_PROMISE, 0, 1))  # no client may send it


def begun(stream_id: int, path: str, data: bytes) -> bytes:
    """A call of gRPC of which this much has come."""
    headers = (*((name, path if name == ":path" else value) for name, value in POST), GRPC)
    return bytes(request(stream_id, END_HEADERS, headers)) + bytes(Frame(DATA, 0, stream_id, data))


GRPC = ("content-type", "application/grpc")


def test_a_client_that_breaks_the_protocol_and_does_not_read_is_disconnected(monkeypatch):
    """The socket takes nothing more, so the last words never leave."""
    monkeypatch.setattr(http2, "SILENCE_SECONDS", 0.1)

    async def scenario(served: Served) -> None:
        _, writer = await asyncio.open_connection("127.0.0.1", served.http2_port, limit=1)
        await until(lambda: served.connections)
        [connection] = served.connections
        connection.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        writer.write(PREFACE + bytes(Frame(SETTINGS, 0, 0, setting(INITIAL_WINDOW_SIZE, 1 << 30))))
        writer.write(bytes(Frame(WINDOW_UPDATE, 0, 0, number(1 << 30))))
        for stream_id in range(1, 99, 2):
            chorus = framed(PutRequest(key=b"chorus", value=bytes(15_000)))
            writer.write(begun(stream_id, "/test.KV/Talk", chorus))
        await until(lambda: connection._is_full and len(served.desk.callers) == 49)
        writer.write(BROKEN)
        await until(lambda: served.desk.cancelled == 49)
        await until(lambda: not served.connections)
        writer.close()

    with_served(scenario)


def test_a_method_whose_stream_is_gone_does_not_keep_others_from_their_turn():
    async def scenario(served: Served) -> None:
        await served.connect()
        await until(lambda: served.connections)
        [connection] = served.connections

        async def send_all() -> None:
            for _ in range(100):
                await connection.send(1, b"a")

        sending = asyncio.create_task(send_all())
        await asyncio.sleep(0)
        assert not sending.done()
        await sending

    with_served(scenario)


def test_calls_that_are_given_up_before_they_begin_count_as_cancelled(monkeypatch):
    monkeypatch.setattr(http2, "MAX_EXPECTED_BYTES", 1)

    async def scenario(served: Served) -> None:
        traffic, whole = served.desk.traffic, framed(PutRequest(key=b"wait"))
        for has_failed in (False, True):
            client = await served.connect()
            parts = [client.begin("/test.KV/Steps") for _ in range(3)]
            for stream_id in parts:
                await client.send(stream_id, whole[:6])
            under_way, *held = [client.begin("/test.KV/Echo") for _ in range(3)]
            for stream_id in (under_way, *held):
                await client.send(stream_id, whole, is_last=True)
            client.reset(parts[0])
            client.reset(held[0])
            await until(lambda: traffic.handled["/test.KV/Steps", CANCELLED] % 3 == 1)
            await until(lambda: traffic.handled["/test.KV/Echo", CANCELLED] % 3 == 1)
            if has_failed:
                client._writer.write(BROKEN)
            else:
                await client.close()
            await until(lambda: not served.connections)
        assert traffic.started == {"/test.KV/Steps": 6, "/test.KV/Echo": 6}
        await until(lambda: traffic.handled.total() == 12)
        assert {code for _, code in traffic.handled} == {CANCELLED}

    with_served(scenario)


def test_a_half_sent_call_is_refused_though_its_client_says_other_things(monkeypatch):
    monkeypatch.setattr(http2, "SILENCE_SECONDS", 0.1)

    async def scenario(served: Served) -> None:
        client = await served.connect()
        stream_id = client.begin("/test.KV/Echo")
        await client.send(stream_id, framed(PutRequest(value=b"abc"))[:6])

        async def ping() -> None:
            while True:
                client._h2.ping(b"are you?")
                client._send()
                await asyncio.sleep(0.005)

        pinging = asyncio.create_task(ping())
        try:
            assert (await client.end_of(stream_id)).refusal == UNFINISHED
        finally:
            pinging.cancel()

    with_served(scenario)


@pytest.mark.parametrize(
    ("path", "kind", "whole"),
    [
        ("/test.KV/Talk", "application/grpc", framed(PutRequest(value=b"abc"))),
        ("/v3/talk", "application/json", b'{"value":"YWJj"}\n'),
    ],
    ids=["gRPC", "JSON"],
)
def test_a_stream_may_be_silent_between_messages_and_not_within_one(path, kind, whole, monkeypatch):
    monkeypatch.setattr(http2, "SILENCE_SECONDS", 0.1)
    monkeypatch.setattr(json_gateway, "SILENCE_SECONDS", 0.1)

    async def scenario(served: Served) -> None:
        client = await served.connect()
        calm, unfinished = (client.begin(path, content_type=kind) for _ in range(2))
        await client.send(calm, whole)
        await client.send(unfinished, whole + whole[:6])
        refused = await client.end_of(unfinished)
        assert UNFINISHED[1] in (refused.refusal[1] if kind == "application/grpc" else refused.data.decode())
        await asyncio.sleep(0.2)  # so long that the other one would have been refused, too
        await client.send(calm, whole, is_last=True)
        answer = await client.end_of(calm)
        assert UNFINISHED[1] not in str(answer)

    with_served(scenario)


CALL = framed(PutRequest(value=bytes(100)))
JSON = b'{"value":"%s"}' % (b"YWJj" * 25)


@pytest.mark.parametrize(
    ("path", "kind", "whole"),
    [
        ("/test.KV/Echo", "application/grpc", CALL),
        ("/test.KV/Talk", "application/grpc", CALL),
        ("/v3/echo", "application/json", JSON),
        ("/v3/talk", "application/json", JSON),
    ],
)
def test_what_is_kept_of_half_sent_requests_is_bounded(path, kind, whole, monkeypatch):
    monkeypatch.setattr(http2, "MAX_HELD_BYTES", 250)

    async def scenario(served: Served) -> None:
        client = await served.connect()
        streams = [client.begin(path, content_type=kind) for _ in range(4)]
        await client.send(streams[0], whole[:100])
        client.reset(streams.pop(0))  # its part is kept no longer
        for stream_id in streams:
            await client.send(stream_id, whole[:100])
        refused = await client.end_of(streams.pop())
        if kind == "application/grpc":
            assert refused.refusal == TOO_MANY_REQUESTS
        else:
            assert refused.headers[":status"] == "429"
        for stream_id in streams:
            await client.send(stream_id, whole[100:], is_last=True)
            answer = await client.end_of(stream_id)
            assert answer.data and answer.headers[":status"] == "200"
        [connection] = served.connections
        assert connection._held_bytes == 0

    with_served(scenario)


def test_calls_that_may_wait_for_days_leave_others_room_to_send():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        await client.call("/test.KV/Queue", PutRequest())  # after this it knows how much it may send
        request = framed(PutRequest(key=b"wait", value=bytes(16_000)))
        for _ in range(CONNECTION_WINDOW_BYTES // len(request)):
            client._h2.send_data(client.begin("/test.KV/Queue"), request, end_stream=True)
            client._send()
        assert (await client.call("/test.KV/Echo", PutRequest(value=bytes(16_000)))).refusal == (0, "")

    with_served(scenario)
