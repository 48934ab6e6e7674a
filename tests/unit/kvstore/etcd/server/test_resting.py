"""A proxy spends no steps on connections and messages that need none."""

import asyncio
from unittest.mock import Mock

import pytest

from kvstore.etcd import proxy as proxy_module
from kvstore.etcd.http2.responses import STREAM_WINDOW_BYTES
from kvstore.etcd.method import Caller
from kvstore.etcd.proto.messages import PutRequest
from kvstore.etcd.server import http2
from kvstore.process import headroom
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.called_proxy import with_proxy
from tests.unit.kvstore.etcd.served_methods import Served, framed, with_served
from tests.unit.kvstore.etcd.watch_calls import created, put, revisions_until


def test_only_an_open_connection_with_unread_bytes_is_looked_at():
    async def scenario(served: Served) -> None:
        backed_up = served.desk.unread.backed_up
        quiet, slow = await served.connect(), await served.connect()
        await quiet.call("/test.KV/Long", PutRequest())
        assert not backed_up
        served.desk.unread.wants_look.clear()
        slow.keeps_windows_shut = True
        await slow.send(slow.begin("/test.KV/Talk"), framed(PutRequest(key=b"flood", value=bytes(10_000))))
        await until(lambda: backed_up)
        [connection] = backed_up
        assert served.desk.unread.wants_look.is_set()
        await slow.close()
        await until(lambda: len(served.connections) == 1)
        connection._flush()  # as one that was due when the connection ended
        assert not backed_up

    with_served(scenario)


def test_a_connection_of_http1_is_looked_at_while_its_socket_is_full():
    async def scenario(served: Served) -> None:
        _, writer = await asyncio.open_connection("127.0.0.1", served.http1_port)
        await until(lambda: served.connections)
        [connection] = served.connections
        for step, is_backed_up in (connection.pause_writing, True), (connection.resume_writing, False):
            step()
            assert (connection in served.desk.unread.backed_up) == is_backed_up
        connection.pause_writing()
        writer.close()
        await until(lambda: not served.connections)
        assert not served.desk.unread.backed_up

    with_served(scenario)


def test_only_the_rest_of_a_message_has_a_timeout(monkeypatch):
    async def scenario(served: Served) -> None:
        client, message = await served.connect(), framed(PutRequest(key=b"a"))
        stream_id = client.begin("/test.KV/Talk")
        await client.send(stream_id, message)
        await client.messages_of(stream_id, 1)
        monkeypatch.setattr(http2, "asyncio", spy := Mock(wraps=asyncio))
        await client.send(stream_id, message)
        await client.messages_of(stream_id, 2)
        assert spy.timeout.call_count == 0
        await client.send(stream_id, message + message[:3])
        await client.messages_of(stream_id, 3)
        spy.timeout.assert_called_once_with(http2.SILENCE_SECONDS)

    with_served(scenario)


def test_a_known_caller_is_identified_without_a_timeout(monkeypatch):
    async def scenario(called) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(called.proxy.logins, "identify", identify := Mock(return_value=True))
            patch.setattr(asyncio, "timeout", timeout := Mock(wraps=asyncio.timeout))
            await called.proxy.identify(Caller())
        assert (identify.call_count, timeout.call_count) == (1, 0)

    with_proxy(scenario)


def test_a_whole_message_that_has_no_answer_yet_needs_no_flush():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        await client.send(stream_id := client.begin("/test.KV/Talk"), framed(PutRequest(key=b"a")))
        await client.messages_of(stream_id, 1)
        [connection] = served.connections
        connection.consumed(stream_id, 10)
        assert not connection._is_flush_due
        connection.consumed(stream_id, STREAM_WINDOW_BYTES)
        assert connection._is_flush_due

    with_served(scenario)


@pytest.mark.parametrize("cause", ["unread events", "a look at the memory"])
def test_a_proxy_tidies_only_while_there_is_a_cause(cause, monkeypatch):
    monkeypatch.setattr(proxy_module, "REST_SECONDS", 3600)
    monkeypatch.setattr(proxy_module, "LOOK_SECONDS", 0)
    monkeypatch.setattr(headroom, "_QUIET_SECONDS", 3600)

    async def scenario(called) -> None:
        proxy, stream = called.proxy, called.converse("Watch/Watch")
        monkeypatch.setattr(proxy.unread, "look", look := Mock(wraps=proxy.unread.look))

        async def looks() -> int:
            """Returns the number of looks in 20 iterations of the loop."""
            before = look.call_count
            for _ in range(20):
                await asyncio.sleep(0)
            return look.call_count - before

        await created(stream, key=b"a")
        monkeypatch.setattr(proxy.headroom, "_was_asked", False)
        await looks()
        assert await looks() == 0
        if cause == "unread events":
            stream.can_read.clear()
            revisions = [await put(called, b"a") for _ in range(5)]
            await until(proxy.client.lowlevel.watches.with_queue)
        else:
            proxy.has_plenty_of_memory()
        assert await looks() > 3
        if cause == "unread events":
            stream.can_read.set()
            await revisions_until(stream, revisions[-1])
        else:
            monkeypatch.setattr(headroom, "_QUIET_SECONDS", 0)
        await looks()
        assert await looks() == 0
        stream.running.cancel()

    with_proxy(scenario)
