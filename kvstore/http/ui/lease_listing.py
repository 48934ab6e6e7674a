"""Leases with their keys, read through the client."""

import asyncio
import hmac
import secrets
from bisect import bisect_right
from collections.abc import Sequence
from typing import Final, NamedTuple, TypedDict

from kvstore.client import AsyncClient, BadRequest, PermissionDenied
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.leases import page_call

MAX_KEYS: Final = 10_000  # that a lease can have
AT_ONCE: Final = 1000  # leases that are asked for together; the client takes more requests than this


class Reading(TypedDict):
    """The options of each read."""

    consistency: Consistency
    timeout_seconds: float


class SeenLease(NamedTuple):
    """A lease that has not ended. `keys` is None if there are more than were asked for, or if it
    `is_hidden`: the reader may not read them."""

    id: int
    remaining_seconds: int
    ttl_seconds: int
    key_count: int
    keys: list[bytes] | None
    is_hidden: bool


class Digests:
    """Makes the digest of a lease, which stands for the keys that end with it. One per process.

    The process's own client reads the names that a user may not read. The secret keeps them from a guess.
    """

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._secret = secrets.token_bytes()

    async def of(self, lease: SeenLease, reading: Reading) -> str:
        contents: object = lease.keys
        if lease.keys is None:
            try:
                contents = (await self._client.lease_info(lease.id, keys=True, **reading)).keys
            except PermissionDenied:  # then only a store without any change is sure to have the same keys
                contents = (await self._client.lease_info(lease.id, **reading)).revision
        return hmac.digest(self._secret, repr((lease.key_count, contents)).encode(), "sha256").hex()


class Page(NamedTuple):
    ids: list[int]
    total: int  # of all leases of the cluster


async def list_leases(
    client: AsyncClient, reading: Reading, limit: int, *, after: int = 0, flags: int = 0
) -> Page:
    """Asks only for the ids that are needed: with keys that have a TTL, there may be millions."""
    call = page_call(after, limit, flags, reading["consistency"])
    try:
        return Page(*await client.lowlevel.ask(call, reading["timeout_seconds"]))
    except BadRequest:  # during an upgrade, from a node that knows no pages
        ids = (await client.leases(**reading)).ids
        return Page(ids[bisect_right(ids, after) :][:limit], len(ids))


async def read_leases(
    client: AsyncClient, ids: Sequence[int], most_keys: int, reading: Reading
) -> list[SeenLease]:
    """Returns the leases in `ids` that have not ended. A lease's keys are included if it has at most
    `most_keys`."""
    found: list[SeenLease] = []
    for first in range(0, len(ids), AT_ONCE):
        some = (_read(client, lease, most_keys, reading) for lease in ids[first : first + AT_ONCE])
        found += [lease for lease in await asyncio.gather(*some) if lease is not None]
    return found


async def _read(client: AsyncClient, lease: int, most_keys: int, reading: Reading) -> SeenLease | None:
    """Asks for the keys last: a lease may have ten thousand."""
    info = await client.lease_info(lease, **reading)
    keys: list[bytes] | None = []
    if info.key_count > most_keys:
        keys = None
    elif info.key_count:
        try:
            keys = (await client.lease_info(lease, keys=True, **reading)).keys
        except PermissionDenied:
            keys = None
    if info.remaining_seconds is None or info.ttl_seconds is None:
        return None
    is_hidden = keys is None and info.key_count <= most_keys
    return SeenLease(lease, info.remaining_seconds, info.ttl_seconds, info.key_count, keys, is_hidden)
