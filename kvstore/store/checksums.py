"""The checksum of a store: a sum over its current records, which is part of the fingerprint.

May know: records. Because it is a sum, a change costs as much as the records that it changes. Older versions
are not in it.
"""

from collections.abc import Sequence
from hashlib import blake2b
from itertools import repeat
from operator import add, and_, mul
from typing import Final

import msgpack

from kvstore.protocol import KeyValue
from kvstore.protocol.fields import KEY, VALUE
from raft.core.crc import crc32

# The sum of a larger value is kept, in about 100 bytes. So a command that deletes thousands of values of a
# megabyte reads none of them.
LARGE_VALUE_BYTES: Final = 2048
# A CRC uses only these bits of its start value, and Python warns of any others.
SEED_MASK: Final = 0xFFFFFFFF


def record_sum(record: KeyValue) -> int:
    """What a current record adds to the checksum: a sum for its key and creation, and one for its content.

    A put replaces the content only, so it does not read the key again. Each part is a product. Otherwise two
    records that exchanged their fields would have the same sum.
    """
    return name_sum(record) + content_sum(record)


def name_sum(record: KeyValue) -> int:
    key, _, create_revision, _, _, _ = record
    return crc32(key, create_revision & SEED_MASK) * create_revision


def content_sum(record: KeyValue) -> int:
    _, value, _, revision, version, lease = record
    return crc32(value, (revision + version + lease) & SEED_MASK) * revision


def records_sum(records: Sequence[KeyValue]) -> int:
    """Returns the record_sum() of all these records together, in a third of the time."""
    if not records:
        return 0
    keys, values, create_revisions, revisions, versions, leases = zip(*records)
    name_seeds = map(and_, create_revisions, repeat(SEED_MASK))
    seeds = map(and_, map(add, map(add, revisions, versions), leases), repeat(SEED_MASK))
    names: int = sum(map(mul, map(crc32, keys, name_seeds), create_revisions))
    contents: int = sum(map(mul, map(crc32, values, seeds), revisions))
    return names + contents


def store_fingerprint(revision: int, compact_revision: int, keys: int, checksum: int) -> int:
    state = msgpack.packb((revision, compact_revision, keys, checksum % (1 << 64)))
    return int.from_bytes(blake2b(state, digest_size=8).digest(), "big")


class LargeSums:
    """The content sums of the current records with large values, and of no others. Owned by one store.

    The sum of a small value is computed again when the record is replaced or deleted, which reveals damaged
    memory. Damage to a large value is found only when a snapshot reads it.
    """

    def __init__(self) -> None:
        self.by_key: dict[bytes, int] = {}

    def add(self, record: KeyValue) -> int:
        """Returns the content sum of a new record, and keeps it if the value is large."""
        content = content_sum(record)
        if len(record[VALUE]) > LARGE_VALUE_BYTES:
            self.by_key[record[KEY]] = content
        return content

    def remove(self, record: KeyValue) -> int:
        """Returns the content sum of a record that was current, and forgets the kept sum."""
        kept = self.by_key.pop(record[KEY], None) if len(record[VALUE]) > LARGE_VALUE_BYTES else None
        return content_sum(record) if kept is None else kept

    def remove_all(self, records: Sequence[KeyValue]) -> int:
        """Returns record_sum() of all these records, which are deleted.

        A delete may have a hundred thousand records, so the sums of small values are computed without a call.
        """
        total = 0
        for record in records:
            key, value, create_revision, revision, version, lease = record
            total += crc32(key, create_revision & SEED_MASK) * create_revision
            if len(value) <= LARGE_VALUE_BYTES:
                total += crc32(value, (revision + version + lease) & SEED_MASK) * revision
            else:
                total += self.remove(record)
        return total
