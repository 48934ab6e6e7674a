"""Ranges in a transaction are whole, though the answer of a node has a limit."""

from typing import Any

from kvstore import client
from kvstore.etcd.errors import TIMED_OUT, TOO_LARGE
from kvstore.etcd.proto.messages import (
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from kvstore.etcd.services import txn
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy


def read(**fields: Any) -> RequestOp:
    return RequestOp(request_range=RangeRequest(key=b"a", range_end=b"b", **fields))


def write(key: bytes) -> RequestOp:
    return RequestOp(request_put=PutRequest(key=key))


async def fill(proxy: CalledProxy) -> None:
    for number in range(6):
        await proxy.call("KV/Put", PutRequest(key=b"a%d" % number, value=b"x" * 1_000_000))


def found(answer: Any) -> list[Any]:
    """Of each range the last characters of its keys, and a "+" if there are more."""
    ranges = []
    for each in answer.responses:
        if each.response_txn is not None:
            ranges.append(found(each.response_txn))
        elif (page := each.response_range) is not None:
            ranges.append("".join(item.key.decode()[1:] for item in page.kvs) + "+" * page.more)
    return ranges


def test_ranges_of_a_transaction_that_reads_are_whole_in_each_form():
    async def scenario(proxy: CalledProxy) -> None:
        await fill(proxy)
        newest_first = read(sort_target=SortTarget.MOD, sort_order=SortOrder.DESCEND)
        nested = RequestOp(request_txn=TxnRequest(success=[read(revision=6), read(count_only=True)]))
        never = Compare(key=b"a0", version=9)
        request = TxnRequest(compare=[never], failure=[read(), read(limit=5), newest_first, nested])
        answer = await proxy.call("KV/Txn", request)
        assert found(answer) == ["012345", "01234+", "543210", ["01234", ""]]
        assert (answer.succeeded, answer.header.revision) == (False, 7)
        assert answer.responses[1].response_range.count == 6
        local = TxnRequest(success=[read(serializable=True)])
        assert found(await proxy.call("KV/Txn", local)) == ["012345"]

    with_proxy(scenario)


def test_ranges_of_a_transaction_that_writes_see_what_came_before_them():
    async def scenario(proxy: CalledProxy) -> None:
        await fill(proxy)
        delete = RequestOp(request_delete_range=DeleteRangeRequest(key=b"a0"))
        request = TxnRequest(success=[write(b"z"), read(), write(b"a6"), delete, read(), write(b"y")])
        answer = await proxy.call("KV/Txn", request)
        assert (found(answer), answer.header.revision) == (["012345", "123456"], 8)
        between = TxnRequest(success=[write(b"a7"), read(), write(b"a8")])  # as no revision has it
        assert await proxy.refused("KV/Txn", between) == TOO_LARGE
        assert (await proxy.call("KV/Range", RangeRequest(key=b"a7"))).header.revision == 8

    with_proxy(scenario)


def test_a_transaction_that_has_written_is_never_called_refused(monkeypatch):
    async def overloaded(*_: Any) -> None:
        raise client.Overloaded("too much to do")

    async def scenario(proxy: CalledProxy) -> None:
        await fill(proxy)
        monkeypatch.setattr(txn, "read_whole", overloaded)
        assert await proxy.refused("KV/Txn", TxnRequest(success=[write(b"z"), read()])) == TIMED_OUT

    with_proxy(scenario)
