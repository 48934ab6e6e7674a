"""Locks, semaphores and elections: their names, their holders with start times, and their waiters.

May know: the client, and from it which keys are contenders. A lock is nothing but the keys
of its contenders. So locks are found through leases, and each is read as its contenders read it. Only
operators may list leases: for other users, the names of the keys that they may read are searched.
"""

import asyncio
from collections.abc import Sequence
from itertools import takewhile
from time import monotonic
from typing import Final, NamedTuple

from kvstore.base.codes import MAX_INTEGER, MAY_LOCK
from kvstore.client import AsyncClient, Compacted, KeyValue, PermissionDenied, RangeResult
from kvstore.client.locks.contenders import READERS, find_all, is_directly_in, lock_of
from kvstore.http.ui import gaps
from kvstore.http.ui.key_search import name_pages, readable_spans
from kvstore.http.ui.lease_listing import Reading, list_leases, read_leases
from kvstore.http.ui.own_rights import UNKNOWN_PATHS, OwnRights
from kvstore.http.ui.past_reader import PastReader
from kvstore.http.ui.recipe_places import is_lock, slots_of
from kvstore.http.ui.shared_readings import PACE
from kvstore.recipes.queue_upkeep import is_shared_lease

MAX_LEASES: Final = 5000  # that are searched for the keys of contenders
MAX_KEYS: Final = 100  # of one lease: a lock has a lease of its own, so others are for other things
MAX_NAMES: Final = 50_000  # of keys that are searched, for a user who may not list leases
MAX_CONTENDERS: Final = 100  # of one answer
MAX_REMEMBERED: Final = 10_000
LEASE_NAMES: Final = 40  # the search of one lease costs as much as that of this many names
_HIDDEN: Final = gaps.rights(
    "some keys with a lease are hidden from you, and so are the locks among them. The right to read their "
    "paths shows them",
    "locks",
)
_OWN_PATHS: Final = gaps.rights(
    "only locks below the paths that you may read are shown. The right “operate” finds the others", "locks"
)
_UNKNOWN_PATHS: Final = gaps.rights(
    f"{UNKNOWN_PATHS}. An address that ends like #locks/app/lock shows one lock, and the right “operate” "
    "finds all",
    "locks",
)


class Found(NamedTuple):
    """Names of locks, and why there may be others. The search has cost as much as `cost_names` names."""

    names: list[bytes]
    lacking: list[gaps.Gap | None]
    cost_names: int = 0


class Line(NamedTuple):
    """The contenders for a lock; the first `holders` hold it. `size` may exceed the number listed.

    `held_since` is the revision at which the first holder got the lock, or 0 if nobody holds it. If
    `is_since_exact` is false, the true revision may be earlier, but was compacted.
    """

    name: bytes
    size: int
    contenders: list[KeyValue]
    holders: int = 0
    held_since: int = 0
    is_since_exact: bool = True
    is_of_recipe: bool = False  # the keys are places of another recipe, behind which a lock would wait


def holders_of(name: bytes, contenders: Sequence[KeyValue]) -> Sequence[KeyValue]:
    """Returns the first contender, and with a reader all further readers before the first writer.

    Of a semaphore, it returns as many of its own contenders as it has slots.
    """
    if contenders and (slots := slots_of(name, contenders[0])):
        return [*takewhile(lambda each: slots_of(name, each) == slots, contenders[:slots])]
    return [*takewhile(lambda each: is_directly_in(name + READERS, each), contenders)] or contenders[:1]


class LockLines:
    """Owned by the part "Store" of the web UI."""

    def __init__(self, client: AsyncClient, rights: OwnRights) -> None:
        self._client = client
        self._rights = rights
        self._found = Found([], [])
        self._found_at = self._found_until = 0.0  # by the monotonic clock
        self._since: dict[tuple[bytes, int], tuple[int, bool]] = {}  # by lock and token: it never changes

    async def find(self, reading: Reading) -> Found:
        """Returns the names that have a contender, or had one a moment ago. Some may be those of recipes."""
        began = monotonic()
        if began < self._found_until:
            return Found(self._found.names, [*self._found.lacking, gaps.aged(began - self._found_at)])
        operates = await self._rights.operates(reading)
        found = await (self._by_leases(reading) if operates else self._by_keys(reading))
        if reading["consistency"] != "local":  # or a later answer would pass it off as the leader's
            self._found, self._found_at = found, began
            self._found_until = monotonic() + found.cost_names / PACE
        return found

    async def _by_leases(self, reading: Reading) -> Found:
        ids = (await list_leases(self._client, reading, MAX_INTEGER, flags=MAY_LOCK)).ids
        leases = [each for each in ids if not is_shared_lease(each)]  # those have no contender
        seen = await read_leases(self._client, leases[:MAX_LEASES], MAX_KEYS, reading)
        names = {lock_of(key, lease.id) for lease in seen for key in lease.keys or ()}
        unread = len(leases[MAX_LEASES:]) + sum(lease.key_count > MAX_KEYS for lease in seen)
        cut = gaps.cut(
            f"locks may be missing: {unread} of {len(leases)} leases were not searched. The web UI searches "
            f"{MAX_LEASES} leases of up to {MAX_KEYS} keys",
            "locks",
        )
        is_hidden = any(lease.is_hidden for lease in seen)
        lacking = [cut if unread else None, _HIDDEN if is_hidden else None]
        return Found(sorted(names - {b""}), lacking, LEASE_NAMES * len(seen))

    async def _by_keys(self, reading: Reading) -> Found:
        names, count, cut = set[bytes](), 0, None
        spans = [*readable_spans(await self._rights.read(reading))]
        narrowed = _UNKNOWN_PATHS if self._rights.has_unknown_paths else _OWN_PATHS
        async for page in name_pages(PastReader(self._client, reading), spans):
            names.update(lock_of(item.key, item.lease) for item in page.items if item.lease)
            count += len(page.items)
            if count >= MAX_NAMES:
                cut = gaps.cut(f"locks may be missing: only the first {count} keys were searched", "locks")
                break
        return Found(sorted(names - {b""}), [narrowed, cut], count)

    async def read_some(
        self, names: list[bytes], most: int, reading: Reading, *, is_named: bool
    ) -> tuple[list[Line], list[gaps.Gap | None]]:
        """Returns the first `most` locks among these names. Only a lock that `is_named` can be refused."""

        async def read(name: bytes) -> Line | None:
            try:
                return await self._read(name, reading, is_named=is_named)
            except PermissionDenied:  # the user may read a contender, but not its rivals
                if is_named:
                    raise
                return None

        locks, hidden = list[Line](), None
        while names and (room := most - len(locks)):
            lines = await asyncio.gather(*map(read, names[:room]))
            locks += [each for each in lines if each and each.size]
            names, hidden = names[room:], _HIDDEN if None in lines else hidden
        cut = gaps.cut(f"these are the first {len(locks)} of up to {len(locks) + len(names)} locks", "locks")
        return locks, [hidden, cut if names else None]

    async def _read(self, name: bytes, reading: Reading, *, is_named: bool) -> Line:
        page = await self._contenders(name, reading)
        if not page.items:
            return Line(name, 0, [])
        if not await self._client.lowlevel.run(
            is_lock(name, page.items[0], reading["consistency"]), reading["timeout_seconds"]
        ):
            return Line(name, page.count if is_named else 0, page.items[:MAX_CONTENDERS], is_of_recipe=True)
        token = page.items[0].create_revision
        since = self._since.get((name, token))
        if since is None:
            since = await self._held_since(name, token, page.revision, reading)
            self._since[name, token] = since
            if len(self._since) > MAX_REMEMBERED:
                del self._since[next(iter(self._since))]
        return Line(name, page.count, page.items[:MAX_CONTENDERS], len(holders_of(name, page.items)), *since)

    async def _contenders(self, name: bytes, reading: Reading, revision: int = 0) -> RangeResult:
        steps = find_all(name, revision=revision, **reading)
        return await self._client.lowlevel.run(steps)

    async def _held_since(self, name: bytes, token: int, newest: int, reading: Reading) -> tuple[int, bool]:
        """Returns the first revision at which the contender held the lock, as it does at `newest`.

        Contenders ahead of it can only leave, so a binary search finds that revision.
        """
        first, last, oldest = token, newest, 0
        middle = token  # most holders never had to wait
        while first < last:
            try:
                earlier = await self._contenders(name, reading, middle)
            except Compacted as error:
                first = middle = oldest = error.compact_revision
                continue
            if all(each.create_revision != token for each in holders_of(name, earlier.items)):
                first = middle + 1
            else:
                last = middle
            middle = (first + last) // 2
        return last, last > oldest
