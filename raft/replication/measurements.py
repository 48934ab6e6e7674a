"""The counters and timings of a replication actor, for operators. The times are passed in."""

from collections.abc import Sequence
from typing import Final

from actors.histogram import Histogram, RecentHistogram
from raft.core import Core
from raft.core.entries import Index, NodeId, Term
from raft.core.messages import AppendEntries
from raft.replication.tickets_by_index import Tickets

# An append that has no answer after this time was lost, or its peer is gone. The next one is measured.
LOST_SECONDS: Final = 5.0


class Measurements:
    """Owned by one replication actor."""

    def __init__(self) -> None:
        self.syncs = RecentHistogram()
        self.snapshots = Histogram()
        self.written_bytes = 0  # of entries, to the log
        self.refused_count = 0  # commands of clients that were not proposed
        self._leader_changes = 0
        self._led_term: Term = 0  # the last term whose leader this node knew
        # One append for each heartbeat is measured, which is enough to sample the round trips.
        self.is_append_due = False  # the next one that leaves is measured
        # By peer: the last index and the send time of the measured append, until it is answered.
        self.awaited: dict[NodeId, tuple[Index, float]] = {}
        self._round_trips: dict[NodeId, RecentHistogram] = {}

    def note_leader(self, term: Term) -> None:
        """This node knows the leader of `term`. A term has at most one."""
        if term > self._led_term:
            self._led_term = term
            self._leader_changes += 1
            self.awaited.clear()

    def note_appends(self, messages: Sequence[tuple[NodeId, object]], now: float) -> None:
        """Starts to time the appends among these outgoing messages. Called while `is_append_due`."""
        for peer, message in messages:
            if type(message) is AppendEntries and message.batch.entries:
                self.is_append_due = False
                if peer not in self.awaited or now - self.awaited[peer][1] > LOST_SECONDS:
                    self.awaited[peer] = message.batch.last_index, now

    def note_answer(self, peer: NodeId, match_index: Index, now: float) -> None:
        """The peer has all entries up to `match_index`."""
        if peer in self.awaited and match_index >= self.awaited[peer][0]:
            _, sent_at = self.awaited.pop(peer)
            self._round_trips.setdefault(peer, RecentHistogram()).observe_span(sent_at, now)

    def series(self, core: Core, tickets: Tickets, now: float) -> dict[str, object]:
        """Returns the series by their names."""
        trips = {peer: each for peer, each in self._round_trips.items() if peer in core.configuration.members}
        return {
            "raft_leader_changes_total": self._leader_changes,
            "raft_proposals_total": {
                "committed": tickets.committed_count,
                "abandoned": tickets.abandoned_count,
                "refused": self.refused_count,
            },
            "peer_lag_entries": {
                peer: core.last_index - progress.match_index for peer, progress in core.progress.items()
            },
            "peer_round_trip_seconds": {peer: each.numbers() for peer, each in trips.items()},
            "peer_round_trip_recent_milliseconds": {
                peer: each.recent_milliseconds(now) for peer, each in trips.items()
            },
            "wal_sync_recent_milliseconds": self.syncs.recent_milliseconds(now),
            "wal_sync_seconds": self.syncs.numbers(),
            "wal_written_bytes_total": self.written_bytes,
            "snapshot_seconds": self.snapshots.numbers(),
        }
