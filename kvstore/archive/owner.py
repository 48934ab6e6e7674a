"""The file that says whose archive this is, and which key it needs. The entries of two clusters must not mix,
nor encrypted files with plain ones.

Format 1 is that of a plain archive. Format 2 adds the id of the key.
Format 3 is that of a restored cluster's folder (`lineage.py`). It adds `number` and `replaced`, and its `key`
may be empty. If a restored cluster begins an archive, formats 1 and 2 have `replaced`, too. No restore needs
that field.

The id alone does not tell. Nodes that lose all their disks found a cluster with the same id again.
"""

import json
from collections.abc import Iterable
from typing import Final, NamedTuple

from kvstore.archive.errors import FileMissing, LaterArchive, WrongArchive
from kvstore.archive.log_file import LATER_RELEASE
from kvstore.archive.storage import Storage, not_kept
from kvstore.backup.encryption import check_key

FORMAT_VERSION: Final = 3
OWNER_NAME: Final = "archive.json"
NEW_ARCHIVE: Final = (
    "An archive belongs to one cluster, and to those restored from it: keep this one, and name a new "
    "directory or path"
)


class Owner(NamedTuple):
    cluster_id: str
    origin: int  # as in the status; 0 while the cluster version is 2

    def admits(self, other: Owner) -> bool:
        return self.cluster_id == other.cluster_id and self.origin in (0, other.origin)


class Record(NamedTuple):
    """All that the file says."""

    owner: Owner
    number: int = 0  # above that of each cluster that came to the archive earlier; 0 for the first
    replaced: tuple[str, ...] = ()  # the ids of its predecessors, the oldest first


class OtherCluster(WrongArchive):
    """The nodes are not of the cluster whose files these are. They may be its successors."""

    __slots__ = ("cluster", "replaced")

    def __init__(self, text: str, cluster: Owner, replaced: Iterable[tuple[str, int]]) -> None:
        super().__init__(text)
        self.cluster, self.replaced = cluster, [Owner(*each) for each in replaced]


def read_owner(storage: Storage) -> Owner | None:
    record = read_record(storage)
    return record.owner if record else None


def read_record(storage: Storage) -> Record | None:
    """Returns None for a new archive. Raises WrongArchive, WrongKey and ArchiveUnavailable."""
    try:
        fields = json.loads(storage.read(OWNER_NAME))
    except FileMissing:
        return None
    except ValueError, RecursionError:
        fields = None
    match fields:
        case {"format": int(version)} if version > FORMAT_VERSION:
            raise LaterArchive(f"{storage.address} {LATER_RELEASE}")
        case {"format": 1, "cluster_id": str(cluster_id), "origin": int(origin)}:
            check_key(storage.address, "", storage.key_id)
            return Record(Owner(cluster_id, origin), 0, _replaced_in(fields))
        case {"format": 2, "cluster_id": str(cluster_id), "origin": int(origin), "key": str(key_id)}:
            check_key(storage.address, key_id, storage.key_id)
            return Record(Owner(cluster_id, origin), 0, _replaced_in(fields))
        case {
            "format": 3,
            "cluster_id": str(cluster_id),
            "origin": int(origin),
            "key": str(key_id),
            "number": int(number),
            "replaced": list(replaced),
        } if all(isinstance(each, str) for each in replaced):
            check_key(storage.address, key_id, storage.key_id)
            return Record(Owner(cluster_id, origin), number, tuple(replaced))
    raise WrongArchive(f"{storage.address}/{OWNER_NAME} is damaged, or another program's. {NEW_ARCHIVE}")


def _replaced_in(fields: dict[str, object]) -> tuple[str, ...]:
    replaced = fields.get("replaced")
    return tuple(each for each in replaced if isinstance(each, str)) if isinstance(replaced, list) else ()


def write_owner(storage: Storage, owner: Owner) -> None:
    write_record(storage, Record(owner))


def write_record(storage: Storage, record: Record) -> None:
    about: dict[str, object] = {"format": 2, "key": storage.key_id} if storage.key_id else {"format": 1}
    if record.number:
        about = {"format": 3, "key": storage.key_id, "number": record.number, "replaced": record.replaced}
    elif record.replaced:
        about["replaced"] = record.replaced
    data = json.dumps(about | record.owner._asdict()).encode() + b"\n"
    storage.write(OWNER_NAME, data)
    try:
        if read_owner(storage) is not None:  # it may be another archiver's, which the keeper notices
            return
    except WrongArchive:
        storage.delete(OWNER_NAME)
    raise not_kept(storage, OWNER_NAME, "it came back damaged, or not at all")


def of_another(storage: Storage, owner: Owner, other: Owner) -> WrongArchive:
    whose = f"the cluster {owner.cluster_id}, and these nodes are of {other.cluster_id}"
    if owner.cluster_id == other.cluster_id:
        whose = f"an earlier cluster with the id {owner.cluster_id}: these nodes have begun anew"
    return WrongArchive(f"{storage.address} is the archive of {whose}. {NEW_ARCHIVE}")
