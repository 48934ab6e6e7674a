"""Lets an archive go on with a restored cluster, and thins out the files of the clusters before it.

A cluster is admitted only if it replaces the archive's newest one. So the clusters form one line
(`line.py`), unless two of them run side by side. That is noted, and a person decides.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from kvstore.archive.catalog import Base, Catalog, Gap, Piece
from kvstore.archive.errors import PlaceFailed, WrongArchive
from kvstore.archive.line import NEWEST_NAME, OUTLIVED_NAME, Line, Part
from kvstore.archive.owner import OWNER_NAME, Owner, Record, of_another, read_record, write_record
from kvstore.archive.place import Place
from kvstore.archive.policy import Policy, write_policy
from kvstore.archive.rotation import surplus

_INDEXES: Final = 1 << 50  # more than the log of any cluster has


class ClusterFolder:
    """The place of one cluster in an archive. Owned by the keeper's thread."""

    def __init__(self, root: Place, folder: str = "", record: Record | None = None) -> None:
        self.root, self._folder, self._record = root, folder, record
        self.place = root.below(folder) if folder else root
        self._told = ""

    @classmethod
    def last_in(cls, root: Place) -> ClusterFolder:
        """Returns the folder that an archiver tries first, before any node has told of its cluster."""
        parts = [part for part in Line(root).parts if part.record]
        return cls(root, parts[-1].folder, parts[-1].record) if parts else cls(root)

    @classmethod
    def of(cls, root: Place, cluster: Owner, replaced: Sequence[Owner], policy: Policy) -> ClusterFolder:
        """Finds the folder of a cluster, or makes one. Raises WrongArchive if the cluster does not belong."""
        line = Line(root)
        if own := next((part for part in line.parts if part.is_of(cluster)), None):
            return cls(root, own.folder, own.record)
        if not line.parts:
            return cls(root)
        # A folder that has lost its record is passed over. It may be this cluster's own.
        records = [part.record for part in line.parts if part.record]
        based = [part.record for part in line.based if part.record]
        is_taken = any(each.owner.cluster_id == cluster.cluster_id for each in records)
        is_copy = any(each.origin == cluster.origin for each in replaced)  # with --keep-revisions
        for last in (based or records)[-1:]:
            if is_taken or is_copy or not any(map(last.owner.admits, replaced)):
                raise of_another(root, last.owner, cluster)
        number = 1 + max((each.number for each in records), default=0)
        record = Record(cluster, number, tuple(each.cluster_id for each in replaced))
        cluster_folder = cls(root, cluster.cluster_id, record)
        if policy != Policy():  # first, because the next archiver reads it where the record is
            write_policy(cluster_folder.place, policy)
        write_record(cluster_folder.place, record)
        return cluster_folder

    def mend(self) -> None:
        """Writes the record again if somebody has emptied the folder."""
        if self._folder and self._record is not None:
            stored = read_record(self.place)
            if stored is None or (stored.owner == self._record.owner and stored != self._record):
                write_record(self.place, self._record)

    def tend(
        self, policy: Policy, now_ms: int, is_serving: Callable[[], bool], warn: Callable[[str], None]
    ) -> None:
        """Keeps the line in order. Raises WrongArchive if this cluster serves, though it was replaced."""
        line = Line(self.root)
        own = next((part for part in line.parts if part.folder == self._folder), None)
        if own is None or (len(line.parts) == 1 and not own.folder and line.noted is None):
            return
        successors = [part for part in line.based if own.cluster_id in part.replaced]
        if successors:
            if is_serving():  # asked after the listing, so the cluster has outlived that moment
                self.place.write(OUTLIVED_NAME, b"")
                raise WrongArchive(
                    f"{self.root.address} has gone on with a restored cluster, but these nodes still serve: "
                    f"{Line(self.root).why_uncertain()}. First stop the wrong one, or give it a new archive"
                )
        elif line.based[-1:] == [own]:
            # A lost cluster must not hide that the files of its successor are missing.
            if not line.why_uncertain() or is_serving():
                self._lead(line, own)
            line = Line(self.root) if line.why_uncertain() else line
            if (why := line.why_uncertain()) and why != self._told:
                warn(f"the newest moment cannot be restored without a person: {why}")
            self._told = why
            with suppress(PlaceFailed):  # the keeper tells of a place that refuses deletes
                for part, names in surplus_before(line, policy, now_ms):
                    for name in names:
                        part.place.delete(name)

    def _lead(self, line: Line, own: Part) -> None:
        if OUTLIVED_NAME in own.catalog.sizes:  # its successor was deleted
            self.place.delete(OUTLIVED_NAME)
        if own.folder and line.noted != own.folder:
            self.root.write(NEWEST_NAME, f"{own.folder}\n".encode())
        elif not own.folder and line.noted is not None:
            self.root.delete(NEWEST_NAME)


def surplus_before(line: Line, policy: Policy, now_ms: int) -> Iterator[tuple[Part, list[str]]]:
    """Yields what `policy` does not keep of the clusters before the newest one, in the order of deletion.

    The line counts as one long log, so the files of a lost cluster grow old as its successor saves bases.
    """
    if line.why_uncertain() or not line.based:
        return
    parts = line.parts[: line.parts.index(line.based[-1]) + 1]
    files = {
        _shifted(file, place * _INDEXES).name: (part, file.name)
        for place, part in enumerate(parts)
        for file in _files(part.catalog)
    }
    doomed = [files[name] for name in surplus(Catalog(dict.fromkeys(files, 0)), policy, now_ms)]
    for part in parts[:-1]:
        names = [name for owner, name in doomed if owner is part]
        if part.folder and len(names) == len(_files(part.catalog)):
            names += sorted(part.catalog.sizes.keys() - set(names), key=lambda name: name == OWNER_NAME)
        yield part, names


def _files(catalog: Catalog) -> list[Base | Piece | Gap]:
    return [*catalog.bases, *catalog.pieces, *catalog.spare, *catalog.gaps]


def _shifted(file: Base | Piece | Gap, by: int) -> Base | Piece | Gap:
    if isinstance(file, Base):
        return file._replace(log_index=file.log_index + by)
    return file._replace(first_index=file.first_index + by, last_index=file.last_index + by)
