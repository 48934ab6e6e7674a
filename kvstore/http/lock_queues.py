"""Locks and elections: which there are, who holds them, since when, and who waits.

May know: the client, and from its lock queue how a contender's key is named. A lock is nothing but the keys
of its contenders. So locks are found through leases, and each is read as its contenders read it.
"""

from __future__ import annotations

from operator import attrgetter
from time import monotonic
from typing import Final, NamedTuple

from kvstore.client import AsyncClient, Compacted, KeyValue
from kvstore.client.lock_queue import lock_of
from kvstore.http.lease_listing import Reading, read_leases

MOST_LEASES: Final = 5000  # that are searched for the keys of contenders
MOST_KEYS: Final = 100  # of one lease: a lock has a lease of its own, so others are for other things
MOST_CONTENDERS: Final = 100  # of one answer
MOST_SORTED: Final = 10_000  # keys below the name of a lock: more would have to be sorted each time
MOST_REMEMBERED: Final = 10_000
REST: Final = 20  # a result is reused for this many times its search time: thousands of leases cost a lot


class Found(NamedTuple):
    """Names of locks. `is_all` is false if there were too many leases to look through."""

    names: list[bytes]
    is_all: bool


class Queue(NamedTuple):
    """The contenders for a lock; the first holds it. `size` may exceed the number listed.

    `held_since` is the revision at which the holder got the lock, or 0 if nobody holds it. If
    `is_since_exact` is false, the true revision may be earlier, but was compacted.
    """

    name: bytes
    size: int
    contenders: list[KeyValue]
    held_since: int = 0
    is_since_exact: bool = True


class LockQueues:
    """Owned by the part "Store" of the page."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._found = Found([], True)
        self._found_until = 0.0  # by the monotonic clock
        self._since: dict[tuple[bytes, int], tuple[int, bool]] = {}  # by lock and token: it never changes

    async def find(self, reading: Reading) -> Found:
        """Returns the locks and elections that have a contender, or had one a moment ago."""
        began = monotonic()
        if began < self._found_until:
            return self._found
        leases = (await self._client.leases(**reading)).ids
        seen = await read_leases(self._client, leases[:MOST_LEASES], MOST_KEYS, reading)
        names = {lock_of(key, lease.id) for lease in seen for key in lease.keys or ()}
        self._found = Found(sorted(name for name in names if name), len(leases) <= MOST_LEASES)
        self._found_until = monotonic() + REST * (monotonic() - began)
        return self._found

    async def read(self, name: bytes, reading: Reading) -> Queue:
        below = name + b"/"
        page = await self._client.prefix(below, limit=MOST_CONTENDERS, **reading)
        if page.more and page.count <= MOST_SORTED:
            page = await self._client.prefix(below, limit=MOST_CONTENDERS, sort_by="create", **reading)
        if page.count > MOST_SORTED or not page.items:
            return Queue(name, page.count, [])
        page.items.sort(key=attrgetter("create_revision"))
        token = page.items[0].create_revision
        since = self._since.get((name, token))
        if since is None:
            since = await self._held_since(below, token, page.revision, reading)
            self._since[name, token] = since
            if len(self._since) > MOST_REMEMBERED:
                del self._since[next(iter(self._since))]
        return Queue(name, page.count, page.items, *since)

    async def _held_since(self, below: bytes, token: int, newest: int, reading: Reading) -> tuple[int, bool]:
        """Returns the first revision at which nobody was ahead of the holder, who has the lock at `newest`.

        Contenders ahead of it can only leave, so a binary search finds that revision.
        """
        first, last, oldest = token, newest, 0
        middle = token  # most holders never had to wait
        while first < last:
            try:
                before = await self._client.prefix(
                    below,
                    revision=middle,
                    max_create_revision=token - 1,
                    limit=1,
                    keys_only=True,
                    **reading,
                )
            except Compacted as error:
                first = middle = oldest = error.compact_revision
                continue
            if before.items:
                first = middle + 1
            else:
                last = middle
            middle = (first + last) // 2
        return last, last > oldest
