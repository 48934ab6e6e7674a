"""Snapshots in a core: the newest one, when the next one is due, and how far the log may be compacted.

May know the core. This file does no I/O: the replication actor takes, stores, sends and restores the
snapshots, and then reports back.
"""

from collections import deque
from collections.abc import Iterable, Mapping

from raft.core.entries import Index, NodeId, SnapshotMeta
from raft.core.membership import Configuration
from raft.core.messages import InstallSnapshot
from raft.core.progress import Progress
from raft.core.ready import ReceivedChunk, SnapshotWork
from raft.core.snapshot_receiver import SnapshotReceiver
lazy from raft.core.core import Core

# A restart reads the newest snapshot and applies the log after it. Applying an entry takes several times as
# long as restoring a key. So the next snapshot is due long before the log is as large as the last snapshot.
SNAPSHOT_BYTES_PER_LOG_BYTE = 4
SNAPSHOT_BYTES_PER_LOG_BYTE_AT_LOW_LOAD = 8  # under low write load, when a snapshot delays no client
# Large entries replay almost as fast as a snapshot of their size restores. So under load the log must also be
# as large as the snapshot, with this many extra bytes counted for each entry.
ENTRY_COST_BYTES = 1024
# The entries that stay although a snapshot covers them (trailing entries) may use 1/TAIL_SHARE of
# max_log_bytes, since entries may be large.
TAIL_SHARE = 4
FREE_BYTES_PER_SNAPSHOT_BYTE = 3  # the free disk space needed to let the log exceed max_log_bytes


class Snapshots:
    """The snapshot state of one core, which owns it."""

    __slots__ = (
        "_begun",
        "_chunks",
        "_core",
        "_installed",
        "_older",
        "_received",
        "_tail",
        "damaged_index",
        "free_bytes",
        "has_work",
        "holds_back",
        "index",
        "is_applier_behind",
        "is_restoring",
        "is_short_of_room",
        "log_bytes",
        "newest",
        "purge_index",
        "receiver",
        "replay_end",
        "state_bytes",
    )

    def __init__(self, core: Core, newest: SnapshotMeta | None, replay_end: Index) -> None:
        self._core = core
        self.newest = newest  # the newest snapshot that is durable here
        self.index: Index = 0 if newest is None else newest.index  # the last entry that `newest` covers
        self.replay_end = replay_end  # the commit index at the start; entries up to here are a replay
        # Older snapshots whose next entries are in the log, oldest first: (index, bytes of log up to the next
        # snapshot).
        self._older: deque[tuple[Index, int]] = deque()
        self.log_bytes = 0  # the size of the entries handed to the applier since the newest snapshot
        # The index of a snapshot, and where its trailing entries begin; see _tail_index().
        self._tail: tuple[Index, Index] = (0, 0)
        # The snapshot that is being taken: its index, and log_bytes when it was begun.
        self._begun: tuple[Index, int] = (0, 0)
        self.receiver = SnapshotReceiver(core)
        self.is_restoring = False  # the state machine does not hold the installed snapshot yet
        self.is_applier_behind = False  # the state machine has enough to apply for now
        # True while committed entries are withheld, because is_restoring or is_applier_behind is set.
        self.holds_back = False
        # The disk is nearly full: no entries are kept only because a peer might need them later.
        self.is_short_of_room = False
        self.purge_index: Index = 0  # an operator wants the log up to here removed, without trailing entries
        self.damaged_index: Index = 0  # entries up to here are unreadable, so none are kept for peers
        self.free_bytes = 0  # the free space on the disk
        self.state_bytes = 0  # the state's size, from the applier's last StateSize
        # Work for the next Ready.
        self._received: list[ReceivedChunk] = []
        self._installed: SnapshotMeta | None = None
        self._chunks: list[tuple[NodeId, InstallSnapshot]] = []
        self.has_work = False  # whether _received, _installed or _chunks has something

    @property
    def awaits_installation(self) -> bool:
        """Was a snapshot received whole, and not given to storage yet?"""
        return self._installed is not None

    def durable_commit_index(self, saved_index: Index) -> Index:
        """The commit index for the hard state; `saved_index` is the one on disk now.

        The index must not exceed what is durable. The hard state is written before the entries or the
        snapshot of the same turn. After a power failure in between, a higher index would mark the old entries
        as committed.
        """
        if self._installed is not None:
            return saved_index
        return min(self._core.commit_index, self._core.log.stable_index)

    # -- for Ready -------------------------------------------------------------------------------------

    def take_work(self) -> SnapshotWork:
        work = SnapshotWork(self._received, self._installed, self._chunks)
        self._received, self._installed, self._chunks = [], None, []
        self.has_work = False
        return work

    def add_received(self, chunk: ReceivedChunk) -> None:
        self._received.append(chunk)
        self._note_work()

    def add_chunk(self, to: NodeId, chunk: InstallSnapshot) -> None:
        self._chunks.append((to, chunk))
        self._note_work()

    def _note_work(self) -> None:
        self.has_work = self._core.upcoming.has_events = True

    # -- snapshots of this node's own state ------------------------------------------------------------

    def may_take(self) -> bool:
        """False while a leader's snapshot is about to replace the state."""
        return not (self.receiver.is_under_way or self.is_restoring)

    def is_due(self, *, is_load_low: bool = False) -> bool:
        """Whether the log has reached a fraction of the last snapshot's size (dissertation 5.1.2).

        So the work for snapshots stays in proportion to the work for the log, however large the state is. And
        a restart takes a time in proportion to the size of the state.

        No snapshot is due while a restarted node replays its log: it would delay the node, and soon be
        outdated.
        """
        if self._core.delivered_index < self.replay_end:
            return False
        config = self._core.config
        entries = self._core.delivered_index - self.index
        if self.log_bytes >= self._most_log_bytes():
            return entries > 0 and self.may_take()
        is_long = is_load_low and self.log_bytes - self._grown_bytes() >= config.max_log_bytes
        if entries < (1 if is_long else config.snapshot_interval_entries):
            return False
        size_bytes = self._newest_bytes()
        if is_load_low:
            least_bytes = size_bytes // SNAPSHOT_BYTES_PER_LOG_BYTE_AT_LOW_LOAD
        else:
            least_bytes = max(
                size_bytes // SNAPSHOT_BYTES_PER_LOG_BYTE, size_bytes - entries * ENTRY_COST_BYTES
            )
        return self.log_bytes >= least_bytes and self.may_take()

    def _newest_bytes(self) -> int:
        return 0 if self.newest is None else self.newest.size_bytes

    def _most_log_bytes(self) -> int:
        """The log size at which a snapshot is due in any case.

        That is max_log_bytes, unless the disk has room to let the log grow with the state. Then it is at
        least the size at which a snapshot frees as much space as it writes.
        """
        config, size_bytes = self._core.config, self._newest_bytes()
        if not self._has_room_for(size_bytes):
            return config.max_log_bytes
        grown_bytes = self._grown_bytes()
        return grown_bytes + max(config.max_log_bytes, size_bytes + grown_bytes)

    def _grown_bytes(self) -> int:
        """How much the state has grown since the newest snapshot.

        A new snapshot would only copy that part of the log, and would not free its space.
        """
        has_room = self._has_room_for(self.state_bytes)
        return max(0, self.state_bytes - self._newest_bytes()) if has_room else 0

    def _has_room_for(self, size_bytes: int) -> bool:
        may_grow = self._core.config.log_grows_with_state
        return may_grow and self.free_bytes >= FREE_BYTES_PER_SNAPSHOT_BYTE * size_bytes

    def note_begun(self) -> None:
        """Note that a snapshot has begun, which covers all entries handed to the applier so far."""
        self._begun = (self._core.delivered_index, self.log_bytes)

    def bytes_since_begun(self) -> int:
        """How many bytes of log were handed to the applier since the current snapshot was begun."""
        return self.log_bytes - self._begun[1]

    def note_taken(self, meta: SnapshotMeta) -> None:
        """A snapshot of this node's own state is durable.

        The entries that were handed to the applier while it was written count for the next one.
        """
        assert self.index < meta.index <= self._core.delivered_index, f"{meta} after one at {self.index}"
        index, log_bytes = self._begun
        covered_bytes = log_bytes if index == meta.index else self.log_bytes
        self._older.append((self.index, covered_bytes))
        self.newest, self.index = meta, meta.index
        self.log_bytes -= covered_bytes
        self._core.configurations.compact(meta.index)

    # -- snapshots of a leader -------------------------------------------------------------------------

    def install(self, meta: SnapshotMeta, configuration: Configuration) -> None:
        """Replace the log and the state by a leader's snapshot (Raft figure 13, rules 7 and 8)."""
        core = self._core
        core.restore(meta, configuration)
        self.newest = self._installed = meta
        self.index = meta.index
        self._note_work()
        self._older.clear()
        self.log_bytes = 0
        self.is_restoring = self.holds_back = True

    def note_restored(self, index: Index) -> None:
        """The state machine holds the installed snapshot at `index`."""
        if index == self.index:
            self.is_restoring, self.holds_back = False, self.is_applier_behind

    def note_applier(self, *, is_behind: bool) -> None:
        """Note whether the state machine has more to apply than fits in one turn, or has caught up."""
        self.is_applier_behind, self.holds_back = is_behind, is_behind or self.is_restoring

    # -- compaction ------------------------------------------------------------------------------------

    def compaction_index(
        self, progress: Mapping[NodeId, Progress], readers: Iterable[tuple[Index, bool]] = ()
    ) -> Index:
        """Up to which index the log may be compacted. `progress` is a leader's, and empty in other roles.

        A few entries before the newest snapshot stay, for peers that are only a little behind. Entries that
        live peers need stay, too, but none from before the second newest snapshot. While a peer catches up
        with the help of a snapshot, up to max_log_bytes stay. Otherwise it might need another snapshot at
        once.

        `readers`, such as archivers, are pairs: the index after which the reader needs the log, and whether
        it keeps up. As much log stays for them as for a peer that catches up. A reader that keeps up always
        holds the log, because it may get its next entries from another node and then need those that are left
        here. Any other reader holds nothing if it needs more than that amount, or would delay a purge.
        """
        wanted = self.index if self.is_short_of_room else self._tail_index()
        wanted = max(wanted, min(self.purge_index, self.index))
        previous = self._older[-1][0] if self._older else 0
        for peer in progress.values():
            if not peer.is_live:
                continue
            held = peer.match_index if peer.sender is None else peer.sender.meta.index
            is_catching_up = peer.match_index < peer.catch_up_index
            oldest = min(previous, self._oldest_affordable()) if is_catching_up else previous
            wanted = min(wanted, max(held, oldest))
        for held, keeps_up in () if self.is_short_of_room else readers:
            oldest = max(self._core.log.snapshot_index, min(previous, self._oldest_affordable()))
            if keeps_up or held >= max(oldest, self.purge_index):
                wanted = min(wanted, max(held, oldest))
        return max(wanted, min(self.damaged_index, self.index), self._core.log.snapshot_index)

    def _tail_index(self) -> Index:
        """The index before the trailing entries, which stay although the newest snapshot covers them."""
        if self._tail[0] != self.index:
            config = self._core.config
            most_bytes = config.max_log_bytes // TAIL_SHARE
            self._tail = (
                self.index,
                self._core.log.tail_before(self.index, config.trailing_entries, most_bytes),
            )
        return self._tail[1]

    def _oldest_affordable(self) -> Index:
        """The index of the oldest snapshot after which the log has no more than max_log_bytes."""
        oldest, size_bytes = self.index, 0
        for index, log_bytes in reversed(self._older):
            size_bytes += log_bytes
            if size_bytes > self._most_log_bytes():
                break
            oldest = index
        return oldest

    def note_compacted(self) -> None:
        """Forget the older snapshots whose next entries are compacted away, except the last of those."""
        older, first = self._older, self._core.log.snapshot_index
        while older and (older[1][0] if len(older) > 1 else self.index) <= first:
            older.popleft()

    def in_use(self, progress: Mapping[NodeId, Progress]) -> frozenset[Index]:
        """The indexes of the snapshots that are being sent."""
        return frozenset(peer.sender.meta.index for peer in progress.values() if peer.sender is not None)
