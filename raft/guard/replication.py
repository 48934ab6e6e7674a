"""The replication actor of a class: leaves a snapshot at a stop, and keeps a way back from a wrong one."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from actors import Address
from raft.actor_messages import Propose, TransferLeadership
from raft.core import Core
from raft.core.entries import EntryKind, Index
from raft.core.errors import Unstorable
from raft.core.messages import AppendEntries
from raft.disk.wal import WriteAheadLog
from raft.replication.introductions import IntroducingReplication
from raft.replication.meetings import Home
from raft.storage import DiskFull, MemoryStorage, Storage

log = logging.getLogger("assent.guard")

KEPT_SEGMENTS: Final = 8  # a longer log does not wait for a quorum to confirm a snapshot

LastState = Callable[[], tuple[Index, Iterator[bytes]] | None]


class SnapshotWish(NamedTuple):
    """Whether the schedule may take a snapshot now, and whether a long replay calls for one."""

    is_allowed: bool
    is_wanted: bool
    confirmed_index: int  # a quorum has had the same state here, so no earlier snapshot is needed


class DropSkipped(NamedTuple):
    """The state from a former snapshot is right, so the snapshots that the start passed over can go."""

    then: Callable[[], None]  # called once they are gone


class GuardedReplication(IntroducingReplication):
    """`last_state` gives the applier's state once the loop has ended, or raises Unstorable."""

    def __init__(
        self, core: Core, storage: Storage, home: Home | None, last_state: LastState, patience_seconds: float
    ) -> None:
        super().__init__(core, storage, home=home)
        self._last_state = last_state
        self._wal = storage if isinstance(storage, WriteAheadLog) else None
        self._confirmed_index: Index = 0
        self._start_index = core.snapshots.index
        self._patience_seconds = patience_seconds  # of a stop, for the next commit
        self._progress: tuple[list[Index], float] | None = None  # of a stop: _known_indexes(), and since when
        self._local |= {SnapshotWish: self._note_wish, DropSkipped: self._drop_skipped}
        self._snapshot_manager.is_paused = True
        self._snapshot_manager.kept = self._kept

    def on_start(self) -> None:
        # An earlier program may have run these entries. So a peer that lacks them gets the snapshot instead.
        self._core.compact(self._core.snapshots.index)
        super().on_start()

    def _note_wish(self, wish: SnapshotWish) -> None:
        manager, before = self._snapshot_manager, self._confirmed_index
        manager.is_paused, manager.is_wanted = not wish.is_allowed, wish.is_wanted
        self._confirmed_index = wish.confirmed_index
        if before < wish.confirmed_index and before < self._core.snapshots.index:
            manager.free_kept()
        manager.take_if_due()

    def _kept(self) -> frozenset[Index]:
        """Returns the newest confirmed snapshot, and the next one, which a quorum will confirm first.

        That of the start stays as long, because the program may have changed there.
        """
        space = self._space
        if self._wal is None or space.is_low or space.spent_segments > KEPT_SEGMENTS:
            return frozenset()
        starts = self._wal.starts()
        confirmed = [index for index in starts if index <= self._confirmed_index]
        later = starts[len(confirmed) - 1 :] if confirmed else []
        return frozenset({*later[:2], *{self._start_index}.intersection(later)})

    def _drop_skipped(self, message: DropSkipped) -> None:
        if self._wal is not None:
            self._wal.drop_skipped()
        message.then()

    # -- a clean stop ----------------------------------------------------------------------------------

    # Whatever a replica has acknowledged may be committed. If its last snapshot lacked that, the next program
    # would run it. So from the wish to stop on, it takes no new command, and waits for those in its log.

    def may_stop(self) -> bool:
        core = self._core
        if self._progress is None or self._progress[0] != self._known_indexes():
            self._progress = self._known_indexes(), self.now()
            self._commit_delay.end()
            core.heartbeat()  # it tells the commit index also to peers that take no more entries
            self._drive()
        return core.delivered_index == core.commit_index and not self._awaits_commits()

    def _known_indexes(self) -> list[Index]:
        """Returns the commit index, and on a leader how much of it each live peer can be told."""
        core = self._core
        live = (peer.match_index for peer in core.progress.values() if peer.is_live and peer.sender is None)
        return [core.commit_index, *(min(core.commit_index, index) for index in live)]

    def _awaits_commits(self) -> bool:
        """Whether this log has commands that are not committed, or a peer may have some and not know."""
        core = self._core
        if self._progress is None or self.now() - self._progress[1] >= self._patience_seconds:
            return False
        if self._progress[0] != (known := self._known_indexes()) or min(known) < core.commit_index:
            return True
        entries = core.log.slice(core.commit_index + 1, core.last_index)
        return any(kind == EntryKind.COMMAND for _, kind, _ in entries)

    def _step(self, sender: Address, message: object) -> None:
        if self._progress is not None and type(message) is AppendEntries:
            known = max(0, self._core.last_index - message.prev_index)
            if any(kind == EntryKind.COMMAND for _, kind, _ in message.batch.entries[known:]):
                return  # as if it were lost
        super()._step(sender, message)

    def _propose(self, message: Propose) -> None:
        if self._progress is None or message.tickets:  # a forwarder repeats its own for the next leader
            super()._propose(message)

    def _must_wait(self, message: object) -> bool:
        return (type(message) is TransferLeadership and self._awaits_commits()) or super()._must_wait(message)

    def on_stop(self) -> None:
        try:
            self._leave_snapshot()
        except (Unstorable, DiskFull) as error:
            self._storage.abandon_snapshot()
            remedy = "start the same program again, and stop it cleanly before you change a command"
            log.warning("event=stopped_without_snapshot reason=%r remedy=%r", str(error), remedy)
        finally:
            super().on_stop()

    def _leave_snapshot(self) -> None:
        core, storage = self._core, self._storage
        if (state := self._last_state()) is None or state[0] < core.snapshots.index:
            return
        index, slices = state
        if index == core.snapshots.index and not isinstance(storage, WriteAheadLog | MemoryStorage):
            return  # a storage of the user's need not be able to replace a snapshot
        term = core.log.term_at(index)
        assert term is not None, f"a snapshot at {index} of a log from {core.log.first_index}"
        storage.begin_snapshot(index, term, core.configurations.at(index).encode())
        for data in filter(None, slices):
            storage.append_snapshot(data)
        storage.commit_snapshot(replaces_log=False)
