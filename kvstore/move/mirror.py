"""Makes one store equal to another: keys, values, leases, and the order in which the keys were created.

Knows a source and a target, and not which of them is etcd. Each round compares both and changes what differs.
So a run can be interrupted and repeated, and a round that finds nothing to write proves that the stores are
equal.

Keys are written without their leases, which are attached last. Otherwise a lease that expired during a long
copy would delete an old key, and all younger keys would have to be created again to keep the order. Until
then, such a key may be *parked*: attached to a special lease that outlasts any move. That distinguishes it
from the target's own keys, also in a later run, so that it is deleted if the source no longer has it.
"""

import secrets
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import groupby, islice, pairwise, repeat
from operator import attrgetter, itemgetter
from typing import Final, NamedTuple, Protocol

from kvstore.base.plural import counted
from kvstore.client.ops.packing import pieces_of
from kvstore.errors import AssentError
from kvstore.move.comparison import Comparison, Row, Wanted
from kvstore.state_machine.lease_commands import MAX_LEASE_KEYS

ROUNDS: Final = 3  # one to copy, one for changes meanwhile, and one to prove equality
BATCH_KEYS: Final = 128  # etcd's default limit for the operations in a transaction
BATCH_BYTES: Final = 1 << 20  # well below the 1.5 MiB that both stores take in a request
_OPERATION_BYTES: Final = 64  # an upper bound for an operation without its key and value
_SHOWN_BYTES: Final = 80  # how much of a key a message shows
_SCANNED_KEYS: Final = 4000  # keys per call of has_put_after(), for which etcd loads all their values
_SCANNED_BYTES: Final = 16 << 20
_CHUNK_CALLS: Final = 500  # the most calls that are in flight at once
_TRIAL_SECONDS: Final = 60
# The upper half of the id of a parking lease, which holds copied keys until their own lease is copied.
_PARKING: Final = 0x7061726B
_OWNER_BITS: Final = 20  # the next bits of that id: a hash of Mirror.owner, which names the source
_PLACES: Final = 1 << (32 - _OWNER_BITS)  # how many parking leases the copies from one source can have
_PARKING_SECONDS: Final = 365 * 86_400


class Put(NamedTuple):
    """A write to the target. If `value` is None, the key keeps its value and only changes its lease."""

    key: bytes
    value: bytes | None
    lease: int = 0


class Side(Protocol):
    """A store, as the source or the target of a copy."""

    name: str

    def revision(self) -> int: ...

    def count(self) -> int:
        """Returns how many keys there are."""

    def has_put_after(self, revision: int, start: bytes, end: bytes) -> bool:
        """Tells whether a key of this range was put after the revision. The end \\0 means no end."""

    def rows(self, likely: Iterable[tuple[bytes, int]] = ()) -> Iterator[Row]:
        """Yields all keys. Each page is read at the newest revision, which no compaction can take away.

        `likely` has the other store's keys in order, with their sizes, as a hint for the size of pages.
        """

    def values(self, keys: Sequence[bytes]) -> dict[bytes, bytes]:
        """Returns the values of those keys that exist."""

    def leases(self) -> set[int]: ...

    def lease_ttls(self, leases: Collection[int]) -> dict[int, int]:
        """Returns the seconds for which each lease was granted. Leaves out those that have ended."""

    def write(self, revisions: Sequence[Sequence[Put]]) -> None:
        """Carries out each list of puts after the one before, and at a later revision."""

    def delete(self, keys: Sequence[bytes]) -> None: ...

    def grant(self, ttls: Mapping[int, int]) -> None:
        """Grants leases with these ids and TTLs. They must not exist."""

    def renew(self, leases: Sequence[int]) -> bool:
        """Renews the leases. Returns False if one of them has ended."""

    def revoke(self, lease: int) -> None: ...

    def compact(self, revision: int) -> None:
        """Discards the history before `revision`, unless that has been done."""


@dataclass(slots=True)
class Copied:
    """What a mirror has found and done."""

    keys: int = 0  # the number of keys in the source
    put: int = 0  # keys that were written, including those recreated only to keep their order
    deleted: int = 0
    leases: int = 0
    ended_leases: int = 0  # leases that ended in the source during the run, before they were copied
    source_revision: int = 0  # the source's revision before the last comparison
    is_equal: bool = False  # the target has everything that the last comparison saw in the source


class Mirror:
    """One run of a copy. With `deletes`, keys that the source lacks are deleted from the target.

    With `parks`, leased keys are attached to temporary leases until their real leases are copied. That tells
    them apart from the target's own keys, and is needed if the target may keep such keys, in this run or a
    later one.
    """

    def __init__(
        self, source: Side, target: Side, tell: Callable[[str], None], *, deletes: bool, parks: bool = False
    ) -> None:
        self._source = source
        self._target = target
        self._tell = tell
        self._deletes = deletes
        self._parks = parks
        # The revision that the target has if nobody else has written since the last comparison began.
        self._target_revision = 0
        self._source_leases: set[int] = set()  # the source's leases when leases were last copied
        self._seen_leases: set[int] = set()  # all leases that the source had at any time of this run
        self._parking = self._parking_places() if parks else repeat(0)
        # Names the source. It goes into the ids of the temporary (parking) leases, since several sources may
        # share a target.
        self.owner = ""
        self.left_out: dict[int, int] = {}  # leases that are not to be copied, and how many keys each has
        self.found = Comparison()
        self.done = Copied()

    def close(self) -> None:
        self.found.close()

    def compare(self) -> None:
        """Reads both sides. Changes nothing."""
        self.done.source_revision = self._source.revision()
        self._seen_leases |= self._source.leases()
        self.found.read_source(self._counted(self._source, self._target_sizes()))
        self.found.keep_leases(self._source.leases())
        self._target_revision = self._target.revision()
        self.found.read_target(self._counted(self._target, self.found.sizes("source")))
        self.done.keys = self.found.source_count()

    def _target_sizes(self) -> Iterator[tuple[bytes, int]]:
        """Yields the target's keys and sizes, as a hint for reading the source.

        The first call reads the target an extra time, because the comparison must read the target last to see
        the newest writes of others.
        """
        if self._target_revision:
            yield from self.found.sizes("target")
        else:
            yield from ((row.key, len(row.key) + len(row.value)) for row in self._target.rows())

    def _counted(self, side: Side, likely: Iterable[tuple[bytes, int]]) -> Iterator[Row]:
        for number, row in enumerate(side.rows(likely)):
            if not number % 1000:
                self._tell(f"comparing: {counted(number, 'key')} of {side.name}")
            yield row

    def copy_keys(self) -> bool:
        """Changes what compare() has found to differ, except leases. Returns whether it wrote any value."""
        self.found.plan()
        if self._deletes:
            self.done.deleted += self._delete(self.found.extra_keys())
        self._delete(self.found.misplaced_keys())
        has_written = False
        for batch in requests_of(self.found.wanted(), attrgetter("size_bytes")):
            self._write(batch)
            has_written = True
        return has_written

    def prepare(self) -> None:
        """Copies the keys, and checks that the target will then grant a lease. Call compare() first."""
        self.copy_keys()
        with trial_lease(self._target):
            pass

    def copy_all(self, check: Callable[[], None] = lambda: None) -> None:
        """Copies until both sides are equal, or the rounds are used up. Call compare() first.

        `check` is called after each further comparison, and may raise.
        """
        for left in reversed(range(ROUNDS)):
            has_written = self.copy_keys()
            if not has_written or not left:
                self.done.is_equal = self._copy_leases() and not has_written and self._is_target_unchanged()
            if self.done.is_equal and self._parks:
                self._end_parking()
            if self.done.is_equal or not left:
                return
            self.compare()
            check()

    def why_not_equal(self) -> str:
        """Returns "" if copy_all() has proved both sides equal, and otherwise the reason why it has not."""
        if not self._is_source_unchanged():
            return f"{self._source.name} was written to meanwhile"
        if not self.done.is_equal:
            return f"{self._target.name} was written to meanwhile, or a lease has ended there"
        return ""

    def _is_target_unchanged(self) -> bool:
        """Whether nobody else has written to the target.

        Always True without `deletes`: such a target may be in use, so its revision proves nothing.
        """
        return not self._deletes or self._target.revision() == self._target_revision

    def _is_source_unchanged(self) -> bool:
        """Tells whether nothing has happened since the last comparison began, except that leases ended."""
        source, revision = self._source, self.done.source_revision
        leases = source.leases()
        if not leases <= self._source_leases:
            return False
        if source.revision() == revision:
            return True
        # Count until the leases are stable. The keys of a lease that ends right after the count could
        # otherwise hide a deleted key.
        for _ in range(ROUNDS):
            count, before, leases = source.count(), leases, source.leases()
            if leases == before:
                break
        self.found.keep_leases(leases)
        count -= sum(self.left_out.get(lease, 0) for lease in leases)
        ranges = pairwise([b"\x00", *self.found.bounds(_SCANNED_KEYS, _SCANNED_BYTES), b"\x00"])
        return count >= self.found.source_count() and not any(
            source.has_put_after(revision, start, end) for start, end in ranges
        )

    def _delete(self, keys: Iterable[bytes]) -> int:
        count = 0
        for batch in requests_of(keys, len):
            self._target.delete(batch)
            self._target_revision += 1
            count += len(batch)
            self._tell(f"deleting: {counted(count, 'key')}")
        return count

    def _write(self, batch: list[Wanted]) -> None:
        values = self._source.values([each.key for each in batch])
        leases = {each.key: each.lease and next(self._parking) for each in batch if each.key in values}
        revisions: list[list[Put]] = []
        for _, together in groupby(batch, attrgetter("turn")):
            puts = [Put(key, values[key], leases[key]) for key, *_ in together if key in values]
            # Split again, since values may have grown since the comparison.
            revisions += requests_of(puts, lambda put: len(put.key) + len(put.value or b""))
        self._target.write(revisions)
        self.found.note_written(leases.items())
        self.done.put += len(values)
        self._tell(f"writing: {self.done.put} of at most {counted(self.done.keys, 'key')}")

    def _copy_leases(self) -> bool:
        """Grants each lease with its full TTL, and attaches its keys. Returns False if a key was lost."""
        self._tell("granting leases")
        self._source_leases = self._source.leases()
        self._seen_leases = (self._seen_leases | self._source_leases) - self.left_out.keys()
        ttls = self._source.lease_ttls(self._source_leases - self.left_out.keys())
        self.done.leases, self.done.ended_leases = len(ttls), len(self._seen_leases - ttls.keys())
        self.found.keep_leases(ttls)
        if self._deletes:
            self.done.deleted += self._delete(self.found.extra_keys())
        present = self._target.lease_ttls(self._target.leases() & ttls.keys())
        if (self.found.target_leases() & ttls.keys()) - present.keys():
            return False
        # A lease cannot change its TTL. So a lease with a wrong TTL is revoked and granted again, with its
        # keys detached meanwhile.
        unfit = {lease for lease in present if present[lease] != ttls[lease]}
        if not self._deletes:  # do not revoke a lease that also holds the target's own keys
            unfit -= {lease for _, lease in self.found.own_keys()}
        # Longest TTL first, so that the shortest leases are granted last and do not expire during the copy.
        ordered = sorted(ttls, key=ttls.__getitem__, reverse=True)
        fit = present.keys() - unfit
        if not self._target.renew([lease for lease in ordered if lease in fit]):
            return False
        try:
            detached = self.found.detach(unfit)
            self._attach((key, size, lease and next(self._parking)) for key, size, lease in detached)
            for leases in chunks(ordered):
                for lease in unfit.intersection(leases):
                    self._target.revoke(lease)
                self._target.grant({lease: ttls[lease] for lease in leases if lease not in fit})
                self._attach(self.found.keys_of_leases(leases))
        except KeyLost:
            return False
        self.done.keys = self.found.source_count()
        return ttls.keys() <= self._target.leases()

    def _attach(self, keys: Iterable[tuple[bytes, int, int]]) -> None:
        """Attaches keys, given as (key, size, lease), to their leases.

        No values are sent, but the batches are still limited by size, because a store limits the values that
        one request retains.
        """
        for batch in requests_of(keys, itemgetter(1)):
            self._target.write([[Put(key, None, lease) for key, _, lease in batch]])
            self._target_revision += 1

    def is_own_parking(self, lease: int) -> bool:
        return lease in _parking_leases(self.owner)

    def _parking_places(self) -> Iterator[int]:
        """Yields a temporary lease for each copied key whose real lease is not copied yet."""
        taken = self._target.leases()
        for lease in _parking_leases(self.owner):
            if lease not in taken:
                self._target.grant({lease: _PARKING_SECONDS})
                yield from repeat(lease, MAX_LEASE_KEYS)
        raise AssentError(
            f"{_PLACES} runs have prepared this move: revoke the leases that begin with {_PARKING:x}"
        )

    def _end_parking(self) -> None:
        """Revokes the temporary leases, and so deletes the keys still on them, which the source now lacks."""
        is_over = is_parking if self._deletes else self.is_own_parking
        leases = set(filter(is_over, self._target.leases())) - self._source_leases
        self.done.deleted += self.found.forget_leased(leases)
        for lease in leases:
            self._target.revoke(lease)


def is_parking(lease: int) -> bool:
    return lease >> 32 == _PARKING


def _parking_leases(owner: str) -> range:
    first = _PARKING << 32 | zlib.crc32(owner.encode()) % (1 << _OWNER_BITS) * _PLACES
    return range(first, first + _PLACES)


@contextmanager
def trial_lease(side: Side) -> Iterator[int]:
    """Grants a short lease without keys for the `with` block. After an interruption it expires by itself."""
    lease = secrets.randbits(62) + 1
    side.grant({lease: _TRIAL_SECONDS})
    yield lease
    side.revoke(lease)


class KeyLost(Exception):
    """A put without a value found no key, or no lease: one of them has ended since the comparison."""


def requests_of[Item](items: Iterable[Item], size_of: Callable[[Item], int]) -> Iterator[list[Item]]:
    """Splits items into lists that fit into one request. A very large item is alone in its list."""
    return pieces_of(
        items, lambda item: size_of(item) + _OPERATION_BYTES, most_writes=BATCH_KEYS, most_bytes=BATCH_BYTES
    )


def chunks[Item](items: Iterable[Item]) -> Iterator[list[Item]]:
    """Splits items, each of which needs a call of its own, into lists that are sent together."""
    rest = iter(items)
    return iter(lambda: list(islice(rest, _CHUNK_CALLS)), [])


def warn_of_ended(count: int, source: str, warn: Callable[[str], None]) -> None:
    if count:
        warn(
            f"{counted(count, 'lease')} ended in {source} during this run, so neither they nor their "
            "keys were copied. Their owners must register again"
        )


def oldest_kept(revision: int) -> int:
    """Returns the oldest revision that clients may read in the target, if the source is at `revision`.

    A client that has seen everything in the source resumes its watch at the next revision. The client must be
    told that this revision is compacted too. Otherwise it would miss what differs in the target.
    """
    return revision + 2


def shown(key: bytes) -> str:
    """Returns the beginning of a key, in characters that are safe for a terminal."""
    return repr(key[:_SHOWN_BYTES])[2:-1] + ("…" if len(key) > _SHOWN_BYTES else "")
