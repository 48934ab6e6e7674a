"""Tells how large a snapshot would be, without looking at any key. No logged result depends on it."""

from collections.abc import Iterable
from typing import Final

from kvstore.store.kept import KeptPath
from kvstore.store.store import Store

# What a version takes beside its key and value: with small numbers, and with large ones and a stamp.
_LEAST_BYTES, _MOST_BYTES = 9, 40
_LEASE_BYTES: Final = 32


def snapshot_bounds(
    store: Store, kept: Iterable[KeptPath], leases: int, results_bytes: int
) -> tuple[int, int]:
    """Returns a size that the snapshot certainly has, and one that it hardly exceeds."""
    older, older_bytes = store.older_size()
    least_bytes = store.data_bytes + _LEAST_BYTES * len(store)
    if not store.is_sweeping:  # otherwise all older versions may be compacted already
        least_bytes += older_bytes + _LEAST_BYTES * older
    most_bytes = store.data_bytes + older_bytes + _MOST_BYTES * (len(store) + older)
    for path in kept:
        least_bytes += path.new_bytes
        most_bytes += path.new_bytes + path.size_bytes
    return least_bytes, most_bytes + _LEASE_BYTES * leases + results_bytes
