"""Finds what is intact in a damaged log, for a cluster that has no other copy. Changes nothing.

A start refuses such a log, because the node would forget acknowledged entries. So the result may only begin a
new cluster, never continue the old one.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from typing import NamedTuple

from raft.core.entries import EntryKind, Index, Recovered, SnapshotMeta, Term
from raft.core.membership import Configuration
from raft.disk.durable_end import DurableEnd
from raft.disk.file_system import FailStop
from raft.disk.inspection import Inspection, ReadOnlyFiles, SnapshotFile
from raft.disk.log_rebuild import Replay
from raft.disk.segment import segment_name
from raft.disk.snapshot_files import SnapshotReader
from raft.storage import (
    NOTHING_LEFT,
    REPLACE_THE_MEMBER,
    CorruptLog,
    CorruptSnapshot,
    StorageError,
    UnknownFormat,
    WrongDirectory,
)

_SLICE_BYTES = 256 << 10

Judgement = Callable[[SnapshotFile], StorageError | None]
"""Returns why the state machine cannot restore an intact snapshot, None if it can."""


class IntactParts(NamedTuple):
    """The newest usable snapshot, and the longest run of entries that joins it."""

    recovered: Recovered  # snapshot and entries; of its hard state, only the commit index is of use
    snapshot: SnapshotFile | None
    damages: list[StorageError]  # everything that a start may refuse: identity, snapshots, then the log

    @property
    def end(self) -> tuple[Term, Index]:
        """Return term and index of the last entry, or of the snapshot if there is no later entry."""
        return _up_to_date(self.recovered)

    @property
    def configuration(self) -> bytes:
        """Return the last known configuration; one without members if there is none."""
        for _, kind, body in reversed(self.recovered.entries):
            if kind == EntryKind.CONFIGURATION:
                return body
        known = self.recovered.snapshot
        return Configuration().encode() if known is None else known.configuration

    def commands(self, size: int) -> Iterator[tuple[Index, list[bytes | None]]]:
        """Yield the entries after the snapshot, `size` at a time: the first index, and their bodies.

        The body of an entry without a command is None.
        """
        recovered, snapshot = self.recovered, self.recovered.snapshot
        applied = 0 if snapshot is None else snapshot.index
        entries = recovered.entries[applied + 1 - recovered.first_index :]
        for start in range(0, len(entries), size):
            part = entries[start : start + size]
            yield (
                applied + 1 + start,
                [body if kind == EntryKind.COMMAND else None for _, kind, body in part],
            )

    def content(self) -> Iterator[bytes]:
        """Yield the snapshot's content. Raises CorruptSnapshot if it has changed since it was checked."""
        found = self.snapshot
        if found is None:
            return
        with closing(SnapshotReader(found.file, FailStop(ReadOnlyFiles()), None)) as reader:
            for offset in range(0, reader.meta.size_bytes, _SLICE_BYTES):
                yield reader.read(offset, _SLICE_BYTES)


def find_intact_parts(inspection: Inspection, why_unusable: Judgement) -> IntactParts:
    """Return the remains of a log. They include all intact entries, since any may have been acknowledged.

    Damage ends a run of segments, and another run may begin after it. Of the runs that join the snapshot, the
    most up-to-date one counts (Raft §5.4.1). `why_unusable` checks intact snapshots.

    If nothing is left, raises what is wrong. Raises UnknownFormat for files of another version, because that
    version can read all of them.
    """
    newest, damages = _newest_of_use(inspection, why_unusable)
    meta = None if newest is None else newest.meta
    best = (
        None
        if meta is None
        else Recovered(first_index=meta.index + 1, previous_term=meta.term, snapshot=meta)
    )
    for joined in _runs(inspection, meta, damages):
        if best is None or _up_to_date(joined) > _up_to_date(best):
            best = joined
    if best is None or best.last_index == 0:
        raise _why_nothing(inspection, damages)
    if inspection.identity_damage is not None:
        damages.insert(0, inspection.identity_damage)
    return IntactParts(best, newest, damages)


def _newest_of_use(
    inspection: Inspection, why_unusable: Judgement
) -> tuple[SnapshotFile | None, list[StorageError]]:
    """Return the newest usable snapshot, and what is wrong with others, oldest first.

    Older ones are only checked for damage.
    """
    newest: SnapshotFile | None = None
    damages: list[StorageError] = []
    for found in reversed(inspection.snapshots()):
        damage = found.damage
        if newest is None:
            damage = damage or why_unusable(found)
            if isinstance(damage, UnknownFormat):
                raise damage
            newest = None if damage is not None else found
        if damage is not None:
            damages.append(damage)
    return newest, damages[::-1]


def _why_nothing(inspection: Inspection, damages: list[StorageError]) -> StorageError:
    """Return the error if nothing is left. Its remedy must not be the salvage that has just failed."""
    if damages:
        error = damages[0]
    elif not inspection.sequences():
        error = CorruptLog(inspection.directory, 0, 1, "no segment of it is there, and no snapshot")
    else:
        error = WrongDirectory(inspection.directory, "content", expected="entries or a snapshot", found=None)
    if isinstance(error, CorruptLog | CorruptSnapshot) and error.remedy == REPLACE_THE_MEMBER:
        error.remedy = NOTHING_LEFT
    return error


def _up_to_date(recovered: Recovered) -> tuple[Term, Index]:
    entries = recovered.entries
    return entries[-1][0] if entries else recovered.previous_term, recovered.last_index


def _runs(
    inspection: Inspection, snapshot: SnapshotMeta | None, damages: list[StorageError]
) -> Iterator[Recovered]:
    """Yield each unbroken run of segments, joined to the snapshot. Adds what ended a run to `damages`."""
    sequences = inspection.sequences()
    place = 0
    while place < len(sequences):
        replay, first = Replay(inspection.identity), sequences[place]
        due = first
        try:
            while place < len(sequences):
                sequence = sequences[place]
                path = inspection.directory / segment_name(due)
                if sequence != due:
                    raise CorruptLog(path, 0, replay.next_index, "this segment is missing")
                place, due = place + 1, due + 1
                data, failure = inspection.read_what_comes(path)
                if failure is not None:
                    damages.append(failure)
                reader, _ = replay.segment(path, sequence, data, is_last=place == len(sequences))
            # This detects a missing end. The entries before it are still used.
            DurableEnd(inspection.directory, FailStop(ReadOnlyFiles())).check(path, reader, replay.next_index)
        except UnknownFormat:
            raise
        except StorageError as damage:
            damages.append(damage)
        joined = replay.joined(snapshot)
        if isinstance(joined, Recovered):
            yield joined
