"""The call Txn of the service KV.

A node limits the answer to a transaction, and etcd does not. If the ranges do not fit, the transaction runs
again and only counts their keys. That decides the branch, the rights and the revision. Then the ranges are
read page by page, as of that revision.
"""

from collections.abc import Awaitable, Iterable, Iterator
from contextlib import suppress
from itertools import repeat
from typing import Final

from kvstore import client
from kvstore.base import codes
from kvstore.client.ops import kv
from kvstore.client.ops import txn as transactions
from kvstore.client.ops.call import Call
from kvstore.client.ops.txn import TxnResult
from kvstore.client.range_results import RangeResult, decode_range
from kvstore.client.results import DeleteResult, PutResult, decode_put
from kvstore.etcd.errors import INVALID_ARGUMENT, TIMED_OUT, TOO_LARGE, Refusal
from kvstore.etcd.method import Caller, Method
from kvstore.etcd.proto import messages
from kvstore.etcd.proto.codec import varint
from kvstore.etcd.proto.encoders import SECOND, records, sized
from kvstore.etcd.proto.messages import RangeRequest
from kvstore.etcd.proxy import Proxy, lease_number
from kvstore.etcd.services.checks import check_transaction
from kvstore.etcd.services.kv import ATTEMPTS, delete_answer, range_answer, range_options, read_whole

# The ranges that are read after the transaction, by the id() of their request. True: with its changes.
Later = dict[int, bool]

# By the numbers of etcd's CompareTarget: the field with the operand, and Assent's number.
_COMPARED: Final = (
    ("version", codes.COMPARE_VERSION),
    ("create_revision", codes.COMPARE_CREATE),
    ("mod_revision", codes.COMPARE_MOD),
    ("value", codes.COMPARE_VALUE),
    ("lease", codes.COMPARE_LEASE),
)
_SIGNS: Final = (codes.EQUAL, codes.GREATER, codes.LESS, codes.NOT_EQUAL)  # by CompareResult
_NO_HEADER: Final = b"\x0a\x00"


def txn(proxy: Proxy, request: messages.TxnRequest, caller: Caller) -> Awaitable[bytes] | Call:
    tree = _tree(request, {})
    if not tree.is_write:
        return _read(proxy, request, caller, transactions.transaction_call(tree, _consistency(request)))
    call = transactions.transaction_call(tree)
    decode = call.decode
    call.decode = lambda result: _answer(proxy, decode(result))
    return call


async def _read(proxy: Proxy, request: messages.TxnRequest, caller: Caller, call: Call) -> bytes:
    with suppress(client.TooLarge):
        return _answer(proxy, await proxy.ask(call, caller))
    return await _in_pieces(proxy, request, caller)


async def _in_pieces(proxy: Proxy, request: messages.TxnRequest, caller: Caller) -> bytes:
    """Answers a transaction that was too large, and so has changed nothing."""
    if not (later := _readable_later(request)):
        raise Refusal(*TOO_LARGE)
    return _answer(proxy, await _run_and_read(proxy, request, caller, later))


def _consistency(request: messages.TxnRequest) -> kv.Consistency:
    return "local" if _is_serializable(request) else "linearizable"


def _is_serializable(request: messages.TxnRequest) -> bool:
    """Returns whether all operations are reads that accept stale data."""
    operations = [*request.success, *request.failure]
    return bool(operations) and all(
        each.request_range is not None and each.request_range.serializable for each in operations
    )


def _tree(request: messages.TxnRequest, later: Later) -> transactions.Tree:
    """Leaves the sizes of keys and values to the node, which checks them anyway."""
    return transactions.Tree(
        tuple(map(_compare, request.compare)),
        tuple(map(_operation, request.success, repeat(later))),
        tuple(map(_operation, request.failure, repeat(later))),
    )


def _compare(request: messages.Compare) -> client.Compare:
    if not (0 <= request.target < len(_COMPARED) and 0 <= request.result < len(_SIGNS)):
        raise Refusal(INVALID_ARGUMENT, "etcdserver: invalid compare")
    (name, target), sign = _COMPARED[request.target], _SIGNS[request.result]
    operand = getattr(request, name) or (b"" if name == "value" else 0)
    if name == "lease":
        operand = lease_number(request.lease or 0)
    if isinstance(operand, int) and operand < 0:  # the numbers of all records are greater
        is_false = sign in (codes.EQUAL, codes.LESS)
        sign, operand = (codes.LESS, 0) if is_false else (codes.NOT_EQUAL, codes.MAX_INTEGER)
    return client.Compare(target, sign, request.key, request.range_end, operand)


def _operation(request: messages.RequestOp, later: Later) -> client.Operation:
    if (write := request.request_put) is not None:
        flags = kv.put_flags(write.prev_kv, ignore_value=write.ignore_value, ignore_lease=write.ignore_lease)
        put = (codes.PUT, write.key, write.value, lease_number(write.lease), flags)
        return client.Operation(put, decode_put, is_write=True)
    if (read := request.request_range) is not None:
        is_later = id(read) in later
        options = {"count_only": True, "revision": max(read.revision, 0)} if is_later else range_options(read)
        item = kv.range_item((read.key, read.range_end), **options)
        return client.Operation(item, decode_range, is_write=False)
    if (deletion := request.request_delete_range) is not None:
        return client.Operation.delete_range(deletion.key, deletion.range_end, previous=deletion.prev_kv)
    assert request.request_txn is not None, "check_transaction() refuses an operation that is none"
    return client.Operation.nested(*_tree(request.request_txn, later))


def _answer(proxy: Proxy, done: TxnResult) -> bytes:
    has_changes = _has_changes(done)
    if has_changes:
        proxy.own_writes.note(done.revision)
    return _txn_answer(proxy.encoded_header(done.revision), done, done.revision - has_changes)


def _txn_answer(header: bytes, done: TxnResult, revision: int) -> bytes:
    """Encodes a TxnResponse. As in etcd, the headers inside it hold only the revision, or nothing.

    That is `revision` until the first change, and from there on the transaction's."""
    parts = [header, b"\x10\x01" if done.succeeded else b""]
    for result in done.results:
        former = revision
        if revision != done.revision and _has_changes(result):
            revision = done.revision
        inner = sized(b"\x0a", b"\x18" + varint(revision))
        if isinstance(result, PutResult):
            tag, answer = b"\x12", inner + (records(SECOND, [result.previous]) if result.previous else b"")
        elif isinstance(result, RangeResult):
            tag, answer = b"\x0a", range_answer(inner, result)
        elif isinstance(result, DeleteResult):
            tag, answer = b"\x1a", delete_answer(inner, result)
        else:
            assert isinstance(result, TxnResult), f"{result!r} of no operation that was asked for"
            tag, answer = b"\x22", _txn_answer(_NO_HEADER, result, former)
        parts.append(sized(b"\x1a", sized(tag, answer)))
    return b"".join(parts)


def _has_changes(result: object) -> bool:
    if isinstance(result, TxnResult):
        return any(map(_has_changes, result.results))
    return isinstance(result, PutResult) or (isinstance(result, DeleteResult) and result.deleted > 0)


# ---------------------------------------------------------------- ranges that do not fit


async def _run_and_read(
    proxy: Proxy, request: messages.TxnRequest, caller: Caller, later: Later
) -> TxnResult:
    """Runs the transaction, and then reads the ranges in `later`."""
    tree = _tree(request, later)
    consistency = _consistency(request)
    attempts = ATTEMPTS
    while True:
        attempts -= 1
        done: TxnResult = await proxy.ask(transactions.transaction_call(tree, consistency), caller)
        before = done.revision - _has_changes(done)
        try:
            for read, found in _ranges(request, done):
                if id(read) in later:
                    past = RangeRequest()
                    revision = max(read.revision, 0) or (done.revision if later[id(read)] else before)
                    past.__dict__.update(
                        read.__dict__, revision=revision, serializable=consistency == "local"
                    )
                    whole = await read_whole(proxy, past, caller)
                    found.items, found.more, found.count = whole.items, whole.more, whole.count
            return done
        except (client.AssentError, Refusal) as error:
            if before < done.revision:  # any other refusal would say that nothing was changed
                raise Refusal(*TIMED_OUT) from None
            if not (attempts and isinstance(error, client.Compacted | client.FutureRevision)):
                raise


def _ranges(request: messages.TxnRequest, done: TxnResult) -> Iterator[tuple[RangeRequest, RangeResult]]:
    """Yields the ranges that were read, with their results."""
    for operation, result in zip(request.success if done.succeeded else request.failure, done.results):
        if operation.request_range is not None and isinstance(result, RangeResult):
            yield operation.request_range, result
        elif operation.request_txn is not None and isinstance(result, TxnResult):
            yield from _ranges(operation.request_txn, result)


def _readable_later(request: messages.TxnRequest) -> Later:
    """Finds the ranges that see all of the transaction's changes of their keys, or none of them."""
    later: Later = {}
    for branch in (request.success, request.failure):
        steps = list(_flattened(branch))
        writes = [(at, span) for at, step in enumerate(steps) if (span := _written(step)) is not None]
        for position, step in enumerate(steps):
            if (read := step.request_range) is not None and not read.count_only:
                sides = {at < position for at, span in writes if _overlap(span, (read.key, read.range_end))}
                if len(sides) < 2:
                    later[id(read)] = True in sides
    return later


def _flattened(operations: Iterable[messages.RequestOp]) -> Iterator[messages.RequestOp]:
    """Yields operations in order, with both branches of nested transactions."""
    for operation in operations:
        if operation.request_txn is None:
            yield operation
        else:
            yield from _flattened([*operation.request_txn.success, *operation.request_txn.failure])


def _written(step: messages.RequestOp) -> tuple[bytes, bytes] | None:
    if step.request_put is not None:
        return step.request_put.key, b""
    deletion = step.request_delete_range
    return None if deletion is None else (deletion.key, deletion.range_end)


def _overlap(one: tuple[bytes, bytes], other: tuple[bytes, bytes]) -> bool:
    first = max(one[0], other[0])
    return all(end == b"\0" or first < (end or key + b"\0") for key, end in (one, other))


METHODS: Final = (
    Method(
        "/etcdserverpb.KV/Txn",
        "/v3/kv/txn",
        messages.TxnRequest,
        messages.TxnResponse,
        txn,
        in_pieces=_in_pieces,
        check=check_transaction,
        may_be_old=_is_serializable,
        is_one_step=True,
    ),
)
