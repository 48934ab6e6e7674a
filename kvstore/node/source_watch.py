"""Finds out today whether `--restore-from` would bring this cluster back after the loss of all disks.

Knows what a source is and what the cluster knows of its archives. A thread reads the source, so that storage
which hangs holds up no heartbeat.
"""

import threading
import time
from collections.abc import Callable, Iterator
from typing import Final, Literal, NamedTuple

from actors import Actor, Address
from kvstore.base.codes import ETCD
from kvstore.protocol.archives import SILENT_SECONDS
from kvstore.protocol.member_notes import note_of
from kvstore.protocol.remedies import AlarmCause
from kvstore.state_machine.state_machine import StoreMachine
from raft import Configuration
lazy from kvstore.archive.owner import Owner

NO_BASE_YET: Final = "it has no base backup yet"
READ_EVERY_SECONDS: Final = 300.0
FIRST_RETRY_SECONDS: Final = 2.0  # after a bad result; each further pause is twice as long
LAST_RETRY_SECONDS: Final = 30.0
DEADLINE_SECONDS: Final = 60.0
STALE_MS: Final = 3_600_000  # the times of a base backup in its name and in the cluster are of two clocks


class RestorePoint(NamedTuple):
    """What a restore from a source would bring back."""

    cluster_id: str
    position: int  # the last log index, or the revision of a file of etcd


class HistoryPoint(NamedTuple):
    """How far a past has come. Within one past, none of these falls as another one rises."""

    log_index: int
    revision: int
    time_ms: int  # of the history; 0: not known, or it was set back once

    @classmethod
    def of(cls, store: StoreMachine) -> HistoryPoint:
        stamps = store.history.stamps
        return cls(store.applied_index, store.revision, stamps.time_ms if len(stamps.epochs) == 1 else 0)


class ArchiveProgress(NamedTuple):
    """How far the cluster and its archivers are, as one node sees it."""

    applied: HistoryPoint | None = None  # None: the node may be behind the others
    commit_index: int = 0
    saved_indexes: tuple[int, ...] = ()  # of each archiver that keeps up


class RestoreSource(NamedTuple):
    kind: Literal["unreadable", "empty", "backup", "archive"]
    why: str = ""  # an unreadable source cannot be read, or an archive cannot be restored as it is
    # In quotes, or the NamedTuple would carry out the lazy import.
    clusters: "tuple[Owner, ...]" = ()  # that have written to an archive, the oldest first  # noqa: UP037
    newest: "Owner | None" = None  # the last of those that has saved a base backup  # noqa: UP037
    replaced: tuple[str, ...] = ()  # the ids of the clusters before `newest`
    base_ms: int = 0  # when the last base backup of `newest` was taken; 0: not known
    end: RestorePoint | None = None  # None: names and heads do not tell
    denied: str = ""  # why a file of an archive cannot be read, although its names can
    reach: HistoryPoint | None = None  # of the last files of `newest`, whether or not they can be restored
    has_met_fork: bool = False  # an archiver has refused nodes of `newest`, and none has gone on since
    beat: bytes | None = None  # the heartbeat of `newest`
    is_contested: bool = False  # this cluster replaces `newest`, whose heartbeat still changes

    def successor_of(self, cluster_id: str) -> str:
        """Returns the id of the cluster that was restored in place of this one, or nothing."""
        is_replaced = cluster_id in self.replaced
        return self.newest.cluster_id if is_replaced and self.newest else ""


class ClusterFacts(NamedTuple):
    """What a cluster knows of itself."""

    cluster_id: str
    replaced: tuple[str, ...] = ()  # the ids of the clusters that it was restored from
    archives: tuple[str, ...] = ()  # the names of its own
    base_ms: int = 0  # each of those has a base backup that is at least this new
    source_end: int = 0  # the position of the last of `replaced` that it was restored from; 0: not known
    is_descent_lost: bool = False  # it was restored by hand from a backup too old to note `replaced`
    has_ended_archives: bool = False  # an operator has ended its archives, and no archiver has come since

    @classmethod
    def of(cls, cluster_id: int, store: StoreMachine, members: Configuration) -> ClusterFacts:
        history = store.history
        own = {name: each.base_ms for name, each in history.archives.by_name.items() if name and each.base_ms}
        replaced = tuple(each for each, _ in history.descent.replaced)
        archives, base_ms = tuple(sorted(own)), min(own.values(), default=0)
        end = max((note_of(address).source_end for address in members.addresses.values()), default=0)
        is_lost = bool(store.numbering.id_offset) and not replaced
        has_ended = bool(history.archives.forgotten_ms) and not history.archives.by_name
        return cls(f"{cluster_id:016x}", replaced, archives, base_ms, end, is_lost, has_ended)


def fault_of(source: RestoreSource, known: ClusterFacts) -> str:
    """Returns what is wrong with a source, as the rest of a sentence about it, or nothing."""
    archived = f"this cluster is archived at {' and '.join(known.archives)}"
    if source.kind == "unreadable":
        return f"cannot be read: {source.why}"
    if source.kind == "backup" and not known.archives and (what := _foreign(source.end, known)):
        return (
            f"is not what the cluster serves: it is {what}. To give up the present data for it, stop all "
            "nodes, and start them on empty directories. Otherwise take the setting out"
        )
    if source.kind != "archive":
        what = "empty" if source.kind == "empty" else "a single backup"
        return f"is {what}, but {archived}" if known.archives else ""
    if successor := source.successor_of(known.cluster_id):
        return (
            f"has gone on with the cluster {successor}, which was restored in the place of this one. If that "
            f"is a trial copy, delete its folder {successor} and the file newest there. Without such a "
            "folder, the whole archive is the copy's, so let the setting name another. If programs have "
            "used it, stop this cluster, or go on with `assent cluster recover`, which bumps the revision"
        )
    writers = [each.cluster_id for each in source.clusters]
    if writers and not {known.cluster_id, *known.replaced}.intersection(writers):
        return f"is the archive of another cluster, {writers[-1]}"
    if source.denied:
        return f"cannot be read: {source.denied}"
    if source.newest and source.newest.cluster_id not in (known.cluster_id, *known.replaced):
        return f"has gone on with the cluster {source.newest.cluster_id}, which this one does not come from"
    if source.why not in ("", NO_BASE_YET):  # an archiver may need long for its first base backup
        return f"cannot be restored without a person: {source.why}"
    if known.archives and known.cluster_id not in writers:
        return f"ends before this cluster began, and {archived}"
    if source.newest and source.is_contested:
        return (
            f"is still written by the cluster {source.newest.cluster_id}, so this one is not archived there. "
            "If this is a copy, give it an archive of its own, or stop its archiver. If it is to replace "
            "that cluster, stop that one, and restart this one's archiver"
        )
    is_newest = source.newest is not None and source.newest.cluster_id == known.cluster_id
    if is_newest and source.base_ms and source.base_ms + STALE_MS < known.base_ms:
        return f"lacks the newest base backup, so it is an old copy: {archived}"
    if source.newest and known.has_ended_archives:
        return (
            "gets no more changes since `assent snapshot forget`, so a restore would bring back an old "
            "state. Start an archiver for it, or take the setting out"
        )
    if source.end and source.reach and source.end.position < source.reach.log_index:
        return (
            f"lacks the changes that follow log index {source.end.position}, so a restore would fail. Let "
            "its archiver run, which then saves a new base backup"
        )
    return ""


def other_past(
    source: RestoreSource, known: ClusterFacts, progress: ArchiveProgress, saved_index: int
) -> str:
    """Returns what shows that an archive with this cluster's id is not its own past, or nothing.

    A copy of the disks has the same id, and paths differ between machines. But the cluster's own archive ends
    between `saved_index`, which all its archivers had reached before the source was read, and the present.
    """
    if source.newest is None or source.newest.cluster_id != known.cluster_id or source.reach is None:
        return ""
    reach, own = source.reach, progress.applied
    remedy = "Let the setting name the archive that this cluster's archiver writes"
    remedy += f", which is {' or '.join(known.archives)} on its machine" if known.archives else ""
    if own is not None:
        is_later = reach.revision > own.revision or 0 < own.time_ms < reach.time_ms
        if reach.log_index > progress.commit_index or (reach.log_index <= own.log_index and is_later):
            return f"has changes that this cluster never made, perhaps those of a copy of its disks. {remedy}"
    if reach.log_index < saved_index:
        return f"lacks changes that this cluster has archived, so it is old or has another past. {remedy}"
    if source.has_met_fork:
        return (
            "may have another past: its file forked says that an archiver has refused nodes with this "
            "cluster's id. If those were these nodes, begin a new archive, and let the setting name it. "
            "Otherwise this cluster's archiver deletes that file when it runs"
        )
    return ""


def _foreign(end: RestorePoint | None, known: ClusterFacts) -> str:
    """Returns what a file is, if it is known to be neither the origin of this cluster nor its backup."""
    if end is None or end.cluster_id == known.cluster_id or known.is_descent_lost:
        return ""
    what = "a snapshot of etcd" if end.cluster_id == ETCD else f"a backup of the cluster {end.cluster_id}"
    if known.replaced[-1:] != (end.cluster_id,):
        return f"{what}, and this cluster was not restored from that"
    if known.source_end in (0, end.position):
        return ""
    age = "an earlier" if known.source_end < end.position else "a later"
    return f"{what}, and this cluster was restored from {age} state"


class Predecessor:
    """Follows the heartbeat of the cluster that this one was restored from, while the archive ends there."""

    def __init__(self) -> None:
        self._beat: bytes | None = None
        self._since = 0.0
        self.may_live = self.lives = False

    def see(self, source: RestoreSource, known: ClusterFacts, now: float) -> None:
        newest = source.newest.cluster_id if source.newest else ""
        beat = source.beat if newest in known.replaced and newest != known.cluster_id else None
        if beat != self._beat:
            self.lives, self._beat, self._since = self._beat is not None, beat, now
        self.may_live = beat is not None and now - self._since < SILENT_SECONDS
        self.lives &= self.may_live


class SourceWatch(Actor):
    """One per node with --restore-from. It gets no messages."""

    name = "source"

    def __init__(self, address: str, read: Callable[[], RestoreSource], *, may_be_empty: bool) -> None:
        super().__init__()
        self._address, self._read, self._may_be_empty = address, read, may_be_empty
        self._wake = threading.Event()
        self._is_ending = False
        self._known: ClusterFacts | None = None
        self._progress = ArchiveProgress()
        self._saved_index = 0  # all expected archives are known to have reached it
        # The thread replaces these two. A source is judged by what was known before it was read, because an
        # archiver first writes its files, and then tells the cluster.
        self._last: tuple[RestoreSource, ClusterFacts, int] | None = None
        self._reading_since: float | None = None

    def on_start(self) -> None:
        threading.Thread(target=self._watch, name=self.name, daemon=True).start()

    def on_stop(self) -> None:
        self._is_ending = True
        self._wake.set()

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        pass

    def causes(self, known: ClusterFacts | None, progress: ArchiveProgress) -> Iterator[AlarmCause]:
        self._progress = progress
        if known and 0 < len(known.archives) <= len(progress.saved_indexes):
            before, self._saved_index = self._saved_index, min(progress.saved_indexes)
            if self._saved_index and not before:
                self._wake.set()
        if trouble := self.trouble(known):
            yield AlarmCause("restore_source", self.node, f"on {self.node}, {trouble}")

    def trouble(self, known: ClusterFacts | None) -> str:
        """Returns what is wrong with the settings of the restore, or nothing. Never blocks."""
        if known != self._known:
            self._known = known
            self._wake.set()
        setting, since = f"--restore-from {self._address}", self._reading_since
        if since is not None and time.monotonic() - since > DEADLINE_SECONDS:
            return f"{setting} cannot be read: it has not answered within {DEADLINE_SECONDS:.0f} s"
        if self._last is None or known is None:
            return ""
        source, known, saved_index = self._last
        found = [f"{setting} {fault}"] if (fault := self._fault(source, known, saved_index)) else []
        if self._may_be_empty and (known.archives or source.newest):
            found.append("--allow-empty-source is still on, so a missing archive would give an empty cluster")
        elif not self._may_be_empty and source.kind == "empty" and not found:
            found.append(f"{setting} is empty, and no archiver writes to it")
        return "; ".join(found)

    def _fault(self, source: RestoreSource, known: ClusterFacts, saved_index: int) -> str:
        return fault_of(source, known) or other_past(source, known, self._progress, saved_index)

    def _watch(self) -> None:
        # A source must have reached what was saved at its last good reading, so a mirror may lag a little.
        due_index, archives, predecessor = 0, tuple[str, ...](), Predecessor()
        pause_seconds, retry_seconds = READ_EVERY_SECONDS, FIRST_RETRY_SECONDS
        while not self._is_ending:
            self._wake.wait(pause_seconds)
            self._wake.clear()
            if self._is_ending or (known := self._known) is None:
                continue
            saved_index = self._saved_index
            if not due_index or archives != known.archives:
                due_index, archives = saved_index, known.archives
            self._reading_since = time.monotonic()
            try:
                source = self._read()
            except Exception as error:  # the watch must outlive whatever a storage sends
                source = RestoreSource("unreadable", repr(error))
            predecessor.see(source, known, time.monotonic())
            source = source._replace(is_contested=predecessor.lives)
            self._last, self._reading_since = (source, known, due_index), None
            if self._fault(source, known, due_index) or predecessor.may_live:
                pause_seconds, retry_seconds = retry_seconds, min(2 * retry_seconds, LAST_RETRY_SECONDS)
            else:
                due_index = saved_index
                pause_seconds, retry_seconds = READ_EVERY_SECONDS, FIRST_RETRY_SECONDS
