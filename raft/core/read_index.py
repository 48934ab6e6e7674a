"""Linearizable reads at a leader: a quorum confirms that it still leads (dissertation 6.4).

May know the core, its leader and the peers' progress. Followers ask the leader for a read index, too.
"""

from raft.core.entries import Index, NodeId
from raft.core.errors import Overloaded
from raft.core.messages import ReadIndexRefused, ReadIndexRequest, ReadIndexResponse
lazy from raft.core.core import Core
lazy from raft.core.leader import Leader

# The node that asked and its number for the read: a follower, or None for this node itself.
ReadOrigin = tuple[NodeId | None, int]


class ReadRounds:
    """Owned by one leader. A round is a number that all heartbeats carry, and that their answers repeat.

    At most one round is under way. Reads that arrive meanwhile wait for the next one.
    """

    __slots__ = ("_asked", "_core", "_leader", "_read_index", "round", "waiting")

    def __init__(self, core: Core, leader: Leader) -> None:
        self._core = core
        self._leader = leader
        self.round = 0  # the last one that was sent; never decreases
        self._read_index: Index = 0  # the commit index when that round began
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
        """Answers at once if this leader and the sender are a quorum, as they are among three voters.

        The request was sent in this term, after its reads began. So it proves as much as the sender's answer
        to a round would: no later leader was elected with its vote before them.
        """
        core = self._core
        if self._knows_commit() and core.configuration.has_quorum({core.node_id, sender}):
            core.send(sender, ReadIndexResponse(core.term, message.context, core.commit_index))
        elif len(self.waiting) >= core.config.max_waiting_reads:
            core.send(sender, ReadIndexRefused(core.term, message.context))
        else:
            self.waiting[(sender, message.context)] = None

    def may_begin(self) -> bool:
        return not self._asked and self._knows_commit()

    def _knows_commit(self) -> bool:
        """Step 1: a leader knows what is committed once an entry of its own term is."""
        core = self._core
        return core.log.term_at(core.commit_index) == core.term

    def begin(self) -> None:
        """Steps 2 and 3: note the commit index, then find out whether another node leads by now.

        The round has a new number, so that no answer to an earlier heartbeat confirms these reads.
        """
        core = self._core
        self._asked, self.waiting = self.waiting, {}
        self.round += 1
        self._read_index = core.commit_index
        # The answers of learners do not count.
        asked = core.configuration.voters | core.configuration.outgoing
        self._leader.heartbeat(filter(asked.__contains__, self._leader.progress))
        self.confirm()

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

    def refuse_all(self) -> None:
        """Leadership is lost, and nothing confirms these reads any more."""
        core = self._core
        for origin, context in [*self._asked, *self.waiting]:
            if origin is None:
                core.refuse_reads([context])
            else:
                core.send(origin, ReadIndexRefused(core.term, context))
