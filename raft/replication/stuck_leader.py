"""Decides when a leader steps down whose heartbeats arrive and whose log does not, as behind a wrong MTU.

Pure: reads the core, and is told the time. A transfer is no way out, since its target needs the whole log.
"""

from math import inf
from typing import Final

from raft.core import Core, Role

PATIENCE_SECONDS: Final = 10.0
SLOWEST_BYTES_PER_SECOND: Final = 70_000  # large appends get the time that such a link takes
SKIPPED_CAMPAIGNS: Final = 2  # its log is the longest, so it would win again
MODEST_SECONDS: Final = 600.0  # in which it claims no priority: as a follower, it looks healthy


class StuckLeader:
    """Owned by the replication actor."""

    def __init__(self, core: Core) -> None:
        self._core = core
        # The term, the result of _needed() and the received bytes of snapshots, for which `_due_at` was set.
        self._stored = 0, 0, 0
        self._due_at: float | None = None
        # Doubles until this node commits as a leader: if all links are slow, a new leader only begins anew.
        self._patience_seconds = PATIENCE_SECONDS
        self._skips: list[int] = []  # the term, once for each campaign that is left to the others
        self._modest_seconds, self._modest_until = MODEST_SECONDS, -inf  # the time doubles with each use

    def gives_up(self, now: float) -> bool:
        """To be called in each election timeout. True if entries have long waited in vain for a quorum."""
        core = self._core
        if core.role is not Role.LEADER:
            return False
        peers = {name: peer for name, peer in core.progress.items() if name in core.configuration.electorate}
        if core.log.term_at(core.commit_index) == core.term:
            self._patience_seconds = PATIENCE_SECONDS
        able = {name for name, peer in peers.items() if peer.is_live}
        senders = [peer.sender for peer in peers.values() if peer.sender is not None]
        needed = self._needed({name: peer.match_index for name, peer in peers.items()})
        stored = core.term, needed, sum(sender.received_bytes for sender in senders)
        # Each chunk of a snapshot is acknowledged, so a slow link shows progress after one of them.
        chunk_seconds = core.config.snapshot_chunk_bytes / SLOWEST_BYTES_PER_SECOND if senders else 0.0
        if core.commit_index == core.last_index or not core.configuration.has_quorum(able):
            self._due_at = None  # nothing waits, or the others could do no better
        elif self._due_at is None or stored != self._stored:
            seconds = max(peer.inflights.bytes for peer in peers.values()) / SLOWEST_BYTES_PER_SECOND
            self._stored, self._due_at = stored, now + self._patience_seconds + seconds
        elif now >= self._due_at + chunk_seconds:
            self._patience_seconds *= 2
            self._skips = [core.term] * SKIPPED_CAMPAIGNS
            self._modest_until = now + self._modest_seconds
            self._modest_seconds *= 2
            return True
        return False

    def _needed(self, matches: dict[str, int]) -> int:
        """Returns a number that changes when a quorum, or a voter that it waits for, has stored more.

        What a minority stores beyond the quorum's index commits nothing.
        """
        core = self._core
        reached = core.configuration.quorum_value({**matches, core.node_id: core.last_index})
        return reached + sum(min(index, reached) for index in matches.values())

    def claims_priority(self, now: float) -> bool:
        return now >= self._modest_until

    def skips_campaign(self) -> bool:
        return bool(self._skips) and self._skips.pop() == self._core.term
