"""Makes all keys below a path equal to those of a file, in as few revisions as the protocol allows.

Knows the blocking client and the limits of transactions. Nested transactions let one revision have more
operations than a single list may have.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from kvstore.protocol import MAX_BODY_BYTES, MAX_TXN_ITEMS, MAX_TXN_OPERATIONS, PUT

if TYPE_CHECKING:
    from kvstore.client import Client, Operation

_OPERATION_BYTES = 40  # an upper bound for an operation without its key and value
_MOST_BYTES = MAX_BODY_BYTES - 4096  # of all operations of a transaction
# How many operations, and how many transactions of them, are nested in one. Lists within each other may have
# MAX_TXN_OPERATIONS items together, and all lists MAX_TXN_ITEMS.
_WIDTHS = (MAX_TXN_OPERATIONS - 18, 10)
_MOST_OPERATIONS = MAX_TXN_ITEMS - 8 * 11


def replace_tree(
    client: Client, path: str, wanted: dict[bytes, bytes], on_put: Callable[[], None], message: str = ""
) -> None:
    """Puts what is new or different, and deletes what is not wanted.

    Calls `on_put` for each wanted key once it is stored, or if it already was.
    """
    from kvstore.client import Operation

    present = {item.key: item.value for item in client.walk(path)}
    changed = {key: value for key, value in wanted.items() if present.get(key) != value}
    for _ in range(len(wanted) - len(changed)):
        on_put()
    deletes = [Operation.delete(key) for key in present if key not in wanted]
    puts = [Operation.put(key, value) for key, value in changed.items()]
    commit_all(client, [*deletes, *puts], on_put, message)


def commit_all(
    client: Client, operations: list[Operation], on_put: Callable[[], None], message: str = ""
) -> None:
    """Commits the operations in as few revisions as the protocol allows. Calls `on_put` for each put."""
    from kvstore.client import Operation

    for some in _revisions(operations):
        nested = some
        for width in _WIDTHS:
            starts = range(0, len(nested), width)
            nested = [Operation.nested(then=nested[start : start + width]) for start in starts]
        client.txn().then(*nested).commit(message=message)
        for operation in some:
            if operation.item[0] == PUT:
                on_put()


def _revisions(operations: Iterable[Operation]) -> Iterator[list[Operation]]:
    """Splits operations into lists that fit into one transaction each."""
    chosen: list[Operation] = []
    size_bytes = 0
    for operation in operations:
        bytes_here = _OPERATION_BYTES + sum(len(part) for part in operation.item if isinstance(part, bytes))
        if chosen and (size_bytes + bytes_here > _MOST_BYTES or len(chosen) == _MOST_OPERATIONS):
            yield chosen
            chosen, size_bytes = [], 0
        chosen.append(operation)
        size_bytes += bytes_here
    if chosen:
        yield chosen
