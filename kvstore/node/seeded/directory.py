"""The data directory of a node with seeds, while it has no identity or must get a new one.

The file `ticket` has the storage id that the next identity will have, and the founder's promise. It also says
how far a new beginning has got, so that one which was interrupted is finished. It is deleted before the node
uses the new identity: so a pending identity proves that nothing was ever acknowledged under its id.

Old data is moved to `aside/first`, which is never overwritten. Later copies replace each other in
`aside/last`. The directory is held, so nothing here follows its path to another volume. Data is moved only if
it is what the node has read, and deleted only if the node has just made it.
"""

import logging
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

from kvstore.seeds.hello import Plan
from raft.core.entries import HardState
from raft.core.raft_config import MEBIBYTE
from raft.disk import segment
from raft.disk.checksummed_json import decode_fields, write_fields
from raft.disk.data_directory import (
    ASIDE_NAME,
    DRAFT_NAME,
    IDENTITY_NAME,
    LOCK_NAME,
    LOG_NAME,
    PENDING_IDENTITY_NAME,
    RESTORING_NAME,
    DataDirectory,
    make_and_hold,
    read_founding,
    read_identity,
    read_owner,
    refuse_strangers,
    sign_lock,
)
from raft.disk.fence_mark_file import FENCE_DRAFT_NAME, FENCE_NAME
from raft.disk.file_system import Descriptor, FailStop, Files, names_in
from raft.disk.held_directory import Held
from raft.disk.snapshot_files import is_foreign, place_of
from raft.disk.wal import DEFAULT_SEGMENT_BYTES
from raft.storage import DamagedIdentity, DirectoryChanged, DirectoryInUse, UnknownFormat

log = logging.getLogger("assent.seeds")

FORMAT_VERSION: Final = 1
FIRST, LAST, MAKING = "first", "last", "making"  # the stages: two places to move data to, and a new identity
_DATA_FILES: Final = (FENCE_NAME, FENCE_DRAFT_NAME, DRAFT_NAME, RESTORING_NAME, IDENTITY_NAME)


class PendingIdentity(NamedTuple):
    storage_id: int
    promise: Plan | None = None
    stage: str = ""


class SeededDirectory:
    """Owned by the node's process. It holds the directory's lock, except while a DataDirectory does."""

    def __init__(self, path: Path, name: str, files: Files, rng: Random) -> None:
        self.path = path
        self._name = name
        self._by_path = self._files = files
        self._held: Held | None = None
        self._disk = FailStop(files)
        self._known: tuple[int, int] | None = None  # the ids of the data that the node has read
        self._rng = rng
        self._lock: Descriptor | None = None
        self._pending: PendingIdentity | None = None

    def prepare(self) -> bool:
        """Takes the lock, and finishes what was interrupted. Returns whether the directory has data."""
        if self._held is None:
            self._held = make_and_hold(self.path, self._by_path)
            self._files = self._held.files
            self._disk = FailStop(self._files)
        disk, path = self._disk, self.path
        if not self._has_data():
            refuse_strangers(path, self._names())  # before a file is made in another program's directory
        self.lock()
        disk.call(path, self._files.fsync_directory, path)  # an earlier process may have left that undone
        self._pending = pending = self._read_pending()
        if pending is not None and pending.stage in (FIRST, LAST):
            self._move_to(pending)
        elif pending is not None and pending.stage == MAKING:
            if IDENTITY_NAME in self._names():
                self.use_identity()
            elif self._is_unfinished():
                self._delete_own()
            else:
                self.call_off()
        return self._has_data()

    @property
    def files(self) -> Files:
        """They stay in the held directory."""
        return self._files

    def is_displaced(self) -> bool:
        return self._held is not None and self._held.is_displaced()

    def close(self) -> None:
        """Forgets all. The next prepare() follows the path again."""
        held, self._held, self._pending, self._known = self._held, None, None, None
        self.unlock()
        if held is not None:
            held.release()

    def lack_of_room(self, reserve_bytes: int) -> str:
        """Returns why a rebuild would leave the disk short, which stops the puts of all nodes, or nothing.

        The old data stays on the disk, and is the best guess for the size of the new.
        """
        sizes = self.sizes()
        snapshot_bytes = max((size for each, size in sizes.items() if place_of(each.name)), default=0)
        needed = sum(sizes.values()) + snapshot_bytes + DEFAULT_SEGMENT_BYTES + reserve_bytes
        free = self._disk.call(self.path, self._files.free_bytes, self.path)
        if free < needed and sizes and self._files_in(self.path / ASIDE_NAME / FIRST):
            free += sum(self.sizes(Path(ASIDE_NAME, LAST)).values())  # the old data takes its place
        if free >= needed:
            return ""
        # The free bytes change all the time, and each new reason would be logged.
        need = f"{self._name} gets no data until {self.path} has {-(-needed // MEBIBYTE)} MiB free"
        if not sizes:
            return f"{need}. Is its volume mounted? If so, enlarge the disk, or free room on it"
        return (
            f"{need}, for a second copy and the reserve. Enlarge the disk, or free room on it. Or stop "
            f"{self._name}, move what is in its directory to another disk, and start it again"
        )

    def sizes(self, below: Path = Path()) -> dict[Path, int]:
        """The files of the data. Another program may be writing or deleting them."""
        found = {}
        for each in self._files_in(self.path / below):
            found[each] = 0
            with suppress(OSError):
                descriptor = self._files.open(self.path / below / each)
                try:
                    found[each] = self._files.size_bytes(descriptor)
                finally:
                    self._files.close(descriptor)
        return found

    def lock(self) -> None:
        path = self.path / LOCK_NAME

        def lock() -> Descriptor | None:
            with suppress(BlockingIOError):
                return self._files.lock(path)
            return None

        if self._lock is None:
            self._lock = self._disk.call(path, lock)
        if self._lock is None:
            raise DirectoryInUse(self.path, read_owner(path, self._files))

    def sign_lock(self) -> None:
        """For a node that is going to wait. The id of an earlier process may be a stranger's by now."""
        self.lock()
        sign_lock(self.path / LOCK_NAME, self._disk, self._lock)

    def unlock(self) -> None:
        descriptor, self._lock = self._lock, None
        if descriptor is not None:
            self._disk.close(descriptor)

    def open(self) -> DataDirectory:
        """Raises what DataDirectory raises."""
        read_founding(self.path, self._files)  # it refuses a recovery that was interrupted
        cluster_id = read_identity(self.path, self._files).cluster_id
        self.unlock()
        directory = DataDirectory(self.path, cluster_id, self._name, self._files)
        with suppress(ValueError):  # the ids of another program, which the caller refuses
            self._known = int(cluster_id, 16), int(directory.founding.storage_id or "0", 16)
        return directory

    def note_damage(self) -> tuple[int, int] | None:
        """Returns owner(), whose data make_way() may then move."""
        self._known = self.owner()
        return self._known

    def owner(self) -> tuple[int, int] | None:
        """Returns the cluster id and the storage id of damaged data; the second is 0 if it cannot be read.

        Returns None unless everything that can be read is this node's, of one cluster, and of a known format.
        """
        owners, storage_id = set(), "0"
        with suppress(DamagedIdentity):
            if (founding := read_founding(self.path, self._files)) is not None:
                owners.add(read_identity(self.path, self._files))
                storage_id = founding.storage_id or "0"
        names = names_in(self._disk, self.path / LOG_NAME)
        for name in filter(segment.sequence_of, names):
            header = segment.decode_segment_header(self._head(self.path / LOG_NAME / name))
            if not isinstance(header, str):
                if header.version != segment.FORMAT_VERSION:
                    return None
                owners.add(header.identity)
        with suppress(ValueError):  # none or several, or the ids of another program
            [(cluster_id, name)] = owners
            snapshots = (self.path / LOG_NAME / each for each in filter(place_of, names))
            if any(is_foreign(each, self._files, cluster_id) for each in snapshots):
                return None
            return (int(cluster_id, 16), int(storage_id, 16)) if name == self._name else None
        return None

    # -- the pending identity ----------------------------------------------------------------------------

    @property
    def pending(self) -> PendingIdentity:
        """It is written at its first use."""
        if self._pending is None:
            self.redraw()
        assert self._pending is not None
        return self._pending

    def redraw(self) -> None:
        self._write(PendingIdentity(self._rng.getrandbits(63) or 1))

    def promise(self, plan: Plan) -> None:
        self._write(self.pending._replace(promise=plan))

    def _write(self, pending: PendingIdentity) -> None:
        self._delete(self.path, [f"{PENDING_IDENTITY_NAME}.tmp"])
        write_fields(
            self._disk, self.path, PENDING_IDENTITY_NAME, {"format": FORMAT_VERSION, **pending._asdict()}
        )
        self._pending = pending

    def _read_pending(self) -> PendingIdentity | None:
        """A damaged one counts as none. That is safe: with another storage id, the node is another
        founder."""
        path = self.path / PENDING_IDENTITY_NAME
        if PENDING_IDENTITY_NAME not in self._names():
            return None
        fields: dict[str, Any] = decode_fields(self._disk.call(path, self._files.read, path)) or {}
        if type(fields.get("format")) is int and fields["format"] > FORMAT_VERSION:
            raise UnknownFormat(path, fields["format"], FORMAT_VERSION)
        with suppress(KeyError, TypeError, ValueError):
            plan = fields["promise"]
            promise = plan and Plan(int(plan[0]), int(plan[1]), tuple(plan[2]), tuple(plan[3]))
            return PendingIdentity(int(fields["storage_id"]), promise, str(fields["stage"]))
        return None

    # -- a new beginning -------------------------------------------------------------------------------

    def begin_again(self, cluster_id: int, members: dict[str, str]) -> None:
        """Moves any data aside, and gives the directory the identity that was pending."""
        storage_id = f"{self.make_way():016x}"
        ids = f"{cluster_id:016x}", self._name
        DataDirectory(self.path, *ids, self._files, storage_id=storage_id, members=members).close()
        self.use_identity()

    def rejoin(self, cluster_id: int) -> None:
        """Begins again with the present storage id, under which that cluster has never counted anything."""
        assert self._known is not None, "open() comes first"
        self._lock_in_place()
        self._write(PendingIdentity(self._known[1]))
        self.begin_again(cluster_id, {})
        log.info("event=joined cluster=%016x", cluster_id)

    def make_way(self) -> int:
        """Leaves the directory without data and unlocked, for whoever fills it. Returns the storage id.

        Raises DirectoryChanged for other data than the node has told its leader of.
        """
        self._lock_in_place()
        if self._has_data():
            if self._known is None or self._known != self.owner():
                raise DirectoryChanged(self.path, "has got data that this node has not read")
            aside = self.path / ASIDE_NAME
            stage = LAST if self._files_in(aside / FIRST) else FIRST
            self._clear(aside / stage)
            self._write(self.pending._replace(stage=stage))
            self._move_to(self.pending)
        self._known = None
        self._write(self.pending._replace(stage=MAKING))
        self.unlock()
        return self.pending.storage_id

    def use_identity(self) -> None:
        self._delete(self.path, [PENDING_IDENTITY_NAME])
        self._pending = None

    def discard(self) -> None:
        """Deletes an identity and its log, under which no entry was ever acknowledged.

        Raises DirectoryChanged unless the node has just made them, or has run on them.
        """
        self._lock_in_place()
        owner = self.owner()
        if owner is None or (owner != self._known and owner[1] != self.pending.storage_id):
            raise DirectoryChanged(self.path, "has got data that this node has not read")
        self._write(self.pending._replace(stage=MAKING))
        if RESTORING_NAME not in self._names():  # after a crash, it shows whose the rest is
            marker = self.path / RESTORING_NAME
            self._disk.close(self._disk.call(marker, self._files.create, marker))
            self._disk.call(self.path, self._files.fsync_directory, self.path)
        self._delete_own()

    def call_off(self) -> None:
        """Follows make_way() if nothing was made."""
        self.lock()
        self._write(self.pending._replace(stage=""))

    def _lock_in_place(self) -> None:
        assert self._held is not None, "prepare() comes first"
        self._held.check()
        self.lock()

    def _is_unfinished(self) -> bool:
        """Whether data without an identity is what an interrupted beginning leaves, and no copy of a log."""
        if RESTORING_NAME in self._names():
            return True
        folder = self.path / LOG_NAME
        names = [name for name in names_in(self._disk, folder) if segment.sequence_of(name) or place_of(name)]
        if names != [segment.segment_name(1)]:
            return not names
        first = self._disk.call(folder / names[0], self._files.read, folder / names[0])
        return not any(first[segment.head_bytes(HardState()) :])

    def _delete_own(self) -> None:
        self._known = None
        self._clear(self.path)
        self.call_off()

    def _move_to(self, pending: PendingIdentity) -> None:
        disk, files, target = self._disk, self._files, self.path / ASIDE_NAME / pending.stage
        if {*self._files_in(self.path)} & {*self._files_in(target)}:
            self.call_off()  # somebody has put data back since the move was interrupted
            return
        for folder in (target.parent, target, target / LOG_NAME):
            disk.call(folder, files.make_directory, folder)
            disk.call(folder.parent, files.fsync_directory, folder.parent)
        for each in self._files_in(self.path):
            disk.call(self.path / each, files.rename, self.path / each, target / each)
        disk.call(self.path, files.make_directory, self.path / LOG_NAME)
        for folder in (target / LOG_NAME, target, self.path / LOG_NAME, self.path):
            disk.call(folder, files.fsync_directory, folder)
        self._write(pending._replace(stage=""))
        remedy = "keep it until the cluster is whole again, and you have checked that no data is missing"
        log.warning("event=data_moved_aside to=%s remedy=%r", target, remedy)

    def _clear(self, folder: Path) -> None:
        self._delete(folder, [IDENTITY_NAME])  # first: with an identity, the rest would count as damaged
        self._delete(folder / LOG_NAME, names_in(self._disk, folder / LOG_NAME))
        self._delete(folder, list(_DATA_FILES))

    def _delete(self, folder: Path, names: list[str]) -> None:
        found = sorted({*names} & {*names_in(self._disk, folder)})
        for name in found:
            self._disk.call(folder / name, self._files.unlink, folder / name)
        if found:
            self._disk.call(folder, self._files.fsync_directory, folder)

    def _files_in(self, folder: Path) -> list[Path]:
        """The files that make up a node's data, with the identity last."""
        names = names_in(self._disk, folder)
        logged = [Path(LOG_NAME, name) for name in sorted(names_in(self._disk, folder / LOG_NAME))]
        return logged + [Path(name) for name in _DATA_FILES if name in names]

    def _has_data(self) -> bool:
        return bool(self._files_in(self.path))

    def _names(self) -> list[str]:
        return names_in(self._disk, self.path)

    def _head(self, path: Path) -> bytes:
        descriptor = self._disk.call(path, self._files.open, path)
        try:
            return self._disk.call(path, self._files.pread, descriptor, segment.SEGMENT_HEADER_BYTES, 0)
        finally:
            self._disk.close(descriptor)


def copies_aside(path: Path) -> list[str]:
    """Returns the folders with data that was moved aside, and that nobody has deleted."""
    with suppress(OSError):
        folders = (path / ASIDE_NAME / name for name in (FIRST, LAST))
        return [str(each.absolute()) for each in folders if any(map(Path.is_file, each.rglob("*")))]
    return []
