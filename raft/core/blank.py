"""The rules for a node that has no data, and asks the other members before it votes.

A node is *blank* from a start with an empty log until it takes part. Either it is new, or its disk was lost.
It must not found a second cluster beside the one that it has forgotten. So, while a node is blank:

1. As one of the first members of a cluster, it neither votes nor campaigns until all the others have answered
   it. The core's owner may let a new cluster begin without members that it has never reached.
2. It takes entries and terms only from members that have answered it.
3. A member that knows another storage id for its name refuses it. Then the node is no longer one of the first
   members. It waits until it is given the lost member's place; until then, no member answers it.
4. A member with another cluster id never lets it in. So no second cluster begins beside a restored one.
5. A member whose founding is committed says so, at the endpoint in this node's label. Then this directory
   never founds a cluster (founding.py).

A founder with only the snapshot of a restore is blank, too, until it takes part or hears of a committed
founding. Only one under its own cluster id counts, and silent members do not hold it up for long: the cluster
that it replaces may still run.

None of this applies to a node without a storage id, or to one that finds its own in a configuration: its disk
is the one that the members know.

The question is a pre-vote for term 0. Its answer changes nothing, every version answers it, and only nodes
that are let in get one. May know the core and its messages.
"""

from collections.abc import Callable
from typing import Final

from raft.core.entries import NodeId
from raft.core.label import Label
from raft.core.membership import PENDING
from raft.core.messages import AppendEntries, PreVoteResponse, Removed, RequestPreVote, RequestVote
from raft.core.ready import Right
lazy from raft.core.core import Core

QUESTION: Final = RequestPreVote(0, 0, 0)
_ELECTION: Final = (RequestPreVote, PreVoteResponse, RequestVote)

_Step = tuple[NodeId, object, int | None, Label | None]  # the arguments of Core.step()


def note_refused(core: Core) -> None:
    """A member knows another storage id for the name of this empty node. So it waits to be added."""
    core.storages.change_right(Right.JOINED)
    if core.configuration.members:
        core.become_follower(core.term, None)
        core.forget_founders()
    unheard = set() if core.blank is None else core.blank.unheard
    core.blank = Blank(core)
    core.blank.unheard |= unheard


def blank_of(core: Core) -> Blank | None:
    """Returns the state of a core that starts blank, and None for any other."""
    first, storages = core.configuration, core.storages
    is_restored = first.founding == PENDING and storages.right is Right.NEW
    if not storages.own_id or (core.last_index and not is_restored) or storages.is_named_in(first):
        return None
    if core.term and not storages.records:
        return None
    must_ask = core.node_id in first.voters and len(first.members) > 1
    return Blank(core) if must_ask or not first.members else None


class Blank:
    """`Core.blank`, until the node has taken part. The core's owner calls ask() and release()."""

    __slots__ = (
        "_core",
        "_doubted",
        "_heard",
        "_is_campaign_due",
        "_kept",
        "_last_index",
        "_may_vote",
        "_term",
        "_unanswered",
        "unheard",
    )

    def __init__(self, core: Core) -> None:
        self._core = core
        self._term, self._last_index = core.term, core.last_index
        # The members that have answered this node, and those that have not.
        self._heard = {core.node_id}
        self.unheard = set(core.configuration.members - self._heard)
        self._doubted: set[NodeId] = set()  # without a label, so they cannot say that they have a cluster
        self._may_vote = False  # true only within release(), which knows who is in reach
        # Messages of elections that came while the node may not vote: the last of each kind and sender.
        self._kept: dict[tuple[NodeId, type], _Step] = {}
        self._is_campaign_due = False
        # The last question of a leader that has not answered yet. It asks again only after a heartbeat.
        self._unanswered: _Step | None = None

    @property
    def waits(self) -> bool:
        """True if this node is not one of the first members, and waits to be added."""
        return not self._core.configuration.members

    @property
    def awaited(self) -> set[NodeId]:
        """The nodes that may have data, for all that this one knows."""
        return self.unheard | self._doubted

    def ask(self) -> None:
        """Ask those that have not answered. The owner repeats this, because messages get lost."""
        for node_id in sorted(self.unheard):
            self._core.send(node_id, QUESTION)

    def holds(self, sender: NodeId, message: object, storage_id: int | None, label: Label | None) -> bool:
        """Takes note of a message. Returns True if the core must not act on it now."""
        if self._may_vote or self._core.storages.is_named_by(label):
            return False
        if isinstance(message, (PreVoteResponse, Removed)):
            self._heard.add(sender)
        if sender in self._heard:
            self.unheard.discard(sender)
        else:
            self.unheard.add(sender)  # it may have joined after this disk was lost
        if label is None and self._core.storages.records:
            if isinstance(message, RequestPreVote | RequestVote) and not message.last_index:
                self._doubted.discard(sender)
            elif isinstance(message, PreVoteResponse) and not message.granted and message.term > self._term:
                self._doubted.add(sender)  # until it campaigns with an empty log
        if message == QUESTION:
            if self.waits and self._core.storages.right is not Right.JOINED:
                # It may be a first member that was not told so. The others would wait for it forever.
                self._core.send(sender, PreVoteResponse(0, True))
            return self.waits
        if isinstance(message, _ELECTION):
            if not self.waits:
                self._kept[sender, type(message)] = sender, message, storage_id, label
            return True
        if sender not in self._heard and isinstance(message, AppendEntries) and not message.batch.entries:
            self._unanswered = sender, message, storage_id, label
        return sender not in self._heard

    def holds_campaign(self) -> bool:
        """Takes note of an election timeout. Returns True if the core must not act on it now."""
        self._is_campaign_due = not self._may_vote
        return self._is_campaign_due

    def release(self, is_in_reach: Callable[[NodeId], bool]) -> None:
        """Let the core act on what need not be held any more. To be called before each ready()."""
        core = self._core
        if self._unanswered is not None and self._unanswered[0] in self._heard:
            core.step(*self._unanswered)
            self._unanswered = None
        if not any(map(is_in_reach, self.awaited)):
            self._may_vote = True
            for step in self._kept.values():
                core.step(*step)
            if self._is_campaign_due and core.term == self._term:
                core.campaign()
            self._kept.clear()
            self._may_vote = False
        if core.term > self._term or core.last_index > self._last_index or not (self.awaited or self.waits):
            core.blank = None  # it has taken part and remembers that, or all have let it in
