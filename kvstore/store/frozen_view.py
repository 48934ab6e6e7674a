"""A view of the store as of one moment, for snapshots. Puts, deletes and compactions go on meanwhile.

May know: versions and the order of keys. Nothing is copied: versions never change, and the store keeps those
that a view may still read. A view reads a few keys at a time, and fewer where values are large.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from kvstore.protocol import KeyValue
from kvstore.protocol.fields import MOD_REVISION, VALUE, VERSION
from kvstore.store.checksums import records_sum
from kvstore.store.versions import OlderVersions
from raft.core.errors import StateDamaged

SLICE_KEYS: Final = 128
SLICE_BYTES: Final = 256 << 10  # of the values in one slice; a larger value has a slice of its own


class FrozenView:
    """Owned by the caller of Store.frozen(). While a view lives, the store keeps what it may read."""

    __slots__ = (
        "__weakref__",
        "_checksum",
        "_keys",
        "_last_key",
        "_versions",
        "compact_revision",
        "revision",
    )

    def __init__(
        self, keys: Any, versions: OlderVersions, revision: int, compact_revision: int, checksum: int
    ) -> None:
        self.revision = revision
        self.compact_revision = compact_revision
        self._keys = keys
        self._versions = versions
        # All later keys are newer than the view. They may be added faster than the view could pass them.
        self._last_key: bytes = max((index[-1] for index in (keys, versions.gone) if index), default=b"")
        self._checksum = checksum  # sum of record_sum over the records that are current at `revision`

    def __iter__(self) -> Iterator[KeyValue]:
        """Yields all kept versions, in order of key and then of revision."""
        for versions in self.slices():
            yield from versions

    def slices(self) -> Iterator[list[KeyValue]]:
        """Yields the same versions in lists of a few keys. A list is empty if its keys have no version.

        Raises StateDamaged at the end if memory was damaged: the records are not those that were written.
        """
        kept, compact_revision, revision = self._versions.kept, self.compact_revision, self.revision
        current, older = self._versions.current, self._versions.older
        checksum, after = 0, b""
        while keys := self._keys_after(after):
            after = keys[-1]
            slice_: list[KeyValue] = []
            newest: list[KeyValue] = []  # records current at `revision` that are not in `checksum` yet
            left_bytes = SLICE_BYTES
            for key in keys:
                if key in older:
                    versions = kept(key, compact_revision, revision)
                    slice_ += versions
                    record = versions[-1] if versions and versions[-1][VERSION] else None
                else:
                    record = current.get(key)
                    if record is None or record[MOD_REVISION] > revision:
                        continue
                    slice_.append(record)
                if record is not None:
                    newest.append(record)
                    left_bytes -= len(record[VALUE])
                    if left_bytes <= 0:
                        checksum += records_sum(newest)
                        yield slice_
                        slice_, newest, left_bytes = [], [], SLICE_BYTES
            checksum += records_sum(newest)
            yield slice_
        if checksum != self._checksum:
            raise StateDamaged(f"the records of revision {revision} are not those that were written")

    def _keys_after(self, after: bytes) -> list[bytes]:
        """Returns the next keys in order. Current and deleted keys have an index each, so both are read."""
        found: list[bytes] = []
        last: bytes | None = None
        for index in (self._keys, self._versions.gone):
            some = list(islice(index.irange(after, self._last_key, (False, True)), SLICE_KEYS))
            if len(some) == SLICE_KEYS and (last is None or some[-1] < last):
                last = some[-1]  # later keys may be missing from `some`
            found += some
        found.sort()
        return found if last is None else [key for key in found if key <= last]
