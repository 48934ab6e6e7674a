"""Stores the keys of a file, or makes all below a path equal to them, in as few revisions as it can.

Knows the blocking client and the limits of transactions. Nested transactions let one revision have more
operations than a single list may have.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from kvstore.cli.asking import confirm_size
from kvstore.protocol import MAX_BODY_BYTES, MAX_TXN_ITEMS, MAX_TXN_OPERATIONS, PUT
from kvstore.protocol_codes import MAX_MESSAGE_BYTES, MAX_PUT_BYTES

if TYPE_CHECKING:
    from kvstore.client import Client, Operation

_OPERATION_BYTES = 40  # an upper bound for an operation without its key and value
_MAX_BYTES = MAX_BODY_BYTES - 4096  # of all operations of a transaction
# How many operations, and how many transactions of them, are nested in one. Lists within each other may have
# MAX_TXN_OPERATIONS items together, and all lists MAX_TXN_ITEMS.
_WIDTHS = (MAX_TXN_OPERATIONS - 18, 10)
_MAX_OPERATIONS = MAX_TXN_ITEMS - 8 * 11


def replace_tree(
    client: Client, path: str, wanted: dict[bytes, bytes], on_put: Callable[[], None], message: str = ""
) -> None:
    """Puts what is new or different, and deletes what is not wanted.

    Calls `on_put` for each wanted key once it is stored, or if it already was. Several revisions are checked
    against rights and quotas before the first.
    """
    from kvstore.client import Operation
    from kvstore.client.history.checks import growth, rights_steps, room_steps

    present = {item.key: item.value for item in client.walk(path)}
    changed = {key: value for key, value in wanted.items() if present.get(key) != value}
    for _ in range(len(wanted) - len(changed)):
        on_put()
    keys = [*changed, *(key for key in present if key not in wanted)]
    growths = {key: growth(key, present.get(key), wanted.get(key)) for key in keys}
    keys.sort(key=growths.__getitem__)
    operations = [Operation.put(key, wanted[key]) if key in wanted else Operation.delete(key) for key in keys]
    if len(revisions := [*_revisions(operations)]) > 1:
        client.lowlevel.run(rights_steps(keys))
        client.lowlevel.run(room_steps([[growths[each.item[1]] for each in some] for some in revisions]))
    confirm_size(client, ((key, present.get(key)) for key in keys))
    commit_all(client, operations, on_put, message)


def commit_all(
    client: Client, operations: list[Operation], on_put: Callable[[], None], message: str = ""
) -> None:
    """Commits the operations as one change, in as few revisions as it can. Calls `on_put` for each put."""
    from kvstore.client.ops.kv import put_call
    from kvstore.client.ops.pieces import Pieces
    from kvstore.client.ops.txn import Tree, transaction_call

    pieces, revisions = Pieces(message), [*_revisions(operations)]
    for some in revisions:
        if _size_of(some[0]) > _MAX_BYTES:  # only a plain put has room for the largest values
            _, key, value, lease, *_ = some[0].item
            call = put_call(key, value, False, lease=lease)
        else:
            call = transaction_call(Tree((), tuple(_nested(some))))
        has_room = _size_of(some[0]) + MAX_MESSAGE_BYTES < MAX_PUT_BYTES
        client.lowlevel.run(pieces.write_steps(call, is_last=some is revisions[-1], has_room=has_room))
        for operation in some:
            if operation.item[0] == PUT:
                on_put()


def fits_one_revision(wanted: dict[bytes, bytes], *, if_absent: bool) -> bool:
    """With `if_absent`, each put lies in a transaction of its own, whose compare has the key once more."""
    parts = 3 if if_absent else 1
    size_bytes = sum(
        parts * _OPERATION_BYTES + len(key) * (2 if if_absent else 1) + len(value)
        for key, value in wanted.items()
    )
    return parts * len(wanted) <= _MAX_OPERATIONS and size_bytes <= _MAX_BYTES


def put_at_once(client: Client, wanted: dict[bytes, bytes], message: str, *, if_absent: bool) -> list[bytes]:
    """Stores keys that fit into one revision. Returns those that `if_absent` has left out."""
    from kvstore.client import Compare, Operation

    puts = [Operation.put(key, value) for key, value in wanted.items()]
    if if_absent:
        puts = [
            Operation.nested([Compare.is_absent(key)], [put]) for key, put in zip(wanted, puts, strict=True)
        ]
    results: list[Any] = client.txn().then(*_nested(puts)).commit(message=message).results
    if not if_absent:
        return []
    for _ in _WIDTHS:
        results = [each for group in results for each in group.results]
    return sorted(key for key, result in zip(wanted, results, strict=True) if not result.succeeded)


def _nested(operations: list[Operation]) -> list[Operation]:
    from kvstore.client.ops.packing import in_groups

    for width in _WIDTHS:
        operations = in_groups(operations, width)
    return operations


def _size_of(operation: Operation) -> int:
    return _OPERATION_BYTES + sum(len(part) for part in operation.item if isinstance(part, bytes))


def _revisions(operations: Iterable[Operation]) -> Iterator[list[Operation]]:
    """Splits operations into lists that fit into one transaction each."""
    from kvstore.client.ops.packing import batches_of

    return batches_of(operations, _size_of, most_writes=_MAX_OPERATIONS, most_bytes=_MAX_BYTES)
