"""The service KV: answers, headers, codes and texts are those that etcd 3.5 gives to the same requests."""

import asyncio
from typing import Any

import pytest

from kvstore import protocol
from kvstore.client.ops.call import Call
from kvstore.etcd.errors import INVALID_ARGUMENT, NOT_FOUND, OUT_OF_RANGE, UNAVAILABLE
from kvstore.etcd.method import Caller
from kvstore.etcd.proto.messages import (
    CompactionRequest,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from kvstore.etcd.proxy import MAX_UNSENT, member_number
from kvstore.etcd.services import kv
from kvstore.state_machine import state_machine
from tests.harness.client_clock import ClientClock
from tests.unit.kvstore.client.fake_server import Plan
from tests.unit.kvstore.etcd.called_proxy import CLUSTER_ID, CalledProxy, with_proxy

ALL = b"\0"  # as key and range_end
COMPACTED = (OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")


async def put(proxy: CalledProxy, *names: str, **fields: Any) -> None:
    for name in names:
        await proxy.call("KV/Put", PutRequest(key=name.encode(), value=name.encode() * 2, **fields))


async def names(proxy: CalledProxy, **fields: Any) -> list[str]:
    found = await proxy.call("KV/Range", RangeRequest(**{"key": ALL, "range_end": ALL, **fields}))
    return [item.key.decode() for item in found.kvs]


def test_every_header_names_the_cluster_the_node_the_revision_and_the_term() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        answer = await proxy.call("KV/Put", PutRequest(key=b"a", value=b"1"))
        expected = ResponseHeader(
            cluster_id=CLUSTER_ID, member_id=member_number("n1"), revision=2, raft_term=1
        )
        assert answer.header == expected
        assert answer.prev_kv is None

    with_proxy(scenario)


def test_a_put_returns_what_was_there_and_keeps_what_it_is_told_to_keep() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("KV/Put", PutRequest(key=b"a", value=b"1"))
        answer = await proxy.call("KV/Put", PutRequest(key=b"a", ignore_value=True, prev_kv=True))
        assert answer.prev_kv == KeyValue(key=b"a", create_revision=2, mod_revision=2, version=1, value=b"1")
        found = await proxy.call("KV/Range", RangeRequest(key=b"a"))
        assert found.kvs == [KeyValue(key=b"a", create_revision=2, mod_revision=3, version=2, value=b"1")]

    with_proxy(scenario)


def test_a_range_has_the_forms_of_etcd() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, "b", "a", "c", "a1")
        assert await names(proxy) == ["a", "a1", "b", "c"]
        assert await names(proxy, key=b"a", range_end=b"") == ["a"]
        assert await names(proxy, key=b"a", range_end=b"b") == ["a", "a1"]
        assert await names(proxy, key=b"b") == ["b", "c"]
        assert await names(proxy, key=b"c", range_end=b"a") == []
        assert await names(proxy, revision=3) == ["a", "b"]
        assert await names(proxy, revision=-1, limit=-1) == ["a", "a1", "b", "c"]
        assert await names(proxy, sort_order=SortOrder.DESCEND, limit=2) == ["c", "b"]
        assert await names(proxy, sort_target=SortTarget.MOD) == ["b", "a", "c", "a1"]
        assert await names(proxy, min_mod_revision=3, max_create_revision=4) == ["a", "c"]
        assert await names(proxy, serializable=True, limit=1) == ["a"]
        limited = await proxy.call("KV/Range", RangeRequest(key=ALL, range_end=ALL, limit=3, keys_only=True))
        assert (limited.more, limited.count, [item.value for item in limited.kvs]) == (True, 4, [b""] * 3)
        counted = await proxy.call("KV/Range", RangeRequest(key=ALL, range_end=ALL, count_only=True))
        assert (counted.more, counted.count, counted.kvs) == (False, 4, [])

    with_proxy(scenario)


@pytest.mark.parametrize("number", [-6, -1, 5])
def test_a_number_that_the_api_does_not_have_is_refused(number: int) -> None:
    """A negative one counted from the end of a table, or failed there."""

    async def scenario(proxy: CalledProxy) -> None:
        for end in (b"", ALL):
            request = RangeRequest(key=b"a", range_end=end, sort_target=number)
            refused = await proxy.refused("KV/Range", request)
            assert refused == (INVALID_ARGUMENT, "etcdserver: invalid sort option")
        for compare in (Compare(key=b"a", target=number), Compare(key=b"a", result=number)):
            refused = await proxy.refused("KV/Txn", TxnRequest(compare=[compare]))
            assert refused == (INVALID_ARGUMENT, "etcdserver: invalid compare")

    with_proxy(scenario)


@pytest.mark.parametrize("held", [kv.LONG_ANSWER_BYTES, 5_000_000, 0])
def test_a_range_is_whole_though_a_node_cuts_its_answer(monkeypatch: pytest.MonkeyPatch, held: int) -> None:
    """Also if the proxy holds only a part of it, and reads the rest again."""
    monkeypatch.setattr(kv, "LONG_ANSWER_BYTES", held)

    async def scenario(proxy: CalledProxy) -> None:
        for number in range(11):
            await proxy.call(
                "KV/Put", PutRequest(key=b"%02d" % number, value=bytes([99 - number]) * 1_000_000)
            )
        expected = [f"{number:02}" for number in range(11)]
        assert await names(proxy) == expected
        assert await names(proxy, sort_order=SortOrder.DESCEND) == expected[::-1]
        assert await names(proxy, sort_target=SortTarget.VALUE) == expected[::-1]
        assert (
            await names(proxy, sort_target=SortTarget.MOD, sort_order=SortOrder.DESCEND, limit=9)
            == expected[:1:-1]
        )
        past = await proxy.call(
            "KV/Range", RangeRequest(key=ALL, range_end=ALL, revision=11, serializable=True)
        )
        assert ([int(item.key) for item in past.kvs], past.count) == (list(range(10)), 10)
        limited = await proxy.call("KV/Range", RangeRequest(key=ALL, range_end=ALL, limit=10))
        assert (len(limited.kvs), limited.more, limited.count) == (10, True, 11)

    with_proxy(scenario)


def test_a_long_range_is_read_again_if_its_revision_is_compacted(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        client, ask = proxy.proxy.client, proxy.proxy.ask_page
        for number in range(9):
            await proxy.call("KV/Put", PutRequest(key=b"%d" % number, value=b"x" * 1_000_000))
        pages: list[Call] = []

        async def ask_in_a_busy_store(call: Call, caller: Caller) -> Any:
            pages.append(call)
            if len(pages) == 2:
                await client.put("0", "new")
                await client.compact((await client.put("8", "new")).revision)
            return await ask(call, caller)

        monkeypatch.setattr(proxy.proxy, "ask_page", ask_in_a_busy_store)
        found = await proxy.call("KV/Range", RangeRequest(key=ALL, range_end=ALL))
        assert len(pages) > 3
        assert [item.key for item in found.kvs] == [b"%d" % number for number in range(9)]
        assert (found.kvs[0].value, found.kvs[8].value, found.header.revision) == (b"new", b"new", 12)

    with_proxy(scenario)


def test_a_delete_of_more_keys_than_a_command_takes_goes_in_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (protocol, state_machine):
        monkeypatch.setattr(module, "MAX_DELETE_KEYS", 5)

    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, *"abcdefghijkl")
        everything = {"key": ALL, "range_end": ALL}
        whole = await proxy.refused("KV/DeleteRange", DeleteRangeRequest(prev_kv=True, **everything))
        assert whole == (INVALID_ARGUMENT, "etcdserver: request is too large")
        gone = await proxy.call("KV/DeleteRange", DeleteRangeRequest(**everything))
        assert (gone.deleted, gone.header.revision) == (12, 13 + 3)
        assert await names(proxy) == []

    with_proxy(scenario)


def test_a_transaction_answers_each_operation() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, "a")
        held = KeyValue(key=b"a", create_revision=2, mod_revision=2, version=1, value=b"aa")
        nested = TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"a"))])
        request = TxnRequest(
            compare=[Compare(target=CompareTarget.CREATE, key=b"a", create_revision=0)],
            success=[RequestOp(request_put=PutRequest(key=b"a"))],
            failure=[
                RequestOp(request_range=RangeRequest(key=b"a")),
                RequestOp(request_put=PutRequest(key=b"b")),
                RequestOp(request_delete_range=DeleteRangeRequest(key=b"a", prev_kv=True)),
                RequestOp(request_txn=nested),
            ],
        )
        answer = await proxy.call("KV/Txn", request)
        assert (answer.succeeded, answer.header.revision) == (False, 3)
        read, written, deleted, inner = answer.responses
        assert read.response_range.kvs == [held]
        assert written.response_put is not None and written.response_put.prev_kv is None
        assert (deleted.response_delete_range.deleted, deleted.response_delete_range.prev_kvs) == (1, [held])
        assert inner.response_txn.succeeded
        assert inner.response_txn.responses[0].response_range.count == 0
        assert await proxy.call("KV/Txn", TxnRequest()) == type(answer)(
            header=proxy.proxy.header(3), succeeded=True, responses=list[ResponseOp]()
        )

    with_proxy(scenario)


@pytest.mark.parametrize(
    ("compare", "holds"),
    [
        (Compare(key=b"a", version=1), True),
        (Compare(key=b"a", result=CompareResult.GREATER, version=1), False),
        (Compare(key=b"a", result=CompareResult.LESS, version=2), True),
        (Compare(key=b"a", result=CompareResult.NOT_EQUAL, version=2), True),
        (Compare(key=b"a", target=CompareTarget.MOD, mod_revision=2), True),
        (Compare(key=b"a", target=CompareTarget.VALUE, value=b"aa"), True),
        (Compare(key=b"a", target=CompareTarget.VALUE), False),
        (Compare(key=b"a", target=CompareTarget.LEASE), True),
        (Compare(key=b"a", result=CompareResult.GREATER, version=-1), True),
        (Compare(key=b"a", result=CompareResult.LESS, version=-1), False),
        (Compare(key=b"a", range_end=b"c", target=CompareTarget.CREATE, create_revision=2), False),
        (Compare(key=b"a", range_end=b"c", target=CompareTarget.CREATE, result=CompareResult.GREATER), True),
    ],
    ids=str,
)
def test_a_compare_holds_as_in_etcd(compare: Compare, holds: bool) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, "a", "b")
        assert (await proxy.call("KV/Txn", TxnRequest(compare=[compare]))).succeeded is holds

    with_proxy(scenario)


PUT_A = RequestOp(request_put=PutRequest(key=b"a"))
NOTHING = RequestOp()
KEYLESS = RequestOp(request_range=RangeRequest())
TWO_VALUES = RequestOp(request_put=PutRequest(key=b"a", ignore_value=True, value=b"1"))


def inner(**lists: Any) -> RequestOp:
    return RequestOp(request_txn=TxnRequest(**lists))


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        (TxnRequest(compare=[Compare()] * 129, success=[NOTHING]), "too many operations in txn request"),
        (TxnRequest(compare=[Compare()], failure=[PUT_A] * 129), "too many operations in txn request"),
        (TxnRequest(compare=[Compare()], success=[NOTHING]), "key is not provided"),
        (TxnRequest(success=[TWO_VALUES], failure=[KEYLESS]), "value is provided"),
        (
            TxnRequest(success=[inner(compare=[Compare()] * 128), NOTHING]),
            "too many operations in txn request",
        ),
        (TxnRequest(success=[KEYLESS, inner(compare=[Compare()] * 128)]), "key is not provided"),
        (TxnRequest(success=[inner(failure=[TWO_VALUES]), NOTHING]), "value is provided"),
        (TxnRequest(success=[PUT_A, PUT_A], failure=[inner(success=[NOTHING])]), "key not found"),
        (
            TxnRequest(
                compare=[Compare(key=b"a", target=9)],
                success=[PUT_A, inner(success=[PUT_A])],
            ),
            "duplicate key given in txn request",
        ),
    ],
    ids=lambda value: str(value)[:60],
)
def test_of_several_mistakes_the_one_that_etcd_finds_first_is_reported(
    request_: TxnRequest, text: str
) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        assert await proxy.refused("KV/Txn", request_) == (INVALID_ARGUMENT, f"etcdserver: {text}")

    with_proxy(scenario)


@pytest.mark.parametrize(
    ("path", "request_", "code", "text"),
    [
        ("KV/Range", RangeRequest(), INVALID_ARGUMENT, "etcdserver: key is not provided"),
        ("KV/Put", PutRequest(value=b"1"), INVALID_ARGUMENT, "etcdserver: key is not provided"),
        ("KV/DeleteRange", DeleteRangeRequest(), INVALID_ARGUMENT, "etcdserver: key is not provided"),
        ("KV/Put", PutRequest(key=b"q", ignore_value=True), INVALID_ARGUMENT, "etcdserver: key not found"),
        (
            "KV/Put",
            PutRequest(key=b"a", ignore_value=True, value=b"1"),
            INVALID_ARGUMENT,
            "etcdserver: value is provided",
        ),
        (
            "KV/Put",
            PutRequest(key=b"a", ignore_lease=True, lease=5),
            INVALID_ARGUMENT,
            "etcdserver: lease is provided",
        ),
        ("KV/Put", PutRequest(key=b"a", lease=5), NOT_FOUND, "etcdserver: requested lease not found"),
        (
            "KV/Put",
            PutRequest(key=b"a", value=b"1" * 1_600_000),
            INVALID_ARGUMENT,
            "etcdserver: request is too large",
        ),
        (
            "KV/Range",
            RangeRequest(key=b"a", revision=99),
            OUT_OF_RANGE,
            "etcdserver: mvcc: required revision is a future revision",
        ),
        (
            "KV/Txn",
            TxnRequest(success=[PUT_A, PUT_A]),
            INVALID_ARGUMENT,
            "etcdserver: duplicate key given in txn request",
        ),
        (
            "KV/Txn",
            TxnRequest(compare=[Compare(key=b"a")] * 129),
            INVALID_ARGUMENT,
            "etcdserver: too many operations in txn request",
        ),
        ("KV/Txn", TxnRequest(success=[RequestOp()]), INVALID_ARGUMENT, "etcdserver: key not found"),
        ("KV/Txn", TxnRequest(compare=[Compare()]), INVALID_ARGUMENT, "etcdserver: key is not provided"),
        ("KV/Compact", CompactionRequest(), *COMPACTED),
        (
            "KV/Compact",
            CompactionRequest(revision=99),
            OUT_OF_RANGE,
            "etcdserver: mvcc: required revision is a future revision",
        ),
    ],
    ids=lambda value: str(value)[:60],
)
def test_a_wrong_request_is_refused_in_the_words_of_etcd(
    path: str, request_: Any, code: int, text: str
) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        assert await proxy.refused(path, request_) == (code, text)

    with_proxy(scenario)


def test_a_compacted_revision_is_refused() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, "a", "b", "c")
        await proxy.call("KV/Compact", CompactionRequest(revision=3))
        assert await proxy.refused("KV/Compact", CompactionRequest(revision=3)) == COMPACTED
        assert await proxy.refused("KV/Range", RangeRequest(key=b"a", revision=2)) == COMPACTED
        assert await names(proxy, revision=3) == ["a", "b"]

    with_proxy(scenario)


def test_a_read_that_may_be_old_needs_no_leader(client_clock: ClientClock) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, "a", "b")
        proxy.cluster.lead(None)
        assert await names(proxy, serializable=True) == ["a", "b"]
        assert await names(proxy, key=b"a", range_end=b"", serializable=True) == ["a"]
        refused = await proxy.refused("KV/Range", RangeRequest(key=b"a"), timeout_seconds=0.2)
        assert refused == (UNAVAILABLE, "etcdserver: no leader")

    with_proxy(scenario)


def test_a_put_without_a_leader_was_not_applied_and_one_without_an_answer_may_have_been(
    client_clock: ClientClock,
) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, "a")
        proxy.cluster.nodes["n1"].plan.extend([Plan.LOSE] * 50)
        client_clock.advance_when(lambda: len(proxy.cluster.nodes["n1"].plan) < 50, 0.2)
        lost = await proxy.refused("KV/Put", PutRequest(key=b"a"), timeout_seconds=0.2)
        assert lost == (UNAVAILABLE, "etcdserver: request timed out")
        proxy.cluster.lead(None)
        refused = await proxy.refused("KV/Put", PutRequest(key=b"a"), timeout_seconds=0.2)
        assert refused == (UNAVAILABLE, "etcdserver: no leader")

    with_proxy(scenario)


def test_a_node_gets_many_calls_before_the_last_of_them_is_read() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, "a")
        [node] = proxy.cluster.nodes.values()
        before = len(node.seen)
        await asyncio.gather(*(put(proxy, "a") for _ in range(3 * MAX_UNSENT + 1)))
        writes = [
            frame for frame in node.seen[before:] if frame.kind == protocol.WRITE
        ]  # and the proxy asks for alarms
        assert [len(frame.bodies) for frame in writes] == [MAX_UNSENT] * 3 + [1]

    with_proxy(scenario)
