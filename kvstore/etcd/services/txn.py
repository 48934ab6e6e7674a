"""The call Txn of the service KV.

A node limits the answer to a transaction, and etcd does not. If the ranges do not fit, the transaction runs
again and only counts their keys. That decides the branch, the rights and the revision. Then the ranges are
read page by page, as of that revision.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import starmap
from typing import Final

from kvstore import client
from kvstore.client.ops import kv
from kvstore.client.ops import txn as transactions
from kvstore.client.ops.txn import TxnResult
from kvstore.client.results import DeleteResult, PutResult, RangeResult
from kvstore.etcd.errors import INVALID_ARGUMENT, TIMED_OUT, Refusal
from kvstore.etcd.front import Front, lease_number, record
from kvstore.etcd.method import Caller, Method
from kvstore.etcd.proto import messages
from kvstore.etcd.proto.messages import RangeRequest, RangeResponse, ResponseHeader, ResponseOp
from kvstore.etcd.services.checks import check_transaction
from kvstore.etcd.services.kv import ATTEMPTS, delete_response, range_options, read_whole
from kvstore.protocol_codes import MAX_INTEGER, WRITE

# The ranges that are read after the transaction, by the id() of their request. True: with its changes.
Later = dict[int, bool]

# By the numbers of etcd's CompareTarget and CompareResult.
_COMPARED: Final = ("version", "create_revision", "mod_revision", "value", "lease")
_SIGNS: Final[tuple[transactions.Sign, ...]] = ("=", ">", "<", "!=")


async def txn(front: Front, request: messages.TxnRequest, caller: Caller) -> messages.TxnResponse:
    call = transactions.transaction_call(_tree(request, {}), _consistency(request))
    try:
        done: TxnResult = await front.ask(call, caller)
    except client.TooLarge:  # so nothing was changed
        if not (later := _readable_later(request)):
            raise
        done = await _run_and_read(front, request, caller, later)
    else:
        if call.kind != WRITE and any(starmap(_is_cut, _ranges(request, done))):
            done = await _run_and_read(front, request, caller, _readable_later(request))
    after = ResponseHeader(revision=done.revision)
    before = ResponseHeader(revision=done.revision - 1) if _has_changes(done) else after
    return _txn_response(done, front.header(done.revision), before, after)


def _consistency(request: messages.TxnRequest) -> kv.Consistency:
    return "local" if _is_serializable(request) else "linearizable"


def _is_serializable(request: messages.TxnRequest) -> bool:
    """Returns whether all operations are reads that accept stale data."""
    operations = [*request.success, *request.failure]
    return bool(operations) and all(
        each.request_range is not None and each.request_range.serializable for each in operations
    )


def _tree(request: messages.TxnRequest, later: Later) -> transactions.Tree:
    return transactions.Tree(
        tuple(map(_compare, request.compare)),
        tuple(_operation(each, later) for each in request.success),
        tuple(_operation(each, later) for each in request.failure),
    )


def _compare(request: messages.Compare) -> client.Compare:
    if not (0 <= request.target < len(_COMPARED) and 0 <= request.result < len(_SIGNS)):
        raise Refusal(INVALID_ARGUMENT, "etcdserver: invalid compare")
    name, sign = _COMPARED[request.target], _SIGNS[request.result]
    make = getattr(client.Compare, name)
    operand = getattr(request, name) or (b"" if name == "value" else 0)
    if name == "lease":
        operand = lease_number(request.lease or 0)
    if isinstance(operand, int) and operand < 0:  # the numbers of all records are greater
        sign, operand = ("<", 0) if sign in ("=", "<") else ("!=", MAX_INTEGER)
    compare: client.Compare = make(request.key, sign, operand)
    return compare._replace(range_end=request.range_end) if request.range_end else compare


def _operation(request: messages.RequestOp, later: Later) -> client.Operation:
    if (read := request.request_range) is not None:
        if id(read) in later:
            revision = max(read.revision, 0)
            return client.Operation.range(read.key, read.range_end, count_only=True, revision=revision)
        return client.Operation.range(read.key, read.range_end, **range_options(read))
    if (write := request.request_put) is not None:
        return client.Operation.put(
            write.key,
            write.value,
            previous=write.prev_kv,
            lease=lease_number(write.lease),
            ignore_value=write.ignore_value,
            ignore_lease=write.ignore_lease,
        )
    if (deletion := request.request_delete_range) is not None:
        return client.Operation.delete_range(deletion.key, deletion.range_end, previous=deletion.prev_kv)
    assert request.request_txn is not None, "check_transaction() refuses an operation that is none"
    return client.Operation.nested(*_tree(request.request_txn, later))


def _txn_response(
    done: TxnResult, header: ResponseHeader, before: ResponseHeader, after: ResponseHeader
) -> messages.TxnResponse:
    responses = list(_responses(done.results, before, after))
    return messages.TxnResponse(header=header, succeeded=done.succeeded, responses=responses)


def _has_changes(result: object) -> bool:
    if isinstance(result, TxnResult):
        return any(map(_has_changes, result.results))
    return isinstance(result, PutResult) or (isinstance(result, DeleteResult) and result.deleted > 0)


def _responses(
    results: Iterable[object], before: ResponseHeader, after: ResponseHeader
) -> Iterable[ResponseOp]:
    """Yields the responses inside a transaction. As in etcd, their headers hold only the revision, or
    nothing. From the first change on, it is the new revision."""
    header = before
    for result in results:
        former = header
        if header is not after and _has_changes(result):
            header = after
        if isinstance(result, RangeResult):
            kvs = list(map(record, result.items))
            read = RangeResponse(header=header, kvs=kvs, more=result.more, count=result.count)
            yield ResponseOp(response_range=read)
        elif isinstance(result, PutResult):
            previous = None if result.previous is None else record(result.previous)
            yield ResponseOp(response_put=messages.PutResponse(header=header, prev_kv=previous))
        elif isinstance(result, DeleteResult):
            yield ResponseOp(response_delete_range=delete_response(result, header))
        elif isinstance(result, TxnResult):
            yield ResponseOp(response_txn=_txn_response(result, ResponseHeader(), former, after))
        else:
            raise AssertionError(f"{result!r} of no operation that was asked for")


# ---------------------------------------------------------------- ranges that do not fit


async def _run_and_read(
    front: Front, request: messages.TxnRequest, caller: Caller, later: Later
) -> TxnResult:
    """Runs the transaction, and then reads the ranges in `later`."""
    tree = _tree(request, later)
    consistency = _consistency(request)
    attempts = ATTEMPTS
    while True:
        attempts -= 1
        done: TxnResult = await front.ask(transactions.transaction_call(tree, consistency), caller)
        before = done.revision - _has_changes(done)
        try:
            for read, found in _ranges(request, done):
                if id(read) in later:
                    past = RangeRequest()
                    revision = max(read.revision, 0) or (done.revision if later[id(read)] else before)
                    past.__dict__.update(
                        read.__dict__, revision=revision, serializable=consistency == "local"
                    )
                    whole = await read_whole(front, past, caller)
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


def _is_cut(read: RangeRequest, found: RangeResult) -> bool:
    """A node of version 0.2 cuts a long range in a transaction, where later ones refuse it."""
    return found.more and not read.count_only and not 0 < read.limit <= len(found.items)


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
        check=check_transaction,
        may_be_old=_is_serializable,
        is_one_step=True,
    ),
)
