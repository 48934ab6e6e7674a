"""What replicas of the library tell each other about members. The service sends none of it. Data only."""

from dataclasses import dataclass


@dataclass(slots=True)
class Introduction:
    """replication to a silent member's: the sender's address in its log, and the end of that log."""

    endpoint: str
    last_index: int
    last_term: int


@dataclass(slots=True)
class ForwardedChange:
    """proposer to the leader's: the fields of a ChangeConfiguration. It is sent only once."""

    run: bytes  # tickets begin anew in each run of the sender
    ticket: int
    timeout_ms: int
    verb: str
    nodes: list[str]
    addressed: list[str]  # the keys of its addresses
    endpoints: list[str]  # and their values
    force: bool


@dataclass(slots=True)
class ChangeOutcome:
    """The answer to a ForwardedChange. Without a configuration or a reason, the outcome is unknown."""

    run: bytes
    ticket: int
    configuration: bytes
    reason: str  # a ConfigurationReason
    detail: bytes  # UTF-8; it may be longer than a text in a message
