"""Linearizable reads at a leader: a quorum confirms that it still leads (dissertation 6.4).

May know the core, its leader and the peers' progress. Followers ask the leader for a read index, too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raft.core.entries import Index, NodeId
from raft.core.errors import Overloaded
from raft.core.messages import ReadIndexRefused, ReadIndexRequest, ReadIndexResponse
from raft.core.thrifty_leader import fewest_to_ask

if TYPE_CHECKING:
    from raft.core.core import Core
    from raft.core.leader import Leader

# The node that asked and its number for the read: a follower, or None for this node itself.
ReadOrigin = tuple[NodeId | None, int]


class ReadRounds:
    """Owned by one leader. A round is a number that all heartbeats carry, and that their answers repeat.

    At most one round is under way. Reads that arrive meanwhile wait for the next one.
    """

    __slots__ = ("_asked", "_core", "_few", "_has_spared", "_leader", "_read_index", "round", "waiting")

    def __init__(self, core: Core, leader: Leader) -> None:
        self._core = core
        self._leader = leader
        self.round = 0  # the last one that was sent; never decreases
        self._read_index: Index = 0  # the commit index when that round began
        self._has_spared = False  # it was sent to no more peers than a quorum needs
        self._few: list[NodeId] = []  # these peers; empty if they are to be chosen anew
        # Dicts serve as ordered sets: a follower may ask twice.
        self._asked: dict[ReadOrigin, None] = {}  # the round under way confirms these
        self.waiting: dict[ReadOrigin, None] = {}  # the next round confirms these

    def ask(self, context: int) -> None:
        """Take a read of this node itself. Raises Overloaded."""
        limit = self._core.config.max_waiting_reads
        if len(self.waiting) >= limit:
            raise Overloaded(len(self.waiting) + 1, limit)
        self.waiting[(None, context)] = None

    def on_request(self, sender: NodeId, message: ReadIndexRequest) -> None:
        core = self._core
        if len(self.waiting) >= core.config.max_waiting_reads:
            core.send(sender, ReadIndexRefused(core.term, message.context))
        else:
            self.waiting[(sender, message.context)] = None

    def may_begin(self) -> bool:
        """Step 1: a leader knows what is committed once an entry of its own term is."""
        core = self._core
        return not self._asked and core.log.term_at(core.commit_index) == core.term

    def begin(self) -> None:
        """Steps 2 and 3: note the commit index, then find out whether another node leads by now.

        The round has a new number, so that no answer to an earlier heartbeat confirms these reads.
        """
        core = self._core
        self._asked, self.waiting = self.waiting, {}
        self.round += 1
        self._read_index = core.commit_index
        # While entries are under way, any peer may be busy with its disk: ask all, and use the first answers.
        self._has_spared = core.config.thrifty_entries > 0 and core.log.last_index == core.commit_index
        if self._has_spared:
            peers = self._leader.progress
            if not self._few or peers[self._few[0]].send_delay_entries:
                self._few = fewest_to_ask(core, peers)
            self._leader.heartbeat(self._few)
        else:
            self._leader.heartbeat()
        self.confirm()

    @property
    def spared_round(self) -> int:
        """The round under way, if some peers were not asked to confirm it, and 0 otherwise."""
        return self.round if self._asked and self._has_spared else 0

    def ask_all(self) -> None:
        """Ask the other peers, too: those that were chosen are silent."""
        if self.spared_round:
            self._has_spared, self._few = False, []
            self._leader.heartbeat()

    def follow_configuration(self) -> None:
        self._few = []
        self.confirm()  # the remaining members may all have answered already

    def confirm(self) -> None:
        """Answer the reads of the round under way, if a quorum has answered that round."""
        if not self._asked:
            return
        core = self._core
        rounds = {node_id: progress.read_round for node_id, progress in self._leader.progress.items()}
        rounds[core.node_id] = self.round
        if core.configuration.quorum_value(rounds) < self.round:
            return
        asked, self._asked = self._asked, {}
        core.grant_reads([context for origin, context in asked if origin is None], self._read_index)
        for origin, context in asked:
            if origin is not None:
                core.send(origin, ReadIndexResponse(core.term, context, self._read_index))
                self._leader.send_rest_to(origin)  # a client waits there for the entries that it lacks

    def refuse_all(self) -> None:
        """Leadership is lost, and nothing confirms these reads any more."""
        core = self._core
        for origin, context in [*self._asked, *self.waiting]:
            if origin is None:
                core.refuse_reads([context])
            else:
                core.send(origin, ReadIndexRefused(core.term, context))
