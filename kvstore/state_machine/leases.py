"""Leases: which exist, and when each ends, in the time of the cluster.

May know: lease ids, positions of the log, and the milliseconds in a command; nothing of clocks, keys or
sessions. The time of the cluster is a number in the replicated state. The leader's ticks move it on.

A grant or renewal clears a lease's end time, until a later tick sets it. A tick names moments, and what the
leader had in its log at each. The end is the first moment at which the leader had the renewal, plus the TTL.
A tick that was proposed before the renewal arrived names earlier moments only, and sets no end.

During a grace (lease_clock.py), a tick's last time stands still, and the one before it is the leader's count.

The leases of puts with a TTL, the *keys' leases*, may be millions. They are counted apart, and end after all
others.
"""

import hashlib
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final

import msgpack

from kvstore.protocol.recipes import IDLE_LEASES, SPARE_LEASES, own_leases
from kvstore.state_machine.lease_table import ALL_IDS, NEVER_MS, Block, LeaseTable

MIN_TTL_SECONDS: Final = 2  # a shorter TTL is raised to this
MILLISECONDS: Final = 1000  # of a second
# One search finds about this many keys' leases that have ended, in at most so many blocks. The next one finds
# the same until they are gone. So no more expiries than these wait in the log before that of a lock.
ENDING_KEY_LEASES: Final = 1000
SEARCHED_BLOCKS: Final = 500

type LeaseState = tuple[int, int, int, int, int]
"""(id, ttl_seconds, ends_at_ms, renewed_index, owner): one of the two before the owner is 0."""

_TTL, _END, _OWNER = range(3)  # of a row of the table
_NO_ROW: Final = 0, 0, 0
_MASK_64: Final = (1 << 64) - 1
_FACTOR: Final = 0x9E3779B97F4A7C15
_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class ImpossibleLease(Exception):
    """No state machine can have such a lease."""


class Holders:
    """Counts leases by the number of their user; 0 stands for no user."""

    def __init__(self) -> None:
        self.total = 0
        self._counts: dict[int, int] = {}  # none is 0

    def add(self, owner: int, count: int) -> None:
        self.total += count
        if held := self._counts.get(owner, 0) + count:
            self._counts[owner] = held
        else:
            del self._counts[owner]

    def held_by(self, owner: int) -> int:
        return self._counts.get(owner, 0)

    def top(self) -> int:
        """Returns the owner with the most leases. Of several, it is the one with the lowest number."""
        return max(sorted(self._counts), key=self.held_by, default=0)


class Leases:
    """Owned by one state machine. The store knows the keys of each lease."""

    def __init__(self) -> None:
        self.time_ms = 0  # the time of the cluster; never decreases
        self._table = LeaseTable()  # a lease without an end is in _renewed
        self._renewed: dict[int, int] = {}  # lease to the log position of its last renewal, until a tick
        self._checksum = 0  # sum of _lease_sum and _owner_sum over all leases
        # Each lease is in the first count, and in one of the others, as of the last follow().
        self.all, self.of_keys, self.ordinary = Holders(), Holders(), Holders()
        self._own_ids = own_leases(0)
        # Not part of the replicated state:
        self._idle_count = 0  # of the leases in IDLE_LEASES
        self._counted_ms = 0  # the highest time in the last tick
        self._earliest_ms = NEVER_MS  # no lease ends before this time
        self.next_end_ms = NEVER_MS  # the next end after the time of the last call of ended()
        self.tick_index = 0  # position of the last tick
        self.seen_index = 0  # the last entry that its leader had in the log
        self.renewed_index = 0  # position of the last grant or renewal
        self.touched_index = 0  # position of the last tick, grant or renewal

    def __len__(self) -> int:
        return self.all.total

    def __contains__(self, lease: int) -> bool:
        return self._table.get(lease) is not None

    def is_alive(self, lease: int) -> bool:
        """Returns whether the lease exists, and the time of the cluster has not passed its end.

        The end itself may be almost a millisecond early, because the tick that set it was rounded down.
        """
        row = self._table.get(lease)
        return row is not None and not 0 < row[_END] < self.time_ms

    @property
    def counted_ms(self) -> int:
        """The leader's count at the last tick. It is ahead of `time_ms` only during a grace."""
        return max(self._counted_ms, self.time_ms)

    @property
    def unseen_count(self) -> int:
        """How many leases have no end yet."""
        return len(self._renewed)

    @property
    def are_held(self) -> bool:
        """Whether any lease belongs to a client. The other leases only expire idle keys."""
        return self.all.total > self._idle_count

    def ids(self) -> list[int]:
        """Looks at all leases: for tests and tools."""
        return self._table.ids(ALL_IDS)

    def ordinary_ids(self) -> list[int]:
        return [*chain.from_iterable(map(self._table.ids, self._ordinary_ranges()))]

    def is_of_key(self, lease: int) -> bool:
        return lease in self._own_ids or lease in SPARE_LEASES

    def follow(self, revision: int) -> None:
        """Takes the store's revision, on which it depends whether an id is that of a key's lease.

        So a node counts the same, whether it has granted a lease or loaded it.
        """
        before, self._own_ids = self._own_ids, own_leases(revision)
        for owner in self._table.owners(range(before.stop, self._own_ids.stop)):  # programs chose these ids
            self.ordinary.add(owner, -1)
            self.of_keys.add(owner, 1)

    # -- what commands do ------------------------------------------------------------------------------

    def free_id(self, lease: int) -> int:
        """Returns the first id from `lease` on that no lease has."""
        return self._table.free_id(lease)

    def grant(self, lease: int, ttl_seconds: int, index: int, owner: int = 0) -> None:
        """`owner` is the number of the user that it is granted to; 0: a client that needs no rights."""
        is_new = self._table.add(lease, ttl_seconds, 0, owner)
        assert is_new, f"lease {lease} is there already"
        self._renewed[lease] = self.renewed_index = self.touched_index = index
        self._count(lease, owner, _lease_sum(lease, ttl_seconds, 0, index), 1)

    def renew(self, lease: int, index: int) -> int:
        """Restarts the TTL. Returns the TTL in seconds; 0 if the lease does not exist or has ended."""
        ttl_seconds, ends_at_ms, _ = self._table.get(lease) or _NO_ROW
        if not ttl_seconds or 0 < ends_at_ms < self.time_ms:
            return 0
        if ends_at_ms:
            self._table.clear_end(lease)
        before = _lease_sum(lease, ttl_seconds, ends_at_ms, self._renewed.get(lease, 0))
        self._renewed[lease] = self.renewed_index = self.touched_index = index
        self._checksum += _lease_sum(lease, ttl_seconds, 0, index) - before
        return ttl_seconds

    def drop(self, lease: int) -> None:
        """Removes a lease, whatever time it has left."""
        ttl_seconds, ends_at_ms, owner = self._table.pop(lease)
        self._count(lease, owner, _lease_sum(lease, ttl_seconds, ends_at_ms, self._renewed.pop(lease, 0)), -1)

    def _count(self, lease: int, owner: int, lease_sum: int, sign: int) -> None:
        self._checksum += sign * (lease_sum + _owner_sum(lease, owner))
        self.all.add(owner, sign)
        if self.is_of_key(lease):
            self.of_keys.add(owner, sign)
        else:
            self.ordinary.add(owner, sign)
            self._idle_count += sign * (lease in IDLE_LEASES)

    def tick(self, times_ms: Sequence[int], seen_indexes: Sequence[int], index: int) -> None:
        """Moves the time on to the last of `times_ms`, and gives an end to each lease renewed before.

        At `times_ms[i]` the leader had all entries up to `seen_indexes[i]` in its log. The indexes grow.
        Times before the present time of the cluster count as the present time.
        """
        self.tick_index = self.touched_index = index
        self.seen_index = seen_index = seen_indexes[-1]
        if times_ms[-1] < self.time_ms:
            times_ms = [self.time_ms] * len(times_ms)
        self.time_ms, self._counted_ms = times_ms[-1], max(times_ms)
        seen = sorted([lease for lease, at in self._renewed.items() if at <= seen_index])
        indexes = [*map(self._renewed.pop, seen)]
        moments = map(partial(bisect_left, seen_indexes), indexes)
        ends = self._table.set_ends(seen, [times_ms[moment] for moment in moments])
        # As _lease_sum() changes, without a call for each lease.
        self._checksum += sum(
            [(lease * _FACTOR + 1) * (end * 3 - at * 5) for lease, end, at in zip(seen, ends, indexes)]
        )
        first_end_ms = min(ends, default=NEVER_MS)
        self._earliest_ms = min(self._earliest_ms, first_end_ms)
        self.next_end_ms = min(self.next_end_ms, first_end_ms)

    def has_ended(self, lease: int, time_ms: int) -> bool:
        """Returns whether the lease has ended at that time. A lease renewed since the last tick has not."""
        ends_at_ms = (self._table.get(lease) or _NO_ROW)[_END]
        return 0 < ends_at_ms <= time_ms

    def spans(self, lease: int, time_ms: int) -> bool:
        """Returns whether the lease was last renewed by that time, and was alive then; both within the
        millisecond of rounding."""
        ttl_seconds, ends_at_ms, _ = self._table.get(lease) or _NO_ROW
        return ends_at_ms - ttl_seconds * MILLISECONDS - 1 <= time_ms <= ends_at_ms

    # -- questions -------------------------------------------------------------------------------------

    def ttl_seconds(self, lease: int) -> int:
        """Returns the TTL as it was granted; 0 if there is no such lease."""
        return (self._table.get(lease) or _NO_ROW)[_TTL]

    def owner_of(self, lease: int) -> int:
        """Returns the number of the user that the lease was granted to; 0 also if there is no such lease."""
        return (self._table.get(lease) or _NO_ROW)[_OWNER]

    def remaining_seconds(self, lease: int) -> int:
        """Returns the whole seconds that were left at the last tick; -1 if there is no such lease.

        A lease that was renewed since has its whole TTL.
        """
        ttl_seconds, ends_at_ms, _ = self._table.get(lease) or _NO_ROW
        if not ttl_seconds:
            return -1
        return max(0, (ends_at_ms - self.counted_ms) // MILLISECONDS) if ends_at_ms else ttl_seconds

    def ended(self, time_ms: int, urgent: Iterable[int] = ()) -> list[int]:
        """Returns all ordinary and `urgent` leases that have ended by then, and then some keys' leases.

        Those are the newest, because a key that lives for a short time may serve as a lock.
        """
        if time_ms < self._earliest_ms:
            return []
        self._earliest_ms = self.next_end_ms = NEVER_MS
        found: list[int] = []
        for ids in self._ordinary_ranges():
            for block in self._due_blocks(ids, time_ms):
                found += self._search(block, ids, time_ms)
        first = {lease for lease in urgent if self.is_of_key(lease) and self.has_ended(lease, time_ms)}
        of_keys: list[int] = []
        due = (
            (block, ids)
            for ids in (self._own_ids, SPARE_LEASES)
            for block in reversed(self._due_blocks(ids, time_ms))
        )
        for searched, (block, ids) in enumerate(due):
            if searched == SEARCHED_BLOCKS or len(of_keys) >= ENDING_KEY_LEASES:
                self._earliest_ms, self.next_end_ms = 0, time_ms  # the next search is due at once
                break
            of_keys += self._search(block, ids, time_ms)
        return found + sorted(first) + sorted({*of_keys} - first)

    def _ordinary_ranges(self) -> tuple[range, ...]:
        own = self._own_ids
        return range(SPARE_LEASES.start), range(SPARE_LEASES.stop, own.start), range(own.stop, ALL_IDS.stop)

    def _due_blocks(self, ids: range, time_ms: int) -> list[Block]:
        """Returns the blocks in which one of these leases may have ended. Notes when the others follow."""
        blocks = self._table.blocks(ids)
        later = [block.earliest_ms for block in blocks if block.earliest_ms > time_ms]
        first_ms = min(later, default=NEVER_MS)
        self._earliest_ms, self.next_end_ms = (
            min(self._earliest_ms, first_ms),
            min(self.next_end_ms, first_ms),
        )
        return [block for block in blocks if block.earliest_ms <= time_ms]

    def _search(self, block: Block, ids: range, time_ms: int) -> list[int]:
        ended, next_ms = block.search(time_ms)
        self._earliest_ms = min(self._earliest_ms, block.earliest_ms)
        self.next_end_ms = min(self.next_end_ms, next_ms)
        return ended[bisect_left(ended, ids.start) : bisect_left(ended, ids.stop)]

    # -- as a whole ------------------------------------------------------------------------------------

    def frozen_blocks(self) -> list[Block]:
        """Returns the blocks of the table as of this call."""
        return self._table.frozen()

    def frozen(self) -> Iterator[LeaseState]:
        """Returns all leases as of this call, in order of their ids."""
        return _states(self._table.frozen(), dict(self._renewed))

    def load(self, states: Iterable[LeaseState]) -> None:
        """Adds leases of a snapshot. Raises ImpossibleLease."""
        for lease, ttl_seconds, ends_at_ms, renewed_index, owner in states:
            is_possible = lease and ttl_seconds and bool(ends_at_ms) != bool(renewed_index)
            if not (is_possible and self._table.add(lease, ttl_seconds, ends_at_ms, owner)):
                raise ImpossibleLease(f"lease {lease}: {ttl_seconds} s, {ends_at_ms} ms, {renewed_index}")
            if renewed_index:
                self._renewed[lease] = renewed_index
                self.renewed_index = max(self.renewed_index, renewed_index)
            elif ends_at_ms < self._earliest_ms:
                self._earliest_ms = self.next_end_ms = ends_at_ms
            self._count(lease, owner, _lease_sum(lease, ttl_seconds, ends_at_ms, renewed_index), 1)

    @property
    def were_used(self) -> bool:
        """Whether there is a lease, or ever was one."""
        return bool(self.all.total or self.time_ms)

    @property
    def fingerprint(self) -> int:
        """64 bits that depend on the time and all leases, and not on how they came about."""
        state = _pack((self.time_ms, self.all.total, self._checksum & _MASK_64))
        return int.from_bytes(hashlib.blake2b(state, digest_size=8).digest(), "big")

    def digest(self) -> bytes:
        """Returns a hash of everything that replicas must agree on."""
        return hashlib.sha256(_pack((self.time_ms, list(self.frozen())))).digest()


def _states(blocks: list[Block], renewed: dict[int, int]) -> Iterator[LeaseState]:
    for block in blocks:
        indexes = [renewed.get(lease, 0) for lease in block.ids]
        yield from zip(block.ids, block.ttls, block.ends, indexes, block.owners)


def _lease_sum(lease: int, ttl_seconds: int, ends_at_ms: int, renewed_index: int) -> int:
    """What a lease adds to the checksum. A mere sum would not change if two leases exchanged fields."""
    return (lease * _FACTOR + 1) * (ends_at_ms * 3 + renewed_index * 5 + ttl_seconds * 7 + 11)


def _owner_sum(lease: int, owner: int) -> int:
    """What the owner of a lease adds to the checksum: nothing in a store without users."""
    return (lease * _FACTOR + 1) * owner * 13
