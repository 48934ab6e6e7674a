"""Names the keys and leases of an etcd that are beyond Assent's limits, for a restore and an import alike.

May know: the limits. Knows neither files nor a running etcd.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from kvstore.base.codes import MAX_KEY_BYTES, MAX_PUT_BYTES, MAX_TTL_SECONDS
from kvstore.state_machine.lease_commands import MAX_LEASE_KEYS, MAX_LEASES

_SHOWN_BYTES: Final = 100  # of a key or a name


def key_misfits(sizes: Iterable[tuple[bytes, int]], quota_bytes: int) -> Iterator[str]:
    """`sizes` has each key with the bytes of key and value. `quota_bytes` bounds their sum, unless 0."""
    total_bytes = 0
    for key, size_bytes in sizes:
        total_bytes += size_bytes
        if len(key) > MAX_KEY_BYTES:
            yield too_many(f"the key {quoted(key)}", len(key), "bytes", MAX_KEY_BYTES)
        if size_bytes > MAX_PUT_BYTES:
            yield too_many(f"the key {quoted(key)}", size_bytes, "bytes with its value", MAX_PUT_BYTES)
    if 0 < quota_bytes < total_bytes:
        yield f"keys and values have {total_bytes} bytes, and --quota-mib allows {quota_bytes}"


def lease_count_misfits(count: int) -> Iterator[str]:
    if count > MAX_LEASES:
        yield too_many("the store", count, "leases", MAX_LEASES)


def lease_misfits(lease: int, keys: int, ttl_seconds: int = 0) -> Iterator[str]:
    if ttl_seconds > MAX_TTL_SECONDS:
        yield too_many(lease_name(lease), ttl_seconds, "seconds to live", MAX_TTL_SECONDS)
    if keys > MAX_LEASE_KEYS:
        yield too_many(lease_name(lease), keys, "keys", MAX_LEASE_KEYS)


def lease_name(lease: int) -> str:
    """Names a lease as etcdctl does, which takes the highest of 64 bits for a sign."""
    return f"the lease {lease - (1 << 64) if lease >> 63 > 0 else lease:x}"


def too_many(who: str, count: int, what: str, most: int) -> str:
    return f"{who} has {count} {what}, and the limit is {most}"


def quoted(name: bytes) -> str:
    return repr(name[:_SHOWN_BYTES])[1:] + ("…" if len(name) > _SHOWN_BYTES else "")
