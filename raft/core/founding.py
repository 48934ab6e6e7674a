"""Which cluster a log belongs to. Each committed founding makes another one, also from the same members.

A log is *open* until it has a founding: it is empty, or has only the snapshot of a restore. The first leader
appends a configuration with the founders' storage ids and a founding id, and takes no command before that
is committed. A node is *bound* once it knows of that commit. Until then its log has nothing of value, and it
gives the founding up for another leader's. Bound nodes with different founding ids ignore each other.

The founding id is empty if an earlier release has founded the cluster, or if the founders had agreed on their
ids beforehand, as nodes with seeds do. May know the core and its messages.
"""

from hashlib import sha256

from raft.core.blank import QUESTION
from raft.core.entries import EntryKind, Index, NodeId
from raft.core.label import Label
from raft.core.membership import PENDING, Configuration
from raft.core.messages import FROM_LEADERS, Message
from raft.core.ready import Dispute, Right, Role
lazy from raft.core.core import Core


class Founding:
    """Owned by one core."""

    __slots__ = ("_core", "_is_bound", "_was_alone", "is_displaced")

    def __init__(self, core: Core, initial: Configuration) -> None:
        self._core = core
        self._is_bound = False
        self._was_alone = initial.members == {core.node_id}
        self.is_displaced = False  # see meet_leader()

    @property
    def is_open(self) -> bool:
        core = self._core
        return core.configurations.is_initial_only or core.configuration.founding == PENDING

    @property
    def is_bound(self) -> bool:
        """A restart may forget a commit. But only no-ops follow a founding before it is committed."""
        if not self._is_bound and not self.is_open:
            core, index = self._core, self._index()
            self._is_bound = index <= core.commit_index
            # Founders without any ids do not hold their commands back, so theirs prove nothing.
            if not self._is_bound and (core.configuration.founding or core.storages.own_id):
                later = core.log.slice(index + 1, core.last_index)
                self._is_bound = any(kind != EntryKind.NOOP for _, kind, _ in later)
        return self._is_bound

    @property
    def holds_commands(self) -> bool:
        """Must this leader commit the founding before it takes a command?"""
        core = self._core
        return not self.is_bound and core.role is Role.LEADER and bool(core.configuration.founding)

    def _index(self) -> Index:
        """The index of the founding's entry, or of the snapshot that stands for it."""
        history = self._core.configurations
        base_index = history.base_index
        if base_index and history.at(base_index).founding != PENDING:
            return base_index
        return history.after(base_index)[0][0]

    def label(self) -> Label:
        """What this node says of itself, without the receiver's id."""
        core = self._core
        founding_id = None if self.is_open else core.configuration.founding
        right = core.storages.right
        may_found = core.blank is not None and right is Right.NEW
        endpoint = core.configuration.addresses.get(core.node_id, "") if may_found else ""
        return Label(founding_id, self.is_bound, right is Right.BY_NAME, self.is_displaced, endpoint=endpoint)

    # -- the founding ----------------------------------------------------------------------------------

    def first_configuration(self) -> Configuration:
        """The first leader's first entry. An absent founder has no id in it, and does not count yet."""
        core, storages, first = self._core, self._core.storages, self._core.configuration
        heard = {node_id: its for node_id, (its, _) in storages.heard.items()}
        told = {**heard, **storages.met, core.node_id: storages.own_id}
        ids = {node_id: its for node_id, its in sorted(told.items()) if its}
        if not (ids and storages.records) or storages.is_named_in(first):
            return first.founded("")
        # Storage ids are random, and a directory leads a term only once.
        founding_id = sha256(repr((core.node_id, core.term, ids)).encode()).hexdigest()[:16]
        return storages.recorded(first, ids).founded(founding_id)

    def note_first(self, index: Index, first: Configuration) -> None:
        """A leader of an earlier release founds without ids. Its voters then count by name."""
        core = self._core
        has_elected = core.voted_for == core.leader_id and core.log.term_at(index) == core.term
        if has_elected and not (first.founding or first.storage_ids):
            core.storages.change_right(Right.BY_NAME)

    def renounce(self) -> None:
        """A cluster exists, so this directory never founds one."""
        core = self._core
        if core.storages.right is Right.NEW:
            core.storages.change_right(Right.JOINED)
            if core.last_index:
                core.blank = None  # a restored founder has asked for nothing else
            if core.role is not Role.FOLLOWER and not core.is_same_member(core.configuration):
                core.become_follower(core.term, None)

    # -- meetings --------------------------------------------------------------------------------------

    def is_foreign(self, label: Label | None) -> bool:
        """Is this node bound, while the sender has another founding?"""
        if label is None or label.founding == self._core.configuration.founding:
            return False
        return label.founding is not None and self.is_bound

    def admits(self, sender: NodeId, message: Message, label: Label | None) -> bool:
        """Takes note of the sender's founding. Returns False if the core must ignore the message."""
        core, is_from_leader = self._core, type(message) in FROM_LEADERS
        if label is None:
            # A replica without a label cannot tell its founding. But no other node leads a cluster of one.
            if is_from_leader and core.configuration.founding and self._is_alone():
                core.send(sender, QUESTION)  # its refusal would tell under which id it knows this node
                return False
            return True
        if self.is_foreign(label):
            self.meet_stranger(sender, message, label)
            return False
        is_new = label.founding is not None and not self.is_bound and label.founding != self.label().founding
        if is_new and label.is_bound:
            self.renounce()
        is_denied = is_from_leader and core.storages.is_denied_by(label)
        # A denied node gives its founding up, too: as a stranger, it could never get the member's place.
        if is_new and not self.is_open and (label.is_bound or not is_denied):
            term = core.term + (core.role is Role.LEADER)  # a leader's log never shrinks in its term
            if label.is_bound and (is_from_leader or core.storages.is_named_by(label)):
                self._give_up(term)
            elif is_from_leader and message.term >= term:
                self._give_up(message.term)
        return not is_denied  # such a message is meant for the directory that was lost

    def _give_up(self, term: int) -> None:
        """Makes way for another founding. The two may have equal terms, because founders vote by name.

        The disk keeps the entries until others replace them, so after a restart they are given up again.
        """
        self._core.become_follower(term, None)
        self._core.truncate_from(self._index())

    def hear_answer(self, sender: NodeId, label: Label, *, has_same_id: bool = False) -> None:
        """A node has refused this one, or has answered at the endpoint in its label.

        A restore is meant to replace a cluster, so it yields only to one with the same cluster id.
        """
        core = self._core
        yields = not core.last_index or (has_same_id and core.configuration.founding == PENDING)
        if label.is_bound and yields and sender in core.configuration.members:
            self.renounce()

    def meet_stranger(self, sender: NodeId, message: object, label: Label) -> None:
        if type(message) in FROM_LEADERS and label.is_bound:
            self.meet_leader(sender, label.receiver_id)

    def meet_leader(self, leader_id: NodeId, known_id: int) -> None:
        """The leader of another cluster has this node's name under `known_id`. That stops nobody but a member
        that has lost its disk, and has then founded a cluster alone."""
        core = self._core
        if leader_id != core.node_id and known_id and self._is_alone():
            self._displace(leader_id, known_id)

    def _is_alone(self) -> bool:
        core, now = self._core, self._core.configuration
        is_sole = self._was_alone and now.members == {core.node_id} and not now.removed
        return is_sole and bool(core.storages.own_id) and core.is_same_member(now) and not core.is_withdrawn

    def _displace(self, leader_id: NodeId, known_id: int) -> None:
        core = self._core
        self.is_displaced = True
        reason = (
            f"it has founded a cluster alone, but {leader_id} leads another one, which knows {core.node_id} "
            "with another data directory"
        )
        core.dispute(Dispute(0, core.storages.own_id or 0, known_id, reason))
