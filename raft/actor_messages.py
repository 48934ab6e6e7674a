"""Messages among the actors of one node: commands and reads on their way, elections, membership, disk space.

Plain data. A command or query is opaque bytes between the client and the state machine. A *ticket* is the
gateway's number for one client frame of `count` requests. Every message about the frame carries it, so that
no actor has to look anything up by log index. None of these types is accepted from another node.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from raft.core.ready import Dispute, Forgotten
from raft.fence_mark import FenceMark


class Reason(StrEnum):
    """Why this node did not answer a request."""

    NOT_LEADER = "not_leader"  # another node leads: go there
    NO_LEADER = "no_leader"  # this node knows of no leader: try again
    TRANSFERRING = "transferring"  # leadership is being handed over: try again in a moment
    OVERLOADED = "overloaded"  # a limit was reached: try again later
    SHUTTING_DOWN = "shutting_down"  # this node is about to end: go to another
    EXPIRED = "expired"  # the request timed out before the command was proposed
    FENCED = "fenced"  # this node's state differs from the others': go to another node
    # With the next two reasons, the command was proposed. It may have been applied, or may be applied later.
    CONFLICT_WITH_LEADER = "conflict_with_leader"  # a new leader overwrote the entry (Raft figure 8)
    OUTCOME_UNKNOWN = "outcome_unknown"  # leadership was lost, or the request timed out, before the apply


@dataclass(slots=True)
class Propose:
    """gateway to replication: commands to replicate; `counts[i]` bodies belong to `tickets[i]`.

    The applier proposes without tickets, and is not notified of the outcome.
    With `wants_notices`, replication reports each stage: Queued, then CommitNotice.
    """

    tickets: list[int]
    counts: list[int]
    bodies: list[bytes]
    wants_notices: bool = False


@dataclass(slots=True)
class Queued:
    """replication to gateway: the commands are in this leader's log, from `first_index` on.

    Sent only for a Propose with `wants_notices`.
    """

    first_index: int
    term: int
    tickets: list[int]
    counts: list[int]


@dataclass(slots=True)
class CommitNotice:
    """replication to gateway: `counts[i]` more entries of `tickets[i]` are committed.

    Sent only for a Propose with `wants_notices`.
    """

    tickets: list[int]
    counts: list[int]


@dataclass(slots=True)
class Read:
    """gateway to replication: linearizable queries. Their answers reflect everything applied so far."""

    tickets: list[int]
    counts: list[int]
    bodies: list[bytes]
    # For each ticket, a number for the user that sent it, or for the connection if that has no user. If
    # given, the slow queries of different senders take turns.
    owners: Sequence[int] = field(default=(), compare=False)


@dataclass(slots=True)
class LocalRead:
    """gateway to applier: queries about the state as this node has it, which may be old."""

    tickets: list[int]
    counts: list[int]
    bodies: list[bytes]
    # For each ticket, a number for the user that sent it, or for the connection if that has no user. If
    # given, the slow queries of different senders take turns.
    owners: Sequence[int] = field(default=(), compare=False)


@dataclass(slots=True)
class Committed:
    """replication to applier: committed entries in log order, each at most once, with no gap.

    `slices` has the tickets of this node's own proposals among them, in log order: (ticket, offset within
    the ticket, count, start). `start` is the position of the slice's first entry in `bodies`.
    `arrivals` says when the entries came into this node's log: (last index, seconds by this node's clock).
    """

    first_index: int
    bodies: list[bytes | None]
    slices: list[tuple[int, int, int, int]]
    arrivals: Sequence[tuple[int, float]] = ()


@dataclass(slots=True)
class ReadReady:
    """replication to applier: queries that may be answered once `read_index` is applied."""

    read_index: int
    tickets: list[int]
    counts: list[int]
    bodies: list[bytes]
    # For each ticket, a number for the user that sent it, or for the connection if that has no user. If
    # given, the slow queries of different senders take turns.
    owners: Sequence[int] = field(default=(), compare=False)


@dataclass(slots=True)
class Applied:
    """applier to gateway: encoded results of tickets, or of slices of them.

    Each slice is (ticket, offset, count, results), where results are `count` encoded results, joined.
    """

    slices: list[tuple[int, int, int, bytes]]


@dataclass(slots=True)
class Refused:
    """replication to gateway: no request of these tickets was proposed or read."""

    tickets: list[int]
    reason: str
    leader_id: str | None

    @classmethod
    def by_follower(cls, tickets: list[int], leader_id: str | None) -> Refused:
        """Returns the refusal of a request that only the leader can serve."""
        return cls(tickets, Reason.NO_LEADER if leader_id is None else Reason.NOT_LEADER, leader_id)


@dataclass(slots=True)
class Abandoned:
    """replication to gateway: the applier will not answer the rest of these tickets.

    They were proposed. So whatever the reason, they may be applied.
    """

    tickets: list[int]
    reason: str


@dataclass(slots=True)
class QueryStatus:
    """gateway to replication to applier: each adds its facts to `fields`.

    If `metrics` is a map, each adds its measurements to it, keyed by the metric's name.
    """

    ticket: int
    fields: dict[str, object]
    metrics: dict[str, object] | None = None


@dataclass(slots=True)
class StatusReport:
    """applier to gateway: the answer to QueryStatus."""

    ticket: int
    fields: dict[str, object]
    metrics: dict[str, object] | None = None


@dataclass(slots=True)
class RoleChanged:
    """replication to election, applier and gateway: this node's role, term or known leader changed."""

    role: str
    term: int
    leader_id: str | None
    last_index: int = 0  # on a leader, its last log index; entries of earlier leaders end at or before it


@dataclass(slots=True)
class LeaderContact:
    """replication to election: a message of the leader of `term` came in this turn."""

    term: int
    leader_id: str


@dataclass(slots=True)
class Campaign:
    """election to replication: no leader was heard for a whole election timeout, so campaign."""

    term: int


@dataclass(slots=True)
class LeaderSilent:
    """election to replication: no leader was heard for the minimum election timeout.

    The node may now grant votes to other candidates, which it refuses while it hears a leader.
    """

    term: int


@dataclass(slots=True)
class HeartbeatDue:
    """election to replication: the heartbeat interval has passed on a leader."""

    term: int


@dataclass(slots=True)
class LeaderIdle:
    """replication to election: whether all peers had the whole log at a heartbeat. Sent on a change."""

    is_idle: bool


@dataclass(slots=True)
class CheckQuorumDue:
    """election to replication: an election timeout has passed on a leader. Does it still hear a quorum?"""

    term: int


@dataclass(slots=True)
class ChangeConfiguration:
    """gateway to replication: change the membership. The verbs and their nodes are in raft/changes.py.

    Answered by ConfigurationChanged, ChangeRefused, Refused (another node leads) or Abandoned.
    """

    ticket: int
    verb: str
    nodes: list[str]
    addresses: dict[str, str]  # peer endpoints of nodes that are new, or have moved
    force: bool  # do not check that the new voters are alive and have caught up


@dataclass(slots=True)
class ConfigurationChanged:
    """replication to gateway: a change is committed. If it takes several steps, this comes again at the end.

    `configuration` is the committed one, encoded (raft/core/membership.py).
    """

    ticket: int
    index: int  # the log index of the change's first step
    configuration: bytes
    is_complete: bool


@dataclass(slots=True)
class TransferLeadership:
    """gateway to replication: hand leadership over to `target`, or to the most up-to-date voter if None.

    Answered by LeadershipTransferred, ChangeRefused or Refused.
    """

    ticket: int
    target: str | None


@dataclass(slots=True)
class LeadershipTransferred:
    """replication to gateway: another node leads now, usually the one that was asked for."""

    ticket: int
    leader_id: str


@dataclass(slots=True)
class ChangeRefused:
    """replication to gateway: nothing was done. `reason` is a ConfigurationReason or TransferReason."""

    ticket: int
    reason: str
    detail: str


@dataclass(slots=True)
class MembershipChanged:
    """replication to election, applier and gateway: a configuration is in force, or is committed now.

    Sent at the start, too. A configuration that is not committed may be taken back.
    """

    index: int  # the log index of this configuration; 0 if the node was started with it
    configuration: bytes  # encoded (raft/core/membership.py)
    is_committed: bool
    is_removed: bool  # this node was a member and was removed, which is final
    # While this configuration is uncommitted, the next two fields have the last committed one.
    committed_index: int = 0
    committed: bytes = b""


@dataclass(slots=True)
class TransferBegun:
    """replication to election: a leadership transfer has begun. TransferOverdue may follow."""

    term: int


@dataclass(slots=True)
class TransferOverdue:
    """election to replication: an election timeout has passed since TransferBegun."""

    term: int


@dataclass(slots=True)
class NodeFenced:
    """applier to replication and gateway: this node's state is wrong. It must neither serve nor lead again.

    `own` and `theirs` are the fingerprints of the state at `index`, or 0 if no other node was asked. With
    `has_forgotten`, the log is wrong: the node had acknowledged entries up to `index`, and has lost some.
    """

    index: int
    own: int
    theirs: int
    reason: str
    has_forgotten: bool = False

    @property
    def mark(self) -> FenceMark:
        return FenceMark(self.index, self.own, self.theirs, self.reason, self.has_forgotten)


@dataclass(slots=True)
class LogForgotten:
    """replication to applier: stop serving, as this node has lost entries that it had acknowledged."""

    forgotten: Forgotten


@dataclass(slots=True)
class LogDisputed:
    """replication to applier: stop serving, as this node's log and a leader's have diverged."""

    dispute: Dispute


# While space is low, SpaceChanged is also sent when the free bytes cross this threshold. The space below it
# is kept for deletes.
LAST_ROOM_BYTES = 16 << 20


@dataclass(slots=True)
class SpaceChanged:
    """replication to gateway: the disk has too little room for a store that grows, or has enough again."""

    is_low: bool
    free_bytes: int
    is_crowded: bool = False  # it is low, and other programs have filled it


@dataclass(slots=True)
class StateSize:
    """applier to gateway: the size of the state machine's content.

    The applier checks the size every TICK_SECONDS, and sends it if it has changed.

    applier to replication: about how large a snapshot would be now. This is 0 for a state whose log takes
    much longer to apply than its snapshot takes to restore.
    """

    size_bytes: int
    items: int = 0  # for the gateway: how many keys and leases there are
    # For replication: the next snapshot will have at least `least_bytes`, and hardly more than `most_bytes`.
    least_bytes: int = 0
    most_bytes: int = 0


@dataclass(slots=True)
class StatesDiffer:
    """applier to gateway: the members whose state differs from this node's. Sent when that list changes."""

    nodes: list[str]


@dataclass(slots=True)
class ApplierBehind:
    """applier to replication: True pauses the delivery of committed entries, and False resumes it."""

    is_behind: bool


@dataclass(slots=True)
class ApplierAttended:
    """applier to replication: whether a client reads or watches on this node.

    If none does, committed entries may be delayed and applied in batches.
    """

    is_attended: bool


LOCAL_MESSAGES: tuple[type, ...] = (
    Propose,
    Queued,
    CommitNotice,
    Read,
    LocalRead,
    Committed,
    ReadReady,
    Applied,
    Refused,
    Abandoned,
    QueryStatus,
    StatusReport,
    RoleChanged,
    LeaderContact,
    Campaign,
    LeaderSilent,
    HeartbeatDue,
    CheckQuorumDue,
    ChangeConfiguration,
    ConfigurationChanged,
    TransferLeadership,
    LeadershipTransferred,
    ChangeRefused,
    MembershipChanged,
    TransferBegun,
    TransferOverdue,
    NodeFenced,
    LogForgotten,
    LogDisputed,
    SpaceChanged,
    StateSize,
    StatesDiffer,
    ApplierBehind,
    ApplierAttended,
    LeaderIdle,
)
