"""KV's RangeStream: the answer of a Range in many messages, of which the proxy holds one page at a time.

The chunks carry the records in their order. Only the last one has the header, `more` and `count`. It also has
the last records: Kubernetes stops reading when its limit is reached, and refuses an empty chunk with `more`.
"""

from collections.abc import AsyncGenerator
from contextlib import suppress
from operator import attrgetter
from typing import Final

from kvstore import client
from kvstore.client.range_results import RangeResult
from kvstore.etcd.errors import UNIMPLEMENTED, Refusal
from kvstore.etcd.method import Caller, Chunks, Method
from kvstore.etcd.proto.encoders import range_response, record_parts, sized
from kvstore.etcd.proto.messages import RangeRequest, RangeStreamResponse
from kvstore.etcd.proxy import Proxy
from kvstore.etcd.services import repeated
from kvstore.etcd.services.checks import check_key
from kvstore.etcd.services.kv import first_page, next_page, rest_of

_RANGE_RESPONSE: Final = b"\x0a"  # the tag of the only field of a chunk
# It begins with the text by which etcd refuses every such order.
_TOO_LARGE_TO_SORT: Final = (
    UNIMPLEMENTED,
    "RangeStream does not support custom sort orders for a range of this size: sort by key, or use Range",
)


async def range_stream(proxy: Proxy, request: RangeRequest, caller: Caller) -> Chunks:
    """Reads the first page. The others are read as of its revision, when the client has room for them."""
    if request.sort_target:
        return Chunks(_pages(proxy, request, caller, await _sorted_page(proxy, request, caller)))
    with suppress(client.Compacted, client.FutureRevision):  # perhaps only between its two reads
        if response := await repeated.read(proxy, request, caller):
            return Chunks(_only(_last_chunks(response)))
    return Chunks(_pages(proxy, request, caller, await proxy.ask_page(first_page(request), caller)))


async def _sorted_page(proxy: Proxy, request: RangeRequest, caller: Caller) -> RangeResult:
    """Refuses what a node cannot sort into one page, because the proxy would have to hold the whole range."""
    with suppress(client.TooLarge):
        page = await proxy.ask_page(first_page(request), caller)
        if rest_of(request, page) is None:
            return page
    raise Refusal(*_TOO_LARGE_TO_SORT)


async def _pages(
    proxy: Proxy, request: RangeRequest, caller: Caller, page: RangeResult
) -> AsyncGenerator[list[bytes]]:
    revision, count, asked = page.revision, page.count, request
    while (rest := rest_of(request, page)) is not None:
        yield _chunks(_take_records(page))
        await proxy.logins.check_password(caller)
        request, page = rest, await next_page(proxy, rest, caller, has_begun=True)
    records, parts = len(page.items), _take_records(page)
    if request is asked and request.range_end:  # a list of one page
        repeated.note(proxy, request, records, sum(map(len, parts)))
    header = proxy.encoded_header(revision)
    chunks = _last_chunks(range_response(header, parts, more=page.more, count=count))
    parts.clear()
    yield chunks


async def _only(chunks: list[bytes]) -> AsyncGenerator[list[bytes]]:
    yield chunks


def _take_records(page: RangeResult) -> list[bytes]:
    """Encodes the records of a page, and empties it."""
    items, page.items = page.items, []
    return record_parts(items)


def _chunks(parts: list[bytes]) -> list[bytes]:
    return [sized(_RANGE_RESPONSE, part) for part in parts]


def _last_chunks(response: list[bytes]) -> list[bytes]:
    """Takes the parts of a RangeResponse, as range_response() returns them."""
    header, *parts, totals = response
    return _chunks([*parts[:-1], b"".join((header, *parts[-1:], totals))])


METHODS: Final = (
    Method(
        "/etcdserverpb.KV/RangeStream",
        "",  # nor has it a path in etcd's JSON gateway
        RangeRequest,
        RangeStreamResponse,
        range_stream,
        check=check_key,
        may_be_old=attrgetter("serializable"),
        is_one_step=True,  # until its first chunk
    ),
)
