"""Answers a large list that was asked for before from the records that the proxy has kept: see `lists.py`."""

from itertools import filterfalse
from typing import Final

from kvstore.client import KeyValue, RangeResult
from kvstore.client.ops import kv
from kvstore.etcd.lists import Question, Records
from kvstore.etcd.method import Caller
from kvstore.etcd.proto.encoders import PART_BYTES, SECOND, range_response, records
from kvstore.etcd.proto.messages import RangeRequest
from kvstore.etcd.proxy import Proxy

# It pays only for lists of this size, with values that are much larger than their keys and numbers.
MIN_BYTES: Final = 64 << 10
MIN_RECORD_BYTES: Final = 512
MAX_RECORDS: Final = 4096
MAX_LIST_BYTES: Final = 8 << 20
_PLAIN_FIELDS: Final = {"key", "range_end", "limit", "revision", "serializable"}


def _question(request: RangeRequest) -> Question | None:
    is_plain = request.__dict__.keys() <= _PLAIN_FIELDS
    return (request.key, request.range_end, max(request.limit, 0)) if is_plain else None


def note(proxy: Proxy, request: RangeRequest, count: int, size_bytes: int) -> None:
    """Takes the size of a list that was read whole."""
    is_worth_it = count <= MAX_RECORDS and size_bytes >= max(MIN_BYTES, count * MIN_RECORD_BYTES)
    if is_worth_it and (question := _question(request)) is not None:
        proxy.lists.note(question)


async def read(proxy: Proxy, request: RangeRequest, caller: Caller) -> list[bytes] | None:
    """Returns the answer in parts, or None if the list has to be read whole."""
    question = _question(request)
    if question is None or (kept := proxy.lists.get(question)) is None:
        return None
    consistency: kv.Consistency = "local" if request.serializable else "linearizable"
    limit, revision = min(question[2] or MAX_RECORDS, MAX_RECORDS), max(request.revision, 0)
    call = kv.range_call(question[:2], consistency, limit=limit, revision=revision, keys_only=True)
    outline = await proxy.ask_page(call, caller)
    if outline.more and len(outline.items) != request.limit:
        proxy.lists.forget(question)
        return None
    share = proxy.shares.of(caller)
    missing = _without(outline, kept)
    if missing:
        async with share.fetching:  # many calls of one program would all read the same changes
            kept = proxy.lists.get(question) or kept
            if missing := _without(outline, kept):
                kept = kept | await _read_records(
                    proxy, caller, missing, consistency, revision or outline.revision
                )
        if _without(outline, kept):  # they do not fit into one page
            proxy.lists.forget(question)
            return None
    encoded = [*map(kept.__getitem__, outline.items)]
    size_bytes = share.page_bytes = sum(map(len, encoded))
    if MIN_BYTES <= size_bytes <= MAX_LIST_BYTES:
        kept = kept if len(kept) == len(encoded) else dict(zip(outline.items, encoded))
        proxy.lists.keep(question, kept, is_miss=2 * len(missing) > len(encoded))
    else:
        proxy.lists.forget(question)
    step = 1 + len(encoded) * PART_BYTES // (size_bytes + 1)
    parts = [b"".join(encoded[first : first + step]) for first in range(0, len(encoded), step)]
    return range_response(
        proxy.encoded_header(outline.revision), parts, more=outline.more, count=outline.count
    )


def _without(outline: RangeResult, kept: Records) -> list[KeyValue]:
    return [*filterfalse(kept.__contains__, outline.items)]


async def _read_records(
    proxy: Proxy, caller: Caller, missing: list[KeyValue], consistency: kv.Consistency, revision: int
) -> Records:
    span, oldest = (missing[0].key, missing[-1].key + b"\0"), min(item.mod_revision for item in missing)
    call = kv.range_call(span, consistency, revision=revision, min_mod_revision=oldest, uncounted=True)
    page = await proxy.ask_page(call, caller)
    return {item._replace(value=b""): records(SECOND, [item]) for item in page.items}
