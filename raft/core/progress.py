"""What a leader knows of one peer, and the rule for when to send it an append. Knows no messages.

PROBE: the leader looks for the place where the logs meet, with one append at a time. REPLICATE: the place is
known. Appends leave without waiting for answers, within a window (dissertation 10.2.1, 10.2.2). SNAPSHOT: the
peer needs entries that are compacted away. No append leaves until the peer holds the snapshot.
"""

from collections import deque
from enum import Enum
from typing import Final

from raft.core.entries import Index
from raft.core.raft_config import RaftConfig
from raft.core.snapshot_sender import SnapshotSender

# A peer that answers heartbeats, but no append for this many election timeouts, counts as silent: another
# leader may reach it. The largest append may take this long. With timeouts of 200 ms that is 2 minutes,
# enough for 8 MiB over a link of 70 kB/s.
STALLED_TIMEOUTS: Final = 600


class ProgressState(Enum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Inflights:
    """Appends on their way to one peer, in log order, and their bytes."""

    __slots__ = ("_appends", "_max_bytes", "_max_messages", "bytes", "has_room")

    def __init__(self, max_messages: int, max_bytes: int) -> None:
        self._appends: deque[tuple[Index, int]] = deque()  # (last index, bytes) of each
        self._max_messages = max_messages
        self._max_bytes = max_bytes
        self.bytes = 0  # the sum over _appends
        # May another append with entries leave? Only the last append that was added may exceed the window. A
        # flag, because it is read more often than it changes.
        self.has_room = True

    def __len__(self) -> int:
        return len(self._appends)

    def add(self, last_index: Index, size_bytes: int) -> None:
        appends = self._appends
        appends.append((last_index, size_bytes))
        self.bytes += size_bytes
        self.has_room = len(appends) < self._max_messages and self.bytes < self._max_bytes

    def release_through(self, match_index: Index) -> None:
        appends = self._appends
        while appends and appends[0][0] <= match_index:
            self.bytes -= appends.popleft()[1]
        self.has_room = len(appends) < self._max_messages and self.bytes < self._max_bytes

    def close(self) -> None:
        """Leaves no room until clear(): a probe is on its way, and nothing follows it."""
        self.has_room = False

    def clear(self) -> None:
        self._appends.clear()
        self.bytes = 0
        self.has_room = True


class Progress:
    """Owned by one leader; exists as long as its leadership."""

    __slots__ = (
        "_stalled_timeouts",
        "catch_up_index",
        "commit_index_sent",
        "inflights",
        "is_active",
        "is_attended",
        "is_late",
        "match_index",
        "next_index",
        "priority",
        "read_round",
        "sender",
        "state",
        "verify_due",
        "was_active",
    )

    def __init__(self, next_index: Index, config: RaftConfig, *, is_active: bool) -> None:
        self.state = ProgressState.PROBE
        self.match_index: Index = 0  # the peer has all entries up to here on disk; never decreases
        self.next_index: Index = next_index  # always > match_index
        self.inflights = Inflights(config.max_inflight_messages, config.max_inflight_bytes)
        self.verify_due = False  # not SNAPSHOT: send an append, even an empty one, to detect lost ones
        self.commit_index_sent: Index = 0  # the highest sent in an append, which may have been lost
        self.read_round = 0  # highest round of heartbeats that the peer answered; never decreases
        self.is_active = is_active  # heard since the last check_quorum
        self.was_active = False  # heard in the election timeout before that
        self.priority = 1  # the peer's election priority, as last reported
        self.is_attended = False  # the peer reported that somebody watches or reads there
        self.is_late = False  # the peer reported that it has many entries left to apply, or lacks room
        self.sender: SnapshotSender | None = None  # never None in SNAPSHOT, always None otherwise
        self.catch_up_index: Index = 0  # the end of the log when it was last sent a snapshot
        self._stalled_timeouts = 0  # election timeouts in which the peer owed answers and gave none

    def wants_append(self, last_index: Index, commit_index: Index) -> bool:
        """Does an append leave for this peer now? The whole rule is here.

        The peer must be sent `commit_index` even without entries. An append that leaves while there is no
        room is empty: what is on its way may be large, and is not sent twice.
        """
        if self.verify_due:
            return True
        if not self.inflights.has_room:
            return False
        if self.state is ProgressState.REPLICATE:
            return self.next_index <= last_index or self.commit_index_sent < commit_index
        return self.state is ProgressState.PROBE

    def note_sent(self, last_index: Index, size_bytes: int, commit_index: Index) -> None:
        """An append that ends at `last_index` leaves. An empty one ends at its previous index."""
        self.verify_due = False
        self.commit_index_sent = commit_index  # a leader's never decreases
        if self.state is ProgressState.PROBE:
            self.inflights.close()
        elif last_index >= self.next_index:
            self.next_index = last_index + 1  # optimistic: the next append does not wait for the answer
            self.inflights.add(last_index, size_bytes)

    def acknowledge(self, match_index: Index) -> bool:
        """The peer holds all entries up to `match_index`. Returns whether that is news."""
        self.is_active = True  # as heard_answer() does
        self._stalled_timeouts = 0
        is_news = match_index > self.match_index
        if is_news:
            self.match_index = match_index
            if match_index + 1 < self.next_index:
                self.inflights.release_through(match_index)
            else:  # the peer has all that it was sent
                self.next_index = match_index + 1
                self.inflights.clear()
                self.verify_due = False  # no answer is missing any more
        # SNAPSHOT ends here, too, once the peer holds all that the snapshot stands for.
        if (
            self.state is not ProgressState.REPLICATE
            and match_index == self.match_index
            and (self.sender is None or match_index >= self.sender.meta.index)
        ):
            self._become_replicate()
        return is_news

    def reject(self, prev_index: Index, resume_index: Index) -> bool:
        """The peer's log does not match at `prev_index`. Returns False if the answer is out of date.

        Entries that matched in this term stay, so a rejection at or below match_index is always late.
        """
        if not self.match_index < prev_index < self.next_index or self.state is ProgressState.SNAPSHOT:
            return False  # late, or about entries that were never sent
        if self.state is ProgressState.PROBE and prev_index != self.next_index - 1:
            return False
        self.become_probe(max(self.match_index + 1, min(prev_index, resume_index)))
        return True

    @property
    def is_live(self) -> bool:
        """Did the peer answer within this election timeout or the last one?"""
        return self.is_active or self.was_active

    def end_timeout(self) -> None:
        """An election timeout has passed. A peer that was silent in it is presumed unreachable, and is sent
        one append at a time. A whole window would be lost, or would wait for its return."""
        self._stalled_timeouts = self._stalled_timeouts + 1 if self._owes_answers() else 0
        if not self.is_active and self.state is ProgressState.REPLICATE:
            self.become_probe(self.match_index + 1)
        elif self.sender is not None and not (
            self.is_live  # a slow disk may keep the peer silent for one timeout
            and self._stalled_timeouts < STALLED_TIMEOUTS
        ):
            self.become_probe(self.match_index + 1)  # otherwise an old snapshot would be kept for it forever
            self._stalled_timeouts = 0  # the peer's disk may be full, and the leader still has its quorum
        self.was_active, self.is_active = self.is_active, False

    def heard_heartbeat(self) -> None:
        """The peer is alive. Its answer does not tell what it has: heartbeats overtake appends and chunks."""
        if self._stalled_timeouts < STALLED_TIMEOUTS:
            self.is_active = True
        self.ask()

    def ask(self) -> None:
        """If the peer owes answers, ask whether messages got lost."""
        if self.sender is not None:
            self.sender.heard_heartbeat()
        elif self._owes_answers():
            self.verify_due = True

    def heard_answer(self) -> None:
        """The peer answered an append or a chunk of a snapshot, so such messages reach it."""
        self.is_active = True
        self._stalled_timeouts = 0

    def _owes_answers(self) -> bool:
        if self.state is ProgressState.REPLICATE:
            return self.match_index + 1 < self.next_index
        return self.sender is not None or not self.inflights.has_room

    def become_probe(self, next_index: Index) -> None:
        self.state = ProgressState.PROBE
        self.next_index = next_index
        self.verify_due = False
        self.sender = None
        self.inflights.clear()

    def become_snapshot(self, sender: SnapshotSender) -> None:
        self.state = ProgressState.SNAPSHOT
        self.sender = sender
        self.verify_due = False
        self.inflights.clear()

    def _become_replicate(self) -> None:
        self.state = ProgressState.REPLICATE
        self.next_index = self.match_index + 1
        self.sender = None
        self.inflights.clear()
