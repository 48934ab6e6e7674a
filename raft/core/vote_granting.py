"""How a node answers requests for votes. The messages of elections have their own rules for terms.

May know the core and the vote messages. candidate.py counts the answers.
"""

from collections.abc import Callable
from typing import Any

from raft.core.entries import NodeId
from raft.core.label import Label
from raft.core.messages import PreVoteResponse, Removed, RequestPreVote, RequestVote, VoteResponse
lazy from raft.core.core import Core


def on_request_pre_vote(core: Core, sender: NodeId, message: RequestPreVote, label: Label | None) -> None:
    """Answer whether this node would vote for the sender (dissertation 9.6). The answer promises nothing."""
    if is_known_removed(core, sender) or not may_vote(core, message, label):
        return
    is_free = message.term > core.term or (
        message.term == core.term and core.leader_id is None and core.voted_for in (None, sender)
    )
    granted = is_free and core.is_gate_open and core.log.is_up_to_date(message.last_index, message.last_term)
    # A grant carries the term of the request. A refusal carries this node's term, so that a sender that is
    # behind catches up.
    core.send(sender, PreVoteResponse(message.term if granted else core.term, granted))
    if granted:
        core.dispatch(sender, message)  # if this node is a pre-candidate too, it may yield to the sender


def on_pre_vote_response(core: Core, sender: NodeId, message: PreVoteResponse, label: Label | None) -> None:
    if message.term > core.term and not message.granted:
        core.become_follower(message.term, None)
    else:
        core.dispatch(sender, message)


def on_request_vote(core: Core, sender: NodeId, message: RequestVote, label: Label | None) -> None:
    if is_known_removed(core, sender) or not may_vote(core, message, label):
        return
    if message.term > core.term:
        if not core.is_gate_open and not message.transfer:
            # Ignore the request, including its term, which would make the live leader step down (dissertation
            # 4.2.3).
            return
        core.become_follower(message.term, None)
    # Grant one vote in a term, to the first candidate that asks, and repeat it if that candidate asks again
    # (Raft §5.2). The candidate's log must be up to date (§5.4.1).
    granted = (
        message.term == core.term
        and (core.voted_for == sender or (core.voted_for is None and core.leader_id is None))
        and core.log.is_up_to_date(message.last_index, message.last_term)
    )
    if granted:
        core.voted_for = sender
    core.send_after_sync(sender, VoteResponse(core.term, granted))


def on_vote_response(core: Core, sender: NodeId, message: VoteResponse, label: Label | None) -> None:
    if message.term > core.term:
        core.become_follower(message.term, None)
    elif message.term == core.term:
        core.dispatch(sender, message)


def may_vote(core: Core, request: RequestPreVote | RequestVote, label: Label | None) -> bool:
    """Whether this node's data directory may vote in the sender's election. storages.py has the rule."""
    storages = core.storages
    if storages.is_named_by(label):
        return True  # the candidate names this storage id, which the local log may not have yet
    if core.founding.is_open and storages.records and storages.own_id:
        is_named = storages.is_named_voter or storages.is_named_in(core.configuration)
        if not is_named and request.last_index > core.last_index:
            # Without a recorded storage id, a founder votes only while the cluster is being created,
            # and not for a candidate that has a longer log.
            return False
    return core.is_same_member(core.configuration)


def is_known_removed(core: Core, sender: NodeId) -> bool:
    """True if the sender's removal is committed. It is then notified, and gets no vote (dissertation 4.2.3).

    Any other node may ask for votes, even if it is not a member: the configuration here may be old (4.1).
    """
    if sender not in core.configuration.removed or sender not in core.committed_configuration.removed:
        return False
    core.send(sender, Removed(core.term))
    return True


def on_removed(core: Core, sender: NodeId, message: Removed, label: Label | None) -> None:
    """The cluster has removed this node. That is final, because names are never used again."""
    core.note_removed()


HANDLERS: dict[type, Callable[[Core, NodeId, Any, Label | None], None]] = {
    RequestPreVote: on_request_pre_vote,
    PreVoteResponse: on_pre_vote_response,
    RequestVote: on_request_vote,
    VoteResponse: on_vote_response,
    Removed: on_removed,
}
