"""Tells whether the nodes' log still is the one in the archive.

Nodes that are started from older copies of their disks write other entries at the same indexes, often in the
same terms. So the archive's last entries are compared with theirs, byte for byte.

Nodes that do not continue the archive are refused, and the archive stays as good as it was. But a copy that
is level with the archive does continue it. If both logs then go on, nothing tells which is the right one. The
archive is *disputed*: no archiver writes it, and its newest moment is not restored, until a person chooses.
"""

import re
from contextlib import suppress
from hashlib import sha256
from typing import Final, NamedTuple

from kvstore.archive.catalog import DISPUTED_NAME, Catalog
from kvstore.archive.errors import ArchiveUnavailable, DamagedArchive, FileMissing, WrongArchive
from kvstore.archive.log_file import batches_of, decode_log_file
from kvstore.archive.owner import NEW_ARCHIVE
from kvstore.archive.storage import Storage
from raft.core.entries import EntryBatch

TAIL_ENTRIES: Final = 32  # single entries, such as the first of a term, are often alike in two logs
_MAX_REASON_BYTES: Final = 1000
_FIRST_INDEX: Final = re.compile("from log index ([0-9]{1,19}) on")  # each reason of a dispute says this


class Dispute(NamedTuple):
    log_index: int  # of the first entry that the pasts do not share; 0: the file is damaged
    why: str

    def __str__(self) -> str:
        return self.why


class Tail(NamedTuple):
    """The digests of the last entries of an archive, without a hole."""

    last_index: int = 0
    digests: tuple[bytes, ...] = ()

    @property
    def first_index(self) -> int:
        return self.last_index + 1 - len(self.digests)

    def then(self, batch: EntryBatch) -> Tail:
        """Returns the tail of the archive that also has these entries."""
        first_index = max(batch.first_index, self.last_index + 1, batch.last_index + 1 - TAIL_ENTRIES)
        if first_index > batch.last_index:
            return self
        before = self.digests if first_index == self.last_index + 1 else ()
        return Tail(batch.last_index, (before + _digests(batch.from_index(first_index)))[-TAIL_ENTRIES:])

    def has(self, batch: EntryBatch) -> bool:
        """Whether these entries, whose indexes lie within the tail, are the same."""
        start = batch.first_index - self.first_index
        return _digests(batch) == self.digests[start : start + len(batch)]


def read_tail(storage: Storage, catalog: Catalog) -> Tail:
    """Leaves out what is damaged or gone. Raises ArchiveUnavailable."""
    tail, last_index = Tail(), catalog.log_files[-1].last_index if catalog.log_files else 0
    for log_file in catalog.log_files:
        if log_file.last_index > last_index - TAIL_ENTRIES:
            with suppress(DamagedArchive, FileMissing):
                for batch in batches_of(log_file, decode_log_file(log_file, storage.read(log_file.name))):
                    tail = tail.then(batch)
    return tail


def forked(storage: Storage, why: str) -> WrongArchive:
    return WrongArchive(
        f"the log of these nodes is not the one in {storage.address}: {why}. They have begun anew, or were "
        f"started from older copies of their disks. {NEW_ARCHIVE}"
    )


def dispute(storage: Storage, why: str) -> WrongArchive:
    """Notes the dispute in the archive, for other archivers and for those who read only names."""
    with suppress(ArchiveUnavailable):
        storage.write(DISPUTED_NAME, f"{why}\n".encode())
    return WrongArchive(_with_remedy(storage, why))


def read_dispute(storage: Storage, catalog: Catalog) -> Dispute | None:
    """Returns None if no archiver has noted a dispute. Raises ArchiveUnavailable."""
    if DISPUTED_NAME not in catalog.sizes:
        return None
    why = ""
    with suppress(DamagedArchive, FileMissing):
        why = storage.read(DISPUTED_NAME)[:_MAX_REASON_BYTES].decode(errors="replace").strip()
    index = int(match[1]) if (match := _FIRST_INDEX.search(why)) else 0
    return Dispute(index, why if why and why.isprintable() else "the archive has two pasts")


def why_disputed(storage: Storage, catalog: Catalog) -> str:
    """Returns nothing if no archiver has noted a dispute. Raises ArchiveUnavailable."""
    found = read_dispute(storage, catalog)
    return _with_remedy(storage, found.why) if found else ""


def _with_remedy(storage: Storage, why: str) -> str:
    return (
        f"{why}. Stop the archiver of the wrong nodes. Then move the file {DISPUTED_NAME} out of "
        f"{storage.address}, and each file that reaches that log index and may be of those nodes"
    )


def _digests(batch: EntryBatch) -> tuple[bytes, ...]:
    return tuple(sha256(b"%d %d %b" % (term, kind, body)).digest() for term, kind, body in batch.entries)
