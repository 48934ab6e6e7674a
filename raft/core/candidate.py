"""Pre-candidate and candidate: the first asks whether it would win, the second asks for votes.

May know the core and the vote messages. These are two classes, so that an answer to one question is never
counted for the other.
"""

from collections.abc import Callable
from typing import Any, ClassVar

from raft.core.entries import EntryBatch, Index, NodeId
from raft.core.errors import NotLeader
from raft.core.majority import VoteResult
from raft.core.messages import PreVoteResponse, RequestPreVote, RequestVote, VoteResponse
from raft.core.ready import Role
lazy from raft.core.core import Core


class _Campaigner:
    """The base of both roles: counts answers, and refuses proposals and reads."""

    __slots__ = ("_core", "denied", "granted")

    def __init__(self, core: Core) -> None:
        self._core = core
        # Sets, not counters: the same answer may come twice. The node's own vote counts like any other.
        self.granted: set[NodeId] = {core.node_id}
        self.denied: set[NodeId] = set()

    def retire(self) -> None:
        """Nothing to do: no request waits for a candidate."""

    def propose(self, bodies: list[bytes]) -> Index:
        raise NotLeader(None)

    def read_index(self, context: int) -> None:
        raise NotLeader(None)

    def has_work(self) -> bool:
        return False

    def collect(self, unpersisted: EntryBatch | None) -> None:
        """Nothing to do: begin() has sent all messages."""

    def _count(self, sender: NodeId, granted: bool) -> VoteResult:
        if granted:
            self.granted.add(sender)
        elif sender not in self.granted:
            self.denied.add(sender)
        return self._result()

    def _result(self) -> VoteResult:
        return self._core.configuration.vote_result(self.granted, self.denied)

    def _other_voters(self) -> list[NodeId]:
        return sorted(self._core.configuration.electorate - {self._core.node_id})


class PreCandidate(_Campaigner):
    """Asks whether it would win, before it raises any term (dissertation 9.6). Owned by the core."""

    __slots__ = ()
    role = Role.PRE_CANDIDATE

    def begin(self) -> None:
        core = self._core
        if self._result() is VoteResult.WON:
            core.start_election()
            return
        question = RequestPreVote(core.term + 1, core.log.last_index, core.log.last_term)
        for node_id in self._other_voters():
            core.send(node_id, question)

    def on_pre_vote_response(self, sender: NodeId, message: PreVoteResponse) -> None:
        core = self._core
        if message.term != core.term + (1 if message.granted else 0):
            return  # an answer to a campaign of an earlier term
        result = self._count(sender, message.granted)
        if result is VoteResult.WON:
            core.start_election()
        elif result is VoteResult.LOST:
            core.become_follower(core.term, None)

    def on_request_pre_vote(self, sender: NodeId, message: RequestPreVote) -> None:
        """A rival campaigns at the same time. The node with the newer log goes on, and this one may make way.
        If the logs are equal, the higher name decides.

        Otherwise both could become candidates of one term and split the votes. That costs an election
        timeout, and with a round trip of 125 ms it would happen after most crashes. The messages of a link
        arrive in order, so each of two rivals receives the other's request before its grant.

        This node only gives up its own campaign. It has answered like any other voter (dissertation 9.6): a
        refusal could keep the only node that reaches a quorum from leading. Raft §5.2 warns of ranks among
        candidates, because a node that tries again too soon undoes progress. A pre-candidate undoes nothing:
        it raises no term. If the rival fails, this node campaigns again after its next timeout. A node of
        higher priority that makes way is handed the leadership soon after.
        """
        core = self._core
        rival = (message.last_term, message.last_index, sender)
        # A request for this term or an older one is not from a rival: its sender is new or behind.
        if (
            message.term > core.term
            and rival > (core.log.last_term, core.log.last_index, core.node_id)
            and core.configuration.may_campaign(sender)
        ):
            core.become_follower(core.term, None)

    handlers: ClassVar[dict[type, Callable[[Any, NodeId, Any], None]]] = {
        PreVoteResponse: on_pre_vote_response,
        RequestPreVote: on_request_pre_vote,
    }


class Candidate(_Campaigner):
    """Asks for votes in a new term, in which it has voted for itself. Owned by the core."""

    __slots__ = ("_is_transfer",)
    role = Role.CANDIDATE

    def __init__(self, core: Core, *, is_transfer: bool) -> None:
        super().__init__(core)
        self._is_transfer = is_transfer  # the leader asked for this campaign (dissertation 3.10)

    def begin(self) -> None:
        core = self._core
        if self._result() is VoteResult.WON:
            core.become_leader(self.granted)
            return
        # After the sync: the node's own vote counts only once a crash cannot undo it.
        question = RequestVote(core.term, core.log.last_index, core.log.last_term, self._is_transfer)
        for node_id in self._other_voters():
            core.send_after_sync(node_id, question)

    def on_vote_response(self, sender: NodeId, message: VoteResponse) -> None:
        core = self._core
        result = self._count(sender, message.granted)
        if result is VoteResult.WON:
            core.become_leader(self.granted)
        elif result is VoteResult.LOST:
            core.become_follower(core.term, None)

    handlers: ClassVar[dict[type, Callable[[Any, NodeId, Any], None]]] = {VoteResponse: on_vote_response}
