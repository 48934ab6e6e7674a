"""Commands, queries and operators' requests on their way, with their stages and the errors that end them.

Plain data that the proposer changes. May know reasons and errors; no clock and no thread.

    SUBMITTED -> QUEUED -> COMMITTED -> APPLIED
        |           |          |
        +-----------+----------+------> ABANDONED(reason, may_be_applied)

A command ends once, as APPLIED or ABANDONED. QUEUED and COMMITTED may be left out.
"""

from collections.abc import Callable
from enum import Enum
from typing import NamedTuple

from raft.actor_messages import ChangeConfiguration, ChangeRefused, QueryStatus, Reason, TransferLeadership
from raft.core.entries import Index, NodeId, Term
from raft.core.errors import (
    ConfigurationReason,
    ConfigurationRefused,
    ConflictWithLeader,
    Expired,
    Fenced,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    RaftError,
    ShuttingDown,
    TransferReason,
    TransferRefused,
    Transferring,
)
from raft.core.membership import Configuration
from raft.snapshot_actor_messages import OpenSnapshot


class Stage(Enum):
    """How far a command has come. The last two stages are final."""

    SUBMITTED = "submitted"  # waits for the loop; in no log yet
    QUEUED = "queued"  # in the log of this node, which leads; not durable yet
    COMMITTED = "committed"  # durable on a quorum: every node will apply it
    APPLIED = "applied"  # applied here; there is a result
    ABANDONED = "abandoned"  # there will be no result; its Abandonment says why


class Abandonment(NamedTuple):
    """Why there is no result. `may_be_applied` is False only if the command was never in a log."""

    reason: Reason
    may_be_applied: bool
    leader_id: NodeId | None = None  # with NOT_LEADER: the node that leads

    def error(self) -> RaftError:
        """Returns this abandonment as an exception: a NotApplied or an OutcomeUnknown."""
        if self.reason is Reason.CONFLICT_WITH_LEADER:
            return ConflictWithLeader(self.reason)
        if self.may_be_applied or self.reason is Reason.OUTCOME_UNKNOWN:
            return OutcomeUnknown(self.reason)
        if self.reason is Reason.OVERLOADED:
            return Overloaded()
        if self.reason is Reason.EXPIRED:
            return Expired()
        if self.reason is Reason.TRANSFERRING:
            return Transferring()
        if self.reason is Reason.FENCED:
            return Fenced()
        if self.reason is Reason.SHUTTING_DOWN:
            return ShuttingDown()
        return NotLeader(self.leader_id)


class _Explained(Abandonment):
    """Programs unpack and compare an Abandonment, so the explanation is no field of the tuple."""

    explanation = ""

    def error(self) -> RaftError:
        error = super().error()
        error.explanation = self.explanation
        return error


def explained(abandonment: Abandonment, explanation: str) -> Abandonment:
    """Returns an equal abandonment, whose error has this explanation."""
    made = _Explained(*abandonment)
    made.explanation = explanation
    return made


class Command:
    """One command on its way. Replica.propose() makes it, and only the replica's loop changes it.

    Callbacks get this object, run on that thread, and must not block it.
    """

    __slots__ = (
        "_callbacks",
        "abandonment",
        "body",
        "deadline",
        "index",
        "is_proposed",
        "result",
        "stage",
        "term",
    )

    def __init__(
        self, body: bytes, deadline: float, callbacks: dict[Stage, Callable[[Command], None]] | None = None
    ) -> None:
        self.body = body
        self.deadline = deadline  # by its replica's clock
        self.stage = Stage.SUBMITTED
        self.is_proposed = False  # True: it may be in a log
        # Position in the log and term of the leader. Set from QUEUED on, if `wants_notices`.
        self.index: Index | None = None
        self.term: Term | None = None
        self.result: bytes | None = None  # what the state machine answered; None until APPLIED
        self.abandonment: Abandonment | None = None  # None unless ABANDONED
        self._callbacks = callbacks or {}

    @property
    def is_over(self) -> bool:
        """Whether the command is applied or abandoned."""
        return self.stage is Stage.APPLIED or self.stage is Stage.ABANDONED

    @property
    def wants_notices(self) -> bool:
        """Whether a callback waits for QUEUED or COMMITTED."""
        return Stage.QUEUED in self._callbacks or Stage.COMMITTED in self._callbacks

    def outcome(self) -> bytes:
        """Returns the result. Raises the abandonment's error, or OutcomeUnknown while it is under way."""
        if self.abandonment is not None:
            raise self.abandonment.error()
        if self.result is None:
            raise OutcomeUnknown(self.stage.value)
        return self.result

    def callback(self, stage: Stage) -> Callable[[Command], None] | None:
        """The function to call at this stage, if there is one."""
        return self._callbacks.get(stage)


class Query:
    """One query on its way. A local one is answered from this replica's state, which may be old."""

    __slots__ = ("abandonment", "answer", "body", "deadline", "is_local", "on_end")

    is_proposed = False  # a query changes nothing, so it never has an unknown outcome

    def __init__(
        self,
        body: bytes,
        deadline: float,
        *,
        is_local: bool = False,
        on_end: Callable[[Query], None] | None = None,
    ) -> None:
        self.body = body
        self.deadline = deadline
        self.is_local = is_local
        self.answer: bytes | None = None
        self.abandonment: Abandonment | None = None
        self.on_end = on_end

    @property
    def is_over(self) -> bool:
        """Whether the query is answered or abandoned."""
        return self.answer is not None or self.abandonment is not None

    def outcome(self) -> bytes:
        """Returns the answer. Raises the error of the abandonment, or Expired while it is under way."""
        if self.abandonment is not None:
            raise self.abandonment.error()
        if self.answer is None:
            raise Expired
        return self.answer


type Question = ChangeConfiguration | TransferLeadership | OpenSnapshot | QueryStatus
# In the same order: the new membership, the new leader, the snapshot's index, the fields of the status.
type Answer = Configuration | NodeId | Index | dict[str, object]


class Errand:
    """An operator's request on its way. Only the replica's loop changes it."""

    __slots__ = ("answer", "deadline", "error", "is_awaited", "on_end", "question")

    body = b""  # errands do not count for ReplicaSettings.max_open_bytes

    def __init__(
        self, question: Question, deadline: float, on_end: Callable[[Errand], None] | None = None
    ) -> None:
        self.question = question  # the proposer sets its ticket
        self.deadline = deadline
        self.on_end = on_end
        self.is_awaited = on_end is not None  # otherwise only the log tells of a change that has failed
        self.answer: Answer | None = None
        self.error: RaftError | None = None

    @property
    def is_proposed(self) -> bool:
        """Whether replication may have the question. Then the outcome may be unknown."""
        return self.question.ticket != 0

    @property
    def is_over(self) -> bool:
        """Whether there is an answer or an error."""
        return self.answer is not None or self.error is not None

    def outcome(self) -> Answer:
        """Returns the answer. Raises its error, or OutcomeUnknown while there is neither."""
        if self.error is not None:
            raise self.error
        if self.answer is None:
            raise OutcomeUnknown("under_way")
        return self.answer


def error_of(refusal: ChangeRefused) -> RaftError:
    """Returns the refusal as an exception."""
    if refusal.reason in set(ConfigurationReason):
        return ConfigurationRefused(ConfigurationReason(refusal.reason), refusal.detail)
    return TransferRefused(TransferReason(refusal.reason), refusal.detail)
