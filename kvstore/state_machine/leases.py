"""Leases: which exist, and when each ends, in the time of the cluster.

May know: lease ids, positions of the log, and the milliseconds in a command; nothing of clocks, keys or
sessions. The time of the cluster is a number in the replicated state. The leader's ticks move it on.

A grant or renewal clears a lease's end time, until a later tick sets it. A tick names moments, and what the
leader had in its log at each. The end is the first moment at which the leader had the renewal, plus the TTL.
A tick that was proposed before the renewal arrived names earlier moments only, and sets no end.

During a grace (lease_clock.py), a tick's last time stands still, and the one before it is the leader's count.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

import msgpack

from kvstore.protocol.recipes import IDLE_LEASES

MIN_TTL_SECONDS: Final = 2  # a shorter TTL is raised to this
MILLISECONDS: Final = 1000  # of a second
NEVER_MS: Final = 1 << 62

type LeaseState = tuple[int, int, int, int, int]
"""(id, ttl_seconds, ends_at_ms, renewed_index, owner): one of the two before the owner is 0."""

_MASK_64: Final = (1 << 64) - 1
_FACTOR: Final = 0x9E3779B97F4A7C15
_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class ImpossibleLease(Exception):
    """No state machine can have such a lease."""


class Leases:
    """Owned by one state machine. The store knows the keys of each lease."""

    def __init__(self) -> None:
        self.time_ms = 0  # the time of the cluster; never decreases
        self._ttls: dict[int, int] = {}  # lease to seconds
        self._ends: dict[int, int] = {}  # lease to the time of its end; 0: it is in _renewed
        self._renewed: dict[int, int] = {}  # lease to the log position of its last renewal, until a tick
        self._owners: dict[int, int] = {}  # lease to the number of its user, if that is not 0
        self._held: dict[int, int] = {}  # how often each user is in _owners, if at all
        self._checksum = 0  # sum of _lease_sum over all leases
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
        return len(self._ttls)

    def __contains__(self, lease: int) -> bool:
        return lease in self._ttls

    def is_alive(self, lease: int) -> bool:
        """Returns whether the lease exists, and the time of the cluster has not passed its end.

        The end itself may be almost a millisecond early, because the tick that set it was rounded down.
        """
        return lease in self._ttls and not self.has_ended(lease, self.time_ms - 1)

    @property
    def counted_ms(self) -> int:
        """The leader's count at the last tick. It is ahead of `time_ms` only during a grace."""
        return max(self._counted_ms, self.time_ms)

    @property
    def are_held(self) -> bool:
        """Whether any lease belongs to a client. The other leases only expire idle keys."""
        return len(self._ttls) > self._idle_count

    def ids(self) -> list[int]:
        return sorted(self._ttls)

    # -- what commands do ------------------------------------------------------------------------------

    def free_id(self, lease: int) -> int:
        """Returns the first id from `lease` on that no lease has."""
        while lease in self._ttls:
            lease += 1
        return lease

    def grant(self, lease: int, ttl_seconds: int, index: int, owner: int = 0) -> None:
        """`owner` is the number of the user that it is granted to; 0: a client that needs no rights."""
        assert lease not in self._ttls, f"lease {lease} is there already"
        self._give(lease, owner)
        self._ttls[lease] = ttl_seconds
        self._ends[lease] = 0
        self._renewed[lease] = self.renewed_index = self.touched_index = index
        self._checksum += _lease_sum(lease, ttl_seconds, 0, index)

    def renew(self, lease: int, index: int) -> int:
        """Restarts the TTL. Returns the TTL in seconds; 0 if the lease does not exist or has ended."""
        if not self.is_alive(lease):
            return 0
        ttl_seconds = self._ttls[lease]
        self._set_end(lease, ttl_seconds, 0, index)
        return ttl_seconds

    def _give(self, lease: int, owner: int) -> None:
        self._idle_count += lease in IDLE_LEASES
        if owner:
            self._owners[lease] = owner
            self._held[owner] = self._held.get(owner, 0) + 1
            self._checksum += _owner_sum(lease, owner)

    def drop(self, lease: int) -> None:
        """Removes a lease, whatever time it has left."""
        ttl_seconds, ends_at_ms = self._ttls.pop(lease), self._ends.pop(lease)
        self._idle_count -= lease in IDLE_LEASES
        if owner := self._owners.pop(lease, 0):
            self._checksum -= _owner_sum(lease, owner)
            self._held[owner] -= 1
            if not self._held[owner]:
                del self._held[owner]
        self._checksum -= _lease_sum(lease, ttl_seconds, ends_at_ms, self._renewed.pop(lease, 0))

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
        ttls, ends, renewed, first_end_ms = self._ttls, self._ends, self._renewed, NEVER_MS
        checksum = 0
        for lease, at in [(lease, at) for lease, at in renewed.items() if at <= seen_index]:
            # As _set_end() does. These may be all leases of the cluster, and a call for each would cost too
            # much.
            del renewed[lease]
            ends_at_ms = times_ms[bisect_left(seen_indexes, at)] + ttls[lease] * MILLISECONDS
            ends[lease] = ends_at_ms
            checksum += (lease * _FACTOR + 1) * (ends_at_ms * 3 - at * 5)
            if ends_at_ms < first_end_ms:
                first_end_ms = ends_at_ms
        self._checksum += checksum
        self._earliest_ms = min(self._earliest_ms, first_end_ms)
        self.next_end_ms = min(self.next_end_ms, first_end_ms)

    def has_ended(self, lease: int, time_ms: int) -> bool:
        """Returns whether the lease has ended at that time. A lease renewed since the last tick has not."""
        ends_at_ms = self._ends.get(lease, 0)
        return 0 < ends_at_ms <= time_ms

    def spans(self, lease: int, time_ms: int) -> bool:
        """Returns whether the lease was last renewed by that time, and was alive then; both within the
        millisecond of rounding."""
        ends_at_ms = self._ends[lease]
        return ends_at_ms - self._ttls[lease] * MILLISECONDS - 1 <= time_ms <= ends_at_ms

    def _set_end(self, lease: int, ttl_seconds: int, ends_at_ms: int, renewed_index: int) -> None:
        before_ms, before_index = self._ends[lease], self._renewed.pop(lease, 0)
        self._ends[lease] = ends_at_ms
        if renewed_index:
            self._renewed[lease] = self.renewed_index = self.touched_index = renewed_index
        self._checksum += _lease_sum(lease, ttl_seconds, ends_at_ms, renewed_index) - _lease_sum(
            lease, ttl_seconds, before_ms, before_index
        )

    # -- questions -------------------------------------------------------------------------------------

    def ttl_seconds(self, lease: int) -> int:
        """Returns the TTL as it was granted; 0 if there is no such lease."""
        return self._ttls.get(lease, 0)

    def owner_of(self, lease: int) -> int:
        """Returns the number of the user that the lease was granted to; 0 also if there is no such lease."""
        return self._owners.get(lease, 0)

    def held_by(self, owner: int) -> int:
        """Returns how many leases a user holds; for 0, how many have no user."""
        return self._held.get(owner, 0) if owner else len(self._ttls) - len(self._owners)

    def top_holder(self) -> int:
        """Returns the owner with the most leases. Of several, it is the one with the lowest number."""
        return max(sorted((0, *self._held)), key=self.held_by)

    def remaining_seconds(self, lease: int) -> int:
        """Returns the whole seconds that were left at the last tick; -1 if there is no such lease.

        A lease that was renewed since has its whole TTL.
        """
        ttl_seconds = self._ttls.get(lease)
        if ttl_seconds is None:
            return -1
        ends_at_ms = self._ends[lease]
        return max(0, (ends_at_ms - self.counted_ms) // MILLISECONDS) if ends_at_ms else ttl_seconds

    def ended(self, time_ms: int) -> list[int]:
        """Returns the leases that have ended by then. Scans the leases only if any may have ended."""
        if time_ms < self._earliest_ms:
            return []
        found: list[int] = []
        earliest_ms = next_ms = NEVER_MS
        for lease, ends_at_ms in self._ends.items():
            if not ends_at_ms:
                continue
            if ends_at_ms <= time_ms:
                found.append(lease)
                earliest_ms = min(earliest_ms, ends_at_ms)
            elif ends_at_ms < next_ms:
                next_ms = ends_at_ms
        self._earliest_ms, self.next_end_ms = min(earliest_ms, next_ms), next_ms
        return found

    # -- as a whole ------------------------------------------------------------------------------------

    def frozen(self) -> Iterator[LeaseState]:
        """Returns all leases as of this call, in order of their ids."""
        return _states(dict(self._ttls), dict(self._ends), dict(self._renewed), dict(self._owners))

    def load(self, states: Iterable[LeaseState]) -> None:
        """Adds leases of a snapshot. Raises ImpossibleLease."""
        for lease, ttl_seconds, ends_at_ms, renewed_index, owner in states:
            if lease in self._ttls or not lease or not ttl_seconds or bool(ends_at_ms) == bool(renewed_index):
                raise ImpossibleLease(f"lease {lease}: {ttl_seconds} s, {ends_at_ms} ms, {renewed_index}")
            self._ttls[lease] = ttl_seconds
            self._ends[lease] = ends_at_ms
            if renewed_index:
                self._renewed[lease] = renewed_index
                self.renewed_index = max(self.renewed_index, renewed_index)
            else:
                self._earliest_ms = self.next_end_ms = min(self._earliest_ms, ends_at_ms)
            self._checksum += _lease_sum(lease, ttl_seconds, ends_at_ms, renewed_index)
            self._give(lease, owner)

    @property
    def were_used(self) -> bool:
        """Whether there is a lease, or ever was one."""
        return bool(self._ttls or self.time_ms)

    @property
    def fingerprint(self) -> int:
        """64 bits that depend on the time and all leases, and not on how they came about."""
        state = _pack((self.time_ms, len(self._ttls), self._checksum & _MASK_64))
        return int.from_bytes(hashlib.blake2b(state, digest_size=8).digest(), "big")

    def digest(self) -> bytes:
        """Returns a hash of everything that replicas must agree on."""
        return hashlib.sha256(_pack((self.time_ms, list(self.frozen())))).digest()


def _states(
    ttls: dict[int, int], ends: dict[int, int], renewed: dict[int, int], owners: dict[int, int]
) -> Iterator[LeaseState]:
    for lease in sorted(ttls):
        yield lease, ttls[lease], ends[lease], renewed.get(lease, 0), owners.get(lease, 0)


def _lease_sum(lease: int, ttl_seconds: int, ends_at_ms: int, renewed_index: int) -> int:
    """What a lease adds to the checksum. A mere sum would not change if two leases exchanged fields."""
    return (lease * _FACTOR + 1) * (ends_at_ms * 3 + renewed_index * 5 + ttl_seconds * 7 + 11)


def _owner_sum(lease: int, owner: int) -> int:
    """What the owner of a lease adds to the checksum: nothing in a store without users."""
    return (lease * _FACTOR + 1) * owner * 13
