"""Checks of requests to the service KV that do not depend on the contents of the store.

As in etcd, these checks come before all others, also before the login. Of several mistakes, the first one is
reported: compares come before operations, `success` before `failure`, and a nested transaction is checked in
its place among the operations. Keys that are put twice are checked last.
"""

from collections.abc import Iterable
from typing import Any

from kvstore import client
from kvstore.base.codes import DELETE, MAX_TXN_OPERATIONS, PUT, TXN
from kvstore.etcd.proto.messages import (
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from kvstore.protocol.transaction_encoding import Transaction, has_duplicate_key


def check_key(request: RangeRequest | DeleteRangeRequest | PutRequest | Compare) -> None:
    if not request.key:
        raise client.EmptyKey("key is not provided")


def check_put(request: PutRequest) -> None:
    check_key(request)
    if request.ignore_value and request.value:
        raise client.ValueProvided("value is provided")
    if request.ignore_lease and request.lease:
        raise client.LeaseProvided("lease is provided")


def check_transaction(request: TxnRequest) -> None:
    _check_lists(request, MAX_TXN_OPERATIONS)
    for branch in (request.success, request.failure):
        has_several = len(branch) > 1 or (branch and branch[0].request_txn is not None)
        if has_several and has_duplicate_key(_writes(branch)):
            raise client.DuplicateKey("duplicate key given in txn request")


def _check_lists(request: TxnRequest, limit: int) -> None:
    """`limit` applies to each list. Nested transactions get the limit minus the longest list."""
    rest = limit - max(len(request.compare), len(request.success), len(request.failure))
    if rest < 0:
        raise client.TooManyOperations("too many operations in txn request")
    for compare in request.compare:
        check_key(compare)
    for operation in (*request.success, *request.failure):
        _check_operation(operation, rest)


def _check_operation(operation: RequestOp, limit: int) -> None:
    if operation.request_put is not None:
        check_put(operation.request_put)
    elif operation.request_txn is not None:
        _check_lists(operation.request_txn, limit)
    elif (span := operation.request_range or operation.request_delete_range) is not None:
        check_key(span)
    else:
        raise client.KeyNotFound("key not found")  # etcd's error for an empty operation


def _writes(operations: Iterable[RequestOp]) -> list[list[Any]]:
    """Returns the keys that a branch puts and deletes, in the form of Assent's protocol."""
    writes: list[list[Any]] = []
    for operation in operations:
        if (put := operation.request_put) is not None:
            writes.append([PUT, put.key])
        elif (deletion := operation.request_delete_range) is not None:
            writes.append([DELETE, deletion.key, deletion.range_end])
        elif (nested := operation.request_txn) is not None:
            branches = _writes(nested.success), _writes(nested.failure)
            writes.append([TXN, Transaction([], *branches, has_put=True)])
    return writes
