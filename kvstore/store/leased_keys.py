"""The keys of each lease. It follows from the records, and is in no snapshot."""

from __future__ import annotations


class LeasedKeys(dict[int, tuple[bytes] | set[bytes]]):
    """Has no lease without a key. Most leases have one key, and a tuple takes a fifth of a set's memory."""

    def add(self, key: bytes, lease: int) -> None:
        keys = self.get(lease)
        if keys is None:
            self[lease] = (key,)
        elif isinstance(keys, tuple):
            self[lease] = {*keys, key}
        else:
            keys.add(key)

    def discard(self, key: bytes, lease: int) -> None:
        keys = self.get(lease, ())
        if key not in keys:
            return  # memory was damaged, which the fingerprint shows
        if isinstance(keys, set) and len(keys) > 1:
            keys.remove(key)
        else:
            del self[lease]
