"""Calls of gRPC over a real connection: what a method is given, and what its client gets."""

import gzip
import struct

import pytest

from kvstore.etcd.errors import CANCELLED, FAILED_PRECONDITION, UNFINISHED
from kvstore.etcd.http2.frames import ErrorCode
from kvstore.etcd.proto import codec
from kvstore.etcd.proto.messages import PutRequest, PutResponse
from kvstore.etcd.server import http2
from kvstore.etcd.server.grpc import MAX_REQUEST_BYTES
from kvstore.etcd.server.http2 import MAX_WAITING_BYTES
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.served_methods import PART, Served, framed, with_served


def compressed(message: bytes) -> bytes:
    packed = gzip.compress(message)
    return b"\1" + struct.pack(">I", len(packed)) + packed


def test_a_call_is_answered_with_its_deadline_and_metadata_known():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        answer = await client.call("/test.KV/Echo", PutRequest(value=b"four"), grpc_timeout="250m", token="t")
        [message] = answer.messages
        assert codec.decode(PutResponse, message).header.revision == 4
        assert answer.headers["content-type"] == "application/grpc"
        assert answer.refusal == (0, "")
        [caller] = served.desk.callers
        assert caller.timeout_seconds == 0.25
        assert caller.metadata["token"] == "t"

    with_served(scenario)


@pytest.mark.parametrize("size", [0, 70_000, 1 << 20, MAX_REQUEST_BYTES - 10])
def test_a_request_may_come_in_many_parts(size):
    async def scenario(served: Served) -> None:
        client = await served.connect()
        answer = await client.call("/test.KV/Echo", PutRequest(value=bytes(size)))
        header = codec.decode(PutResponse, answer.messages[0]).header
        assert header.revision == size

    with_served(scenario)


@pytest.mark.parametrize(
    ("path", "request_", "headers", "refusal"),
    [
        ("/test.KV/Echo", PutRequest(key=b"refuse"), {}, (9, "100 %25 wrong, tr%C3%A8s")),
        ("/test.KV/Echo", PutRequest(key=b"fail"), {}, (2, "etcdserver: a defect")),
        ("/test.KV/Echo", PutRequest(key=b"alone"), {"grpc_timeout": "1H"}, (14, "etcdserver: no leader")),
        ("/test.KV/Echo", PutRequest(key=b"alone"), {"grpc_timeout": "1u"}, (4, "context deadline exceeded")),
        ("/test.KV/None", PutRequest(), {}, (12, "unknown method None for service test.KV")),
        ("/other.KV/None", PutRequest(), {}, (12, "unknown service other.KV")),
        ("/test.KV/Echo", PutRequest(), {"grpc_timeout": "soon"}, (13, "malformed grpc-timeout: 'soon'")),
        (
            "/test.KV/Echo",
            PutRequest(),
            {"grpc_encoding": "deflate"},
            (12, 'grpc: Decompressor is not installed for grpc-encoding "deflate"'),
        ),
        ("/test.KV/Echo", b"", {}, (2, "EOF")),
        ("/test.KV/Echo", b"\0\0\0\0\2a", {}, (13, "unexpected EOF")),
        ("/test.KV/Echo", b"\0\0\0\0\0" * 2, {}, (13, "more than one message")),
        (
            "/test.KV/Echo",
            b"\1\0\0\0\0",
            {},
            (13, "grpc: compressed flag set with identity or empty encoding"),
        ),
        (
            "/test.KV/Echo",
            b"\1\0\0\0\1a",
            {"grpc_encoding": "gzip"},
            (13, "grpc: failed to decompress the received message: unexpected EOF"),
        ),
        (
            "/test.KV/Echo",
            compressed(bytes(MAX_REQUEST_BYTES + 1)),
            {"grpc_encoding": "gzip"},
            (8, "grpc: received message after decompression larger than max 2097152"),
        ),
        ("/test.KV/Steps", PutRequest(key=b"busy"), {}, (8, "etcdserver: too many requests")),
    ],
)
def test_a_refusal_has_a_code_and_a_text(path, request_, headers, refusal):
    async def scenario(served: Served) -> None:
        client = await served.connect()
        answer = await client.call(path, request_, **headers)
        assert answer.refusal == refusal
        assert answer.messages == []
        assert (await client.call("/test.KV/Echo", PutRequest())).refusal == (0, "")

    with_served(scenario)


def test_the_deadline_of_a_stream_logs_no_error(caplog):
    async def scenario(served: Served) -> None:
        client = await served.connect()
        answer = await client.end_of(client.begin("/test.KV/Talk", grpc_timeout="1m"))
        assert answer.refusal == (4, "context deadline exceeded")

    with_served(scenario)
    assert "event=call_failed" not in caplog.text


def test_a_defect_in_a_stream_is_logged_even_if_it_is_a_timeout(caplog):
    async def converse(*_):
        raise TimeoutError("a defect")

    async def scenario(served: Served) -> None:
        served.desk.converse = converse
        client = await served.connect()
        answer = await client.end_of(client.begin("/test.KV/Talk", grpc_timeout="1H"))
        assert answer.refusal == (2, "etcdserver: a defect")

    with_served(scenario)
    assert "event=call_failed" in caplog.text


def test_messages_may_be_compressed():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        request = PutRequest(key=b"a", value=b"four")
        packed = compressed(codec.encode(request))
        answer = await client.call("/test.KV/Echo", packed, grpc_encoding="gzip")
        assert codec.decode(PutResponse, answer.messages[0]).header.revision == 4
        stream_id = client.begin("/test.KV/Talk", grpc_encoding="gzip")
        await client.send(stream_id, packed + framed(request) + packed[:10])
        await client.send(stream_id, packed[10:])
        messages = await client.messages_of(stream_id, 3)
        assert [codec.decode(PutRequest, each) for each in messages] == [request] * 3

    with_served(scenario)


def test_a_call_waits_its_turn_while_enough_answers_are_under_way(monkeypatch):
    """Only a call that may wait for days takes no turn from others, and needs none."""
    monkeypatch.setattr(http2, "MAX_EXPECTED_BYTES", 1)

    async def scenario(served: Served) -> None:
        client = await served.connect()
        streams = [client.begin("/test.KV/Queue"), *(client.begin("/test.KV/Echo") for _ in range(5))]
        for stream_id in streams:
            await client.send(stream_id, framed(PutRequest(key=b"wait")), is_last=True)
        client.reset(streams.pop())
        assert (await client.call("/test.KV/Queue", PutRequest())).refusal == (0, "")
        assert len(served.desk.callers) == 3  # one of them for Echo
        served.desk.may_answer.set()
        for stream_id in streams:
            assert (await client.end_of(stream_id)).refusal == (0, "")
        assert len(served.desk.callers) == 6

    with_served(scenario)


def test_a_call_waits_while_its_client_has_much_to_read(monkeypatch):
    monkeypatch.setattr(http2, "MAX_UNREAD_BYTES", 100_000)

    async def scenario(served: Served) -> None:
        client = await served.connect()
        client.keeps_windows_shut = True
        flooded = client.begin("/test.KV/Talk")
        await client.send(flooded, framed(PutRequest(key=b"flood", value=bytes(10_000))))
        await until(lambda: served.desk.sent * 10_000 > MAX_WAITING_BYTES)
        waiting = client.begin("/test.KV/Echo")
        await client.send(waiting, framed(PutRequest()), is_last=True)
        assert (await client.call("/test.KV/Queue", PutRequest())).refusal == (0, "")
        assert not client.answers[waiting].headers
        client.reset(flooded)
        assert (await client.end_of(waiting)).refusal == (0, "")

    with_served(scenario)


def test_requests_that_wait_for_their_turn_are_bounded(monkeypatch):
    monkeypatch.setattr(http2, "MAX_EXPECTED_BYTES", 1)
    monkeypatch.setattr(http2, "MAX_HELD_BYTES", 250)

    async def scenario(served: Served) -> None:
        client = await served.connect()
        request = framed(PutRequest(key=b"wait", value=bytes(100)))
        streams = [client.begin("/test.KV/Echo") for _ in range(4)]
        for stream_id in streams:
            await client.send(stream_id, request, is_last=True)
        assert (await client.end_of(streams.pop())).refusal == (8, "etcdserver: too many requests")
        served.desk.may_answer.set()
        for stream_id in streams:
            assert (await client.end_of(stream_id)).refusal == (0, "")

    with_served(scenario)


def test_a_call_of_one_step_waits_for_a_cluster_that_has_too_much_to_do():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        assert (await client.call("/test.KV/Echo", PutRequest(key=b"busy"))).refusal == (0, "")

    with_served(scenario)


def test_a_message_that_is_too_large_is_refused_before_it_has_come():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        stream_id = client.begin("/test.KV/Echo")
        await client.send(stream_id, b"\0" + struct.pack(">I", MAX_REQUEST_BYTES + 1) + b"a")
        answer = await client.end_of(stream_id)
        assert answer.refusal == (8, "grpc: received message larger than max (2097153 vs. 2097152)")

    with_served(scenario)


def test_a_request_whose_rest_does_not_come_is_refused_and_others_go_on(monkeypatch):
    monkeypatch.setattr(http2, "SILENCE_SECONDS", 0.1)

    async def scenario(served):
        client = await served.connect()
        talking = client.begin("/test.KV/Talk")
        await client.send(talking, framed(PutRequest(key=b"a")))
        await client.messages_of(talking, 1)
        stream_id = client.begin("/test.KV/Echo")
        await client.send(stream_id, framed(PutRequest(value=b"abc"))[:6])
        refusal = (await client.end_of(stream_id)).refusal
        assert refusal == UNFINISHED
        await client.send(talking, framed(PutRequest(key=b"b")))
        assert len(await client.messages_of(talking, 2)) == 2

    with_served(scenario)


def test_a_client_that_gives_up_ends_the_work_for_it():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        for path in ("/test.KV/Echo", "/test.KV/Talk"):
            stream_id = client.begin(path)
            await client.send(stream_id, framed(PutRequest(key=b"wait")), is_last=path.endswith("Echo"))
        await client.messages_of(stream_id, 1)
        client.reset(stream_id)
        await until(lambda: served.desk.cancelled == 1)
        await client.close()
        await until(lambda: served.desk.cancelled == 2)

    with_served(scenario)


def test_a_long_answer_is_read_while_its_client_reads_it(monkeypatch):
    monkeypatch.setattr(http2, "MAX_WAITING_BYTES", 1)

    async def scenario(served):
        client = await served.connect()
        client.keeps_windows_shut = True
        stream_id = client.begin("/test.KV/Long")
        await client.send(stream_id, framed(PutRequest()), is_last=True)
        while len(client.answers[stream_id].data) < 60_000:
            await client.read()
        assert served.desk.sent == 1
        client.keeps_windows_shut = False
        answer = await client.call("/test.KV/Long", PutRequest())
        assert answer.refusal == (0, "") and answer.messages == [10 * PART]
        client.reset(stream_id)
        await until(lambda: served.desk.traffic.handled["/test.KV/Long", CANCELLED] == 1)
        assert served.desk.sent == 11

    with_served(scenario)


def test_an_answer_whose_rest_cannot_be_read_is_no_answer():
    async def scenario(served):
        client = await served.connect()
        answer = await client.call("/test.KV/Long", PutRequest(key=b"fail"))
        assert answer.reset_code == ErrorCode.REFUSED_STREAM and not answer.messages
        assert served.desk.traffic.handled["/test.KV/Long", FAILED_PRECONDITION] == 1
        assert (await client.call("/test.KV/Long", PutRequest())).messages == [10 * PART]

    with_served(scenario)


def test_a_client_that_gives_a_long_answer_up_ends_the_reading():
    async def scenario(served):
        client = await served.connect()
        stream_id = client.begin("/test.KV/Long")
        await client.send(stream_id, framed(PutRequest(key=b"wait")), is_last=True)
        await until(lambda: served.desk.sent == 5)
        client.reset(stream_id)
        await until(lambda: served.desk.cancelled == 1)
        assert (await client.call("/test.KV/Long", PutRequest())).messages == [10 * PART]

    with_served(scenario)


def test_a_client_that_goes_just_before_its_long_answer_begins_leaves_nothing_behind():
    async def scenario(served):
        client = await served.connect()
        stream_id = client.begin("/test.KV/Long")
        await until(lambda: served.connections)
        [connection] = served.connections
        served.desk.on_long = connection.transport.abort
        await client.send(stream_id, framed(PutRequest()), is_last=True)
        await until(lambda: served.desk.traffic.handled["/test.KV/Long", CANCELLED] == 1)
        assert not connection._work and not connection._answering and served.desk.sent == 0

    with_served(scenario)


def test_a_conversation_ends_at_its_deadline():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        stream_id = client.begin("/test.KV/Talk", grpc_timeout="200m")
        await client.send(stream_id, framed(PutRequest(key=b"a")) + framed(PutRequest(key=b"b")))
        answer = await client.end_of(stream_id)
        assert [codec.decode(PutRequest, each).key for each in answer.messages] == [b"a", b"b"]
        assert answer.refusal == (4, "context deadline exceeded")

    with_served(scenario)


def test_a_method_waits_for_a_client_that_reads_slowly():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        client.keeps_windows_shut = True
        stream_id = client.begin("/test.KV/Talk")
        request = PutRequest(key=b"flood", value=bytes(10_000))
        await client.send(stream_id, framed(request))
        await until(lambda: served.desk.sent * 10_000 > MAX_WAITING_BYTES)
        for _ in range(100):  # other calls are answered while this one stands still
            assert (await client.call("/test.KV/Echo", PutRequest())).refusal == (0, "")
        assert served.desk.sent * 10_000 < 2 * MAX_WAITING_BYTES

    with_served(scenario)


def test_all_that_send_on_one_stream_go_on_when_the_client_reads_again():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        stream_id = client.begin("/test.KV/Talk")
        await client.send(stream_id, framed(PutRequest(key=b"chorus", value=bytes(MAX_WAITING_BYTES))))
        await client.messages_of(stream_id, 5)
        await client.send(stream_id, framed(PutRequest(key=b"after")))
        await client.messages_of(stream_id, 6)

    with_served(scenario)


def test_the_end_of_the_server_ends_a_stream_of_json_with_an_error_line():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        talking = client.begin("/v3/talk", content_type="application/json")
        await client.send(talking, b"{}\n")
        await until(lambda: served.desk.sent)
        [connection] = served.connections
        connection.stop()
        assert b"server stopped" in (await client.end_of(talking)).data.splitlines()[-1]

    with_served(scenario)


def test_the_end_of_the_server_ends_conversations_and_lets_calls_finish():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        waiting, talking = client.begin("/test.KV/Echo"), client.begin("/test.KV/Talk")
        await client.send(waiting, framed(PutRequest(key=b"wait", value=b"12")), is_last=True)
        await client.send(talking, framed(PutRequest()))
        await client.messages_of(talking, 1)
        [connection] = served.connections
        connection.stop()
        assert (await client.end_of(talking)).refusal == (14, "etcdserver: server stopped")
        served.desk.may_answer.set()
        [message] = (await client.end_of(waiting)).messages
        assert client.is_closing
        assert codec.decode(PutResponse, message).header.revision == 2
        with pytest.raises(ConnectionResetError):
            await client.read()

    with_served(scenario)


def test_a_ping_on_a_busy_connection_is_answered_even_if_no_answer_takes_it_along():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        await client.call("/test.KV/Echo", PutRequest())
        client._h2.ping(b"12345678")
        client._send()
        await client._reader.readuntil(b"12345678")

    with_served(scenario)
