"""Compares log files that have entries at the same indexes. Reads, and changes nothing.

Two archivers of one cluster write the same entries. Nodes on a copy of the disks have the same id, and often
the same terms, so only the entries themselves show that an archive has got two pasts.
"""

from array import array
from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from kvstore.archive.catalog import Catalog, LogFile
from kvstore.archive.errors import DamagedArchive, FileMissing
from kvstore.archive.log_file import Content, batches_of, decode_log_file
from kvstore.archive.storage import Storage


class Fork(NamedTuple):
    log_index: int  # of the first entry that differs
    one: LogFile
    other: LogFile

    def __str__(self) -> str:
        return (
            f"the archive has two pasts, as when an archiver runs on a copy of the disks: {self.one.name} "
            f"and {self.other.name} differ from log index {self.log_index} on"
        )


class Overlaps:
    """Owned by one thread. It remembers each result, because a file never changes."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._results: dict[tuple[LogFile, LogFile], Fork | None] = {}

    def fork(self, catalog: Catalog, after_index: int = 0, last_index: float = inf) -> Fork | None:
        """Returns the first fork among the files that share entries in this range.

        It passes over a file that is damaged or gone. Raises ArchiveUnavailable.
        """
        forks, hashes = [], dict[LogFile, "array[int]"]()
        for pair in catalog.overlaps:
            one, other = pair
            if other.first_index > last_index:
                break
            if min(one.last_index, other.last_index) <= after_index:
                continue
            if pair not in self._results:
                try:
                    hashes = {each: hashes.get(each) or self._hashes(each) for each in pair}
                except DamagedArchive, FileMissing:
                    continue
                index = first_difference(hashes[one], hashes[other], other.first_index - one.first_index)
                self._results[pair] = None if index is None else Fork(other.first_index + index, one, other)
            if (fork := self._results[pair]) and fork.log_index <= last_index:
                forks.append(fork)
        return min(forks, default=None)

    def note_merged(self, merged: LogFile, parts: Iterable[LogFile]) -> None:
        """Spares the reading of files whose blocks were just copied."""
        self._results.update({(merged, part): None for part in parts})

    def forget_all_but(self, catalog: Catalog) -> None:
        self._results = {pair: self._results[pair] for pair in catalog.overlaps if pair in self._results}

    def _hashes(self, log_file: LogFile) -> array[int]:
        return hashes_of(log_file, decode_log_file(log_file, self._storage.read(log_file.name)))


def hashes_of(log_file: LogFile, content: Content) -> array[int]:
    """Returns a number for each entry, which holds only within this process. Raises DamagedArchive."""
    hashes = array("q")
    for _ in batches_of(log_file, content, hashes):
        pass
    return hashes


def first_difference(one: array[int], other: array[int], offset: int = 0) -> int | None:
    """Returns a position in `other`, which begins `offset` entries behind `one`."""
    pairs = zip(one[offset : offset + len(other)], other, strict=False)
    return next((position for position, (left, right) in enumerate(pairs) if left != right), None)
