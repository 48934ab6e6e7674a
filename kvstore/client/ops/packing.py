"""Packs many writes into few transactions. Knows operations; the caller knows the limits that it needs."""

from collections.abc import Callable, Iterable, Iterator, Sequence

from kvstore.client.ops.txn import Operation


def pieces_of[Write](
    writes: Iterable[Write], size_of: Callable[[Write], int], *, most_writes: int, most_bytes: int
) -> Iterator[list[Write]]:
    """Splits writes into lists within both limits. A write beyond `most_bytes` gets a list of its own."""
    piece: list[Write] = []
    piece_bytes = 0
    for write in writes:
        size_bytes = size_of(write)
        if piece and (len(piece) == most_writes or piece_bytes + size_bytes > most_bytes):
            yield piece
            piece, piece_bytes = [], 0
        piece.append(write)
        piece_bytes += size_bytes
    if piece:
        yield piece


def in_groups(operations: Sequence[Operation], width: int) -> list[Operation]:
    """Nests each `width` operations in a transaction, so that one revision has more than a list may have."""
    starts = range(0, len(operations), width)
    return [Operation.nested(then=operations[start : start + width]) for start in starts]
