"""The keys of each lease. It follows from the records, and is in no snapshot."""

from collections.abc import Collection
from typing import Final

_SHARD_BITS: Final = 16

type Shard = dict[int, tuple[bytes] | set[bytes]]
"""Most leases have one key, and a tuple takes a fifth of a set's memory."""


class LeasedKeys(dict[int, Shard]):
    """Has a shard for neighbouring ids. No shard is empty, and no lease is without a key.

    One dict for a million keys with a TTL would be rehashed in the same turn as that of their records.
    """

    lease_count = 0

    def of(self, lease: int) -> Collection[bytes]:
        shard = self.get(lease >> _SHARD_BITS)
        return shard[lease] if shard and lease in shard else ()

    def add(self, key: bytes, lease: int) -> None:
        shard = self.setdefault(lease >> _SHARD_BITS, {})
        if lease not in shard:
            shard[lease] = (key,)
            self.lease_count += 1
        elif isinstance(keys := shard[lease], tuple):
            shard[lease] = {*keys, key}
        else:
            keys.add(key)

    def discard(self, key: bytes, lease: int) -> None:
        keys = self.of(lease)
        if key not in keys:
            return  # memory was damaged, which the fingerprint shows
        if isinstance(keys, set) and len(keys) > 1:
            keys.remove(key)
            return
        self.lease_count -= 1
        if len(shard := self[lease >> _SHARD_BITS]) > 1:
            del shard[lease]
        else:
            del self[lease >> _SHARD_BITS]
