"""Lets an archive go on with a restored cluster, and thins out the files of the clusters before it.

A cluster is admitted only if it replaces the archive's newest one. So the clusters form one lineage
(`lineage.py`), unless two of them run side by side. That is noted, and a person decides.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from kvstore.archive.catalog import Base, Catalog, Gap, LogFile
from kvstore.archive.errors import ArchiveUnavailable, WrongArchive
from kvstore.archive.heartbeat import Heartbeats
from kvstore.archive.lineage import NEWEST_NAME, OUTLIVED_NAME, Lineage, Part
from kvstore.archive.owner import OWNER_NAME, Owner, Record, of_another, read_record, write_record
from kvstore.archive.policy import Policy, write_policy
from kvstore.archive.rotation import surplus
from kvstore.archive.storage import Storage

_INDEXES: Final = 1 << 50  # more than the log of any cluster has


class ClusterFolder:
    """The storage of one cluster in an archive. Owned by the keeper's thread."""

    def __init__(self, root: Storage, folder: str = "", record: Record | None = None) -> None:
        self.root, self._folder, self._record = root, folder, record
        self.storage = root.below(folder) if folder else root
        self._told = ""

    @classmethod
    def last_in(cls, root: Storage) -> ClusterFolder:
        """Returns the folder that an archiver tries first, before any node has told of its cluster."""
        parts = [part for part in Lineage(root).parts if part.record]
        return cls(root, parts[-1].folder, parts[-1].record) if parts else cls(root)

    @classmethod
    def of(
        cls, root: Storage, cluster: Owner, replaced: Sequence[Owner], policy: Policy, heartbeats: Heartbeats
    ) -> ClusterFolder:
        """Finds the folder of a cluster, or makes one. Raises WrongArchive if the cluster does not belong,
        and NotYet while its predecessor may be alive."""
        lineage = Lineage(root)
        if own := next((part for part in lineage.parts if part.is_of(cluster)), None):
            return cls(root, own.folder, own.record)
        if not lineage.parts:
            return cls(root)
        # A folder that has lost its record is passed over. It may be this cluster's own.
        records = [part.record for part in lineage.parts if part.record]
        based = [part.record for part in lineage.based if part.record]
        is_taken = any(each.owner.cluster_id == cluster.cluster_id for each in records)
        is_copy = any(each.origin == cluster.origin for each in replaced)  # with --keep-revisions
        for last in (based or records)[-1:]:
            if is_taken or is_copy or not any(map(last.owner.admits, replaced)):
                raise of_another(root, last.owner, cluster)
        newest = lineage.parts.index(lineage.based[-1]) if lineage.based else 0
        heartbeats.check_silent(lineage.parts[newest:], cluster)
        number = 1 + max((each.number for each in records), default=0)
        record = Record(cluster, number, tuple(each.cluster_id for each in replaced))
        cluster_folder = cls(root, cluster.cluster_id, record)
        if policy != Policy():  # first, because the next archiver reads it where the record is
            write_policy(cluster_folder.storage, policy)
        write_record(cluster_folder.storage, record)
        return cluster_folder

    def repair(self) -> None:
        """Writes the record again if somebody has emptied the folder."""
        if self._folder and self._record is not None:
            stored = read_record(self.storage)
            if stored is None or (stored.owner == self._record.owner and stored != self._record):
                write_record(self.storage, self._record)

    def tend(
        self, policy: Policy, now_ms: int, is_serving: Callable[[], bool], warn: Callable[[str], None]
    ) -> None:
        """Keeps the lineage in order. Raises WrongArchive if this cluster serves, though it was replaced."""
        lineage = Lineage(self.root)
        own = next((part for part in lineage.parts if part.folder == self._folder), None)
        if own is None or (len(lineage.parts) == 1 and not own.folder and lineage.noted is None):
            return
        successors = [part for part in lineage.based if own.cluster_id in part.replaced]
        if successors:
            if is_serving():  # asked after the listing, so the cluster has outlived that moment
                self.storage.write(OUTLIVED_NAME, b"")
                raise WrongArchive(
                    f"{self.root.address} has gone on with a restored cluster, but these nodes still serve: "
                    f"{Lineage(self.root).why_uncertain()}. First stop the wrong one, "
                    "or give it a new archive"
                )
        elif lineage.based[-1:] == [own]:
            # A lost cluster must not hide that the files of its successor are missing.
            if not lineage.why_uncertain() or is_serving():
                self._lead(lineage, own)
            lineage = Lineage(self.root) if lineage.why_uncertain() else lineage
            if (why := lineage.why_uncertain()) and why != self._told:
                warn(f"the newest moment cannot be restored without a person: {why}")
            self._told = why
            with suppress(ArchiveUnavailable):  # the keeper tells of a storage that refuses deletes
                for part, names in surplus_before(lineage, policy, now_ms):
                    for name in names:
                        part.storage.delete(name)

    def _lead(self, lineage: Lineage, own: Part) -> None:
        if OUTLIVED_NAME in own.catalog.sizes:  # its successor was deleted
            self.storage.delete(OUTLIVED_NAME)
        if own.folder and lineage.noted != own.folder:
            self.root.write(NEWEST_NAME, f"{own.folder}\n".encode())
        elif not own.folder and lineage.noted is not None:
            self.root.delete(NEWEST_NAME)


def surplus_before(lineage: Lineage, policy: Policy, now_ms: int) -> Iterator[tuple[Part, list[str]]]:
    """Yields what `policy` does not keep of the clusters before the newest one, in the order of deletion.

    The lineage counts as one long log, so the files of a lost cluster grow old as its successor saves bases.
    """
    if lineage.why_uncertain() or not lineage.based:
        return
    parts = lineage.parts[: lineage.parts.index(lineage.based[-1]) + 1]
    files = {
        _shifted(file, storage * _INDEXES).name: (part, file.name)
        for storage, part in enumerate(parts)
        for file in _files(part.catalog)
    }
    doomed = [files[name] for name in surplus(Catalog(dict.fromkeys(files, 0)), policy, now_ms)]
    for part in parts[:-1]:
        names = [name for owner, name in doomed if owner is part]
        if part.folder and len(names) == len(_files(part.catalog)):
            names += sorted(part.catalog.sizes.keys() - set(names), key=lambda name: name == OWNER_NAME)
        yield part, names


def _files(catalog: Catalog) -> list[Base | LogFile | Gap]:
    return [*catalog.bases, *catalog.log_files, *catalog.spare, *catalog.gaps]


def _shifted(file: Base | LogFile | Gap, by: int) -> Base | LogFile | Gap:
    if isinstance(file, Base):
        return file._replace(log_index=file.log_index + by)
    return file._replace(first_index=file.first_index + by, last_index=file.last_index + by)
