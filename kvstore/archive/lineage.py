"""The clusters that have written to one address, one after the other. Reads, and changes nothing.

    archive.json, base-…, changes-…   the first cluster, as in release 0.3
    CLUSTER-ID/                       each restored cluster, with the same kinds of files
    newest                            the id of the last of those that has saved a base

A folder's `archive.json` has its number in the lineage, and names the clusters that it replaces. So no clock
decides the order. `newest` tells a folder that has lost its bases from one that has not had any yet.
`succession.py` writes all this.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from functools import cached_property
from typing import Final

from kvstore.archive.catalog import Base, Catalog, LogFile, ms_of, parse_name
from kvstore.archive.errors import (
    BeyondTheEnd,
    DamagedArchive,
    FileMissing,
    LaterArchive,
    NoSuchMoment,
    WrongArchive,
)
from kvstore.archive.fork import why_disputed
from kvstore.archive.owner import OWNER_NAME, Owner, Record, read_record
from kvstore.archive.replay import Rebuilt, Replay, no_base
from kvstore.archive.restore import Moment, When, moment_of, store_at
from kvstore.archive.storage import Storage, read_catalog

NEWEST_NAME: Final = "newest"
OUTLIVED_NAME: Final = "outlived"  # empty; the cluster still served after another one had replaced it
_CLUSTER_ID: Final = re.compile("[0-9a-f]{16}")
_OR_A_REVISION: Final = "To accept an earlier moment, name its revision, which `assent snapshot list` shows"


class Part:
    """The files of one cluster. `folder` is empty for the first one."""

    def __init__(self, root: Storage, folder: str, tell: Callable[[str], None]) -> None:
        self.storage, self.folder, self._tell = root.below(folder) if folder else root, folder, tell
        self.record: Record | None = None  # None: its file is missing or damaged
        try:
            self.record = read_record(self.storage)
        except LaterArchive:
            raise
        except WrongArchive:
            pass
        self.cluster_id = folder or (self.record.owner.cluster_id if self.record else "")
        self.replaced = self.record.replaced if self.record else ()

    @cached_property
    def catalog(self) -> Catalog:
        return read_catalog(self.storage)

    @cached_property
    def replay(self) -> Replay:
        return Replay(self.storage, self._tell, self.catalog)

    def empty_at_the_end(self) -> list[str]:
        """Returns the empty files whose names promise later changes than the others have."""
        index, files = self.catalog.last_index, map(parse_name, sorted(self.storage.unfinished()))
        return [
            file.name
            for file in files
            if (isinstance(file, Base) and file.log_index > index)
            or (isinstance(file, LogFile) and file.last_index > index)
        ]

    def is_of(self, cluster: Owner) -> bool:
        return self.record is not None and self.record.owner.admits(cluster)


class Lineage:
    """The archive as of one moment. Methods raise the errors of `errors.py`, and WrongKey."""

    def __init__(self, root: Storage, tell: Callable[[str], None] = lambda _: None) -> None:
        self.root = root
        self.noted = read_newest(root)  # before the folders, which must therefore have its base
        folders = sorted(filter(_CLUSTER_ID.fullmatch, {*root.folders(), self.noted or ""}))
        parts = (Part(root, folder, tell) for folder in ("", *folders))
        self.parts = [part for part in parts if part.record or part.catalog.last_index]
        self.parts.sort(key=lambda part: (bool(part.folder), part.record.number if part.record else 0))

    @property
    def based(self) -> list[Part]:
        """The parts from which something can be restored, the oldest first."""
        return [part for part in self.parts if part.catalog.bases]

    @property
    def clusters(self) -> list[Owner]:
        """A cluster that is restored from this archive replaces all of these."""
        return [part.record.owner for part in self.parts if part.record]

    def newest(self) -> Part:
        """Raises an error unless it is certain which part has the newest state."""
        if why := self.why_uncertain():
            raise DamagedArchive(f"{why}. {_OR_A_REVISION}")
        if not self.based:
            raise no_base(self.root)
        return self.based[-1]

    def why_uncertain(self) -> str:
        """Returns why the end of the last part with a base may not be the newest moment, or nothing."""
        based, address = self.based, self.root.address
        replaced = {cluster_id for part in based for cluster_id in part.replaced}
        if self.noted == "":
            return f"{address}/{NEWEST_NAME} is damaged. Delete it if no folder beside it is missing"
        if self.noted and self.noted not in replaced | {part.folder for part in based}:
            return f"the base backups of the newest cluster are missing in {address}/{self.noted}"
        for part in self.parts:
            if part.folder and part.record is None and part.folder not in replaced:
                return f"{part.storage.address}/{OWNER_NAME} is missing or damaged, so the order is not known"
        for part in self.parts[: self.parts.index(based[-1])] if based else ():
            if OUTLIVED_NAME in part.catalog.sizes:
                return (
                    f"the cluster {part.cluster_id} still served after {based[-1].cluster_id} had replaced "
                    f"it. If the second one is right, delete {part.storage.address}/{OUTLIVED_NAME}. If not, "
                    f"delete {based[-1].storage.address} and {address}/{NEWEST_NAME}. If programs have used "
                    "the second one, go back to the first only with `assent cluster recover`, which bumps "
                    "the revision"
                )
            if part.folder and part.catalog.bases and part.folder not in replaced:
                return (
                    f"the clusters {part.folder} and {based[-1].folder} were restored side by side. Delete "
                    f"the folder of the wrong one in {address}, and the file {NEWEST_NAME}"
                )
        return why_disputed(based[-1].storage, based[-1].catalog) if based else ""

    def left_out(self) -> list[str]:
        """Returns what shows that clusters had later changes than the newest moment has."""
        newest = self.based[-1]
        found = [
            f"the cluster {part.cluster_id} has saved no base backup, so its changes are left out"
            for part in self.parts[self.parts.index(newest) + 1 :]
        ]
        if empty := newest.empty_at_the_end():
            found.append(
                f"the newest files in {newest.storage.address} are empty, so their changes are left out: "
                f"{', '.join(empty[-3:])}{f' and {len(empty) - 3} more' * (len(empty) > 3)}. An archiver "
                "was killed while it wrote, or the storage has lost their content"
            )
        if newest.catalog.has_met_fork:
            found.append(
                "an archiver has refused nodes whose log is not this archive's. Their changes are not in it"
            )
        return found

    def part_at(self, when: When) -> Part:
        if when is None or not (based := self.based):
            return self.newest()
        if isinstance(when, datetime):
            begun = [part for part in based if part.catalog.bases[0].mark.time_ms <= ms_of(when)]
        else:
            begun = [part for part in based if part.catalog.bases[0].mark.revision <= when]
        return begun[-1] if begun else based[0]

    def store_at(self, when: When) -> Rebuilt:
        """Returns the store exactly as it was."""
        with self._within(part := self.part_at(when)):
            return _checked(part, store_at(part.replay, when))

    def moment_of(self, when: When, *, keeps_users: bool = False) -> Moment:
        """Returns the store without the users and keys that were removed later, also by later clusters."""
        part, based = self.part_at(when), self.based
        later = [each.replay for each in based[based.index(part) + 1 :]]
        with self._within(part):
            moment = moment_of(part.replay, when, keeps_users=keeps_users, later=later)
        _checked(part, moment.rebuilt)
        moment.warnings.extend(filter(None, [self.why_uncertain(), *self.left_out()]))
        return moment

    def verify(self) -> list[str]:
        """Restores all parts on trial. Returns what is wrong."""
        problems = [why] if (why := self.why_uncertain()) else []
        for part in self.based:
            where = f"in {part.folder}: " if part.folder else ""
            problems += [where + problem for problem in part.replay.verify()]
        return problems

    @contextmanager
    def _within(self, part: Part) -> Iterator[None]:
        try:
            yield
        except BeyondTheEnd:
            if not (later := self.based[self.based.index(part) + 1 :]):
                raise
            raise NoSuchMoment(
                f"the archive lacks that moment: the cluster {part.cluster_id} ends at "
                f"{part.catalog.spans[-1].end}, and the next one begins at "
                f"{later[0].catalog.spans[0].start.rounded_up}. Name one of these revisions"
            ) from None


def _checked(part: Part, rebuilt: Rebuilt) -> Rebuilt:
    if part.folder not in ("", rebuilt.cluster_id):
        raise DamagedArchive(f"{part.storage.address} has the files of another cluster, {rebuilt.cluster_id}")
    return rebuilt


def read_newest(root: Storage) -> str | None:
    """Returns None if there is no such file, and an empty text if it is damaged."""
    try:
        text = root.read(NEWEST_NAME).decode(errors="replace").strip()
    except FileMissing:
        return None
    except DamagedArchive:
        return ""
    return text if _CLUSTER_ID.fullmatch(text) else ""
