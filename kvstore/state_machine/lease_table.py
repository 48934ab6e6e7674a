"""The table of leases, in order of their ids. May know: numbers; nothing of what a lease is for.

There may be millions, and no call may take time for all. A dict would: it is copied for a snapshot, rehashed
when it grows, and searched as a whole for the leases that have ended. So the table is a list of short blocks,
like the leaves of a B-tree. A frozen view shares the blocks, and the next change of a block copies it (copy
on write). Each block knows a time before which none of its leases ends, so a search passes over most blocks.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import Final

NEVER_MS: Final = 1 << 62
ALL_IDS: Final = range(1 << 64)
BLOCK_LEASES: Final = 256  # a block with more is cut in half

type Row = tuple[int, int, int]
"""(ttl_seconds, ends_at_ms, owner): the end is 0 while the lease has none."""


@dataclass(slots=True)
class Block:
    """Columns of equal length. An array takes eight bytes for a number, and a list forty."""

    ids: array[int]  # ascending
    ttls: array[int]
    ends: array[int]
    owners: array[int]
    earliest_ms: int  # no lease of the block ends before
    epoch: int  # frozen views may share the block unless this is the table's epoch

    def part(self, rows: slice, epoch: int) -> Block:
        columns = self.ids[rows], self.ttls[rows], self.ends[rows], self.owners[rows]
        return Block(*columns, self.earliest_ms, epoch)

    def search(self, time_ms: int) -> tuple[list[int], int]:
        """Returns the leases that have ended by then, and the first end after that time."""
        ends = self.ends.tolist()
        in_order = sorted(ends)
        first, later = bisect_right(in_order, 0), bisect_right(in_order, max(0, time_ms))
        self.earliest_ms = in_order[first] if first < len(ends) else NEVER_MS
        ended = [lease for lease, end in zip(self.ids, ends) if 0 < end <= time_ms] if first < later else []
        return ended, in_order[later] if later < len(ends) else NEVER_MS


class LeaseTable:
    """Owned by one Leases."""

    def __init__(self) -> None:
        self._epoch = 0  # counts the frozen views
        # Only the first block may be empty.
        self._blocks = [Block(array("Q"), array("Q"), array("Q"), array("Q"), NEVER_MS, 0)]
        self._starts: list[int] = []  # of each block but the first: it has no lower id, and those before do

    def get(self, lease: int) -> Row | None:
        block = self._blocks[bisect_right(self._starts, lease)]
        at = bisect_right(block.ids, lease) - 1
        if at < 0 or block.ids[at] != lease:
            return None
        return block.ttls[at], block.ends[at], block.owners[at]

    def free_id(self, lease: int) -> int:
        """Returns the first id from `lease` on that no lease has."""
        while True:
            ids = self._blocks[bisect_right(self._starts, lease)].ids
            taken = ids[bisect_left(ids, lease) :]
            if not taken or taken[0] != lease:
                return lease
            # `taken[n] - n` never falls, and equals `lease` up to the first gap.
            lease += bisect_right(range(len(taken)), lease, key=lambda n: taken[n] - n)

    def add(self, lease: int, ttl_seconds: int, ends_at_ms: int, owner: int) -> bool:
        """Returns False, and adds nothing, if the id is taken."""
        number = bisect_right(self._starts, lease)
        block = self._writable(number)
        at = bisect_right(block.ids, lease)
        if at and block.ids[at - 1] == lease:
            return False
        block.ids.insert(at, lease)
        block.ttls.insert(at, ttl_seconds)
        block.ends.insert(at, ends_at_ms)
        block.owners.insert(at, owner)
        if 0 < ends_at_ms < block.earliest_ms:
            block.earliest_ms = ends_at_ms
        if len(block.ids) > BLOCK_LEASES:
            half = len(block.ids) // 2
            halves = slice(half), slice(half, None)
            self._blocks[number : number + 1] = [block.part(rows, self._epoch) for rows in halves]
            self._starts.insert(number, block.ids[half])
        return True

    def clear_end(self, lease: int) -> None:
        block = self._writable(bisect_right(self._starts, lease))
        block.ends[bisect_left(block.ids, lease)] = 0

    def set_ends(self, leases: list[int], times_ms: Iterable[int]) -> list[int]:
        """Lets each lease end one TTL after its time. Returns the ends. The ids are in order.

        These may be all leases of the cluster, and a call for each would cost too much.
        """
        starts, found, block_stop = self._starts, [0] * len(leases), 0
        for count, (lease, time_ms) in enumerate(zip(leases, times_ms, strict=True)):
            if lease >= block_stop:
                number = bisect_right(starts, lease)
                block, at = self._writable(number), 0
                block_stop = starts[number] if number < len(starts) else ALL_IDS.stop
            if block.ids[at] != lease:
                at = bisect_left(block.ids, lease)
            found[count] = block.ends[at] = ends_at_ms = time_ms + block.ttls[at] * 1000
            if ends_at_ms < block.earliest_ms:
                block.earliest_ms = ends_at_ms
            at += 1
        return found

    def pop(self, lease: int) -> Row:
        number = bisect_right(self._starts, lease)
        block = self._writable(number)
        at = bisect_left(block.ids, lease)
        assert block.ids[at] == lease, f"there is no lease {lease}"
        del block.ids[at]
        row = block.ttls.pop(at), block.ends.pop(at), block.owners.pop(at)
        if len(block.ids) <= BLOCK_LEASES // 8 and self._starts:
            self._join(max(number, 1))
        return row

    def _join(self, number: int) -> None:
        """Moves a block into the one before it, if they fit. Otherwise survivors would keep a block each."""
        right = self._blocks[number]
        if right.ids and len(self._blocks[number - 1].ids) + len(right.ids) > BLOCK_LEASES:
            return
        left = self._writable(number - 1)
        left.ids += right.ids
        left.ttls += right.ttls
        left.ends += right.ends
        left.owners += right.owners
        left.earliest_ms = min(left.earliest_ms, right.earliest_ms)
        del self._blocks[number], self._starts[number - 1]

    def _writable(self, number: int) -> Block:
        block = self._blocks[number]
        if block.epoch != self._epoch:
            block = self._blocks[number] = block.part(slice(None), self._epoch)
        return block

    def blocks(self, ids: range) -> list[Block]:
        """Returns the blocks that may have these ids. They are good until the next change."""
        starts = self._starts
        return self._blocks[bisect_right(starts, ids.start) : bisect_left(starts, ids.stop) + 1]

    def ids(self, ids: range) -> list[int]:
        """Returns those of these ids that a lease has."""
        found = [*chain.from_iterable(block.ids for block in self.blocks(ids))]
        return found[bisect_left(found, ids.start) : bisect_left(found, ids.stop)]

    def owners(self, ids: range) -> Iterator[int]:
        """Yields the owner of each lease among these ids."""
        for block in self.blocks(ids):
            yield from block.owners[bisect_left(block.ids, ids.start) : bisect_left(block.ids, ids.stop)]

    def frozen(self) -> list[Block]:
        """Returns all blocks as of this call."""
        self._epoch += 1
        return self._blocks.copy()
