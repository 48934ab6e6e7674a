"""How much memory a proxy takes for a long list, whose client reads it and keeps nothing."""

import asyncio
import tracemalloc
from collections.abc import Awaitable

import pytest

from kvstore.etcd.proto.messages import RangeRequest, SortOrder, SortTarget
from kvstore.etcd.server.server import Server
from kvstore.etcd.services import kv
from kvstore.etcd.services.kv import LONG_ANSWER_BYTES
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.http2_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    POST,
    PREFACE,
    SETTINGS,
    WINDOW_UPDATE,
    Frame,
    number,
    request,
    setting,
)
from tests.unit.kvstore.etcd.real_server import with_server
from tests.unit.kvstore.etcd.served_methods import framed

KEYS = 1600
VALUE_BYTES = 40 << 10
LIST_BYTES = KEYS * VALUE_BYTES
PAGE = 50
WINDOW_BYTES = (1 << 31) - 1
INITIAL_WINDOW_SIZE = 4
# For what is under way. The nodes of the test are in the same process, and count as well.
MARGIN_BYTES = 48 << 20

RANGE = tuple((name, "/etcdserverpb.KV/Range" if name == ":path" else value) for name, value in POST)


async def read_by_grpc(port: int, *requests: RangeRequest) -> int:
    """Returns how many bytes of data have come."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(PREFACE + bytes(Frame(SETTINGS, 0, 0, setting(INITIAL_WINDOW_SIZE, WINDOW_BYTES))))
    writer.write(bytes(Frame(WINDOW_UPDATE, 0, 0, number(WINDOW_BYTES - 65_535))))
    size = 0
    for at, message in enumerate(requests):
        stream_id = 2 * at + 1
        writer.write(bytes(request(stream_id, END_HEADERS, (*RANGE, ("content-type", "application/grpc")))))
        writer.write(bytes(Frame(DATA, END_STREAM, stream_id, framed(message))))
        kind = flags = 0
        while kind != HEADERS or not flags & END_STREAM:
            head = await reader.readexactly(9)
            payload = await reader.readexactly(int.from_bytes(head[:3]))
            kind, flags = head[3], head[4]
            size += len(payload) if kind == DATA else 0
    writer.close()
    return size


async def read_by_json(port: int) -> int:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    body = b'{"key": "YQ==", "range_end": "Yg=="}'
    head = b"POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
    writer.write(head % len(body) + body)
    size = 0
    while data := await reader.read(1 << 16):
        size += len(data)
    writer.close()
    return size


async def most_bytes(reading: Awaitable[int]) -> int:
    """How much memory Python took meanwhile, at its peak."""
    tracemalloc.start()
    try:
        assert await reading > LIST_BYTES
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.nightly
def test_a_long_list_takes_little_memory_unless_it_has_to_be_sorted():
    async def scenario(server: Server, port: int) -> None:
        put, value = server.proxy.client.put, b"v" * VALUE_BYTES
        firsts = range(0, KEYS, PAGE)
        for first in firsts:
            await asyncio.gather(*(put(b"a%04d" % key, value) for key in range(first, first + PAGE)))
        pages = [RangeRequest(key=b"a%04d" % first, range_end=b"b", limit=PAGE) for first in firsts]
        assert await most_bytes(read_by_grpc(port, *pages)) < MARGIN_BYTES
        whole = RangeRequest(key=b"a", range_end=b"b")
        assert await most_bytes(read_by_grpc(port, whole)) < LONG_ANSWER_BYTES + MARGIN_BYTES
        by_value = RangeRequest(key=b"a", range_end=b"b", sort_target=SortTarget.VALUE)
        assert await most_bytes(read_by_grpc(port, by_value)) < LIST_BYTES + MARGIN_BYTES
        assert await most_bytes(read_by_json(port)) < LONG_ANSWER_BYTES + MARGIN_BYTES

    with_server(scenario)


@pytest.mark.parametrize(
    ("options", "wanted"),
    [
        ({}, range(25)),
        ({"limit": 13}, range(13)),
        ({"limit": 20, "sort_order": SortOrder.DESCEND}, range(24, 4, -1)),
        ({"sort_target": SortTarget.VALUE}, range(24, -1, -1)),
        ({"sort_target": SortTarget.VALUE, "limit": 11}, range(24, 13, -1)),
    ],
)
def test_many_small_keys_are_handled_a_few_at_a_time(monkeypatch, options, wanted):
    """Renewals of other clients wait while a page is decoded or encoded."""
    monkeypatch.setattr(kv, "PAGE_RECORDS", 10)
    pages = []

    async def scenario(called: CalledProxy) -> None:
        ask_page = called.proxy.ask_page

        async def counted(*arguments):
            page = await ask_page(*arguments)
            pages.append(len(page.items))
            return page

        monkeypatch.setattr(called.proxy, "ask_page", counted)
        await asyncio.gather(*(called.proxy.client.put(f"a{n:02}", f"{99 - n}") for n in range(25)))
        found = await called.call("KV/Range", RangeRequest(key=b"a", range_end=b"b", **options))
        assert [each.key for each in found.kvs] == [b"a%02d" % n for n in wanted]
        assert (found.count, found.more) == (25, len(wanted) < 25)

    with_proxy(scenario)
    assert max(pages) == 10
