"""The invariants: facts about one state of a core, and facts about two successive states.

Reads a core and never changes it. The cheap checks run at every ready(). check_log() reads the whole log, and
is for tests. A broken invariant raises InvariantBroken with the numbers, and the process must end."""

from itertools import pairwise
from typing import Any, NamedTuple

from raft.core.configuration_history import configurations_in
from raft.core.entries import Index, NodeId, Term
from raft.core.errors import InvariantBroken
from raft.core.ready import Role
lazy from raft.core.configuration_history import ConfigurationHistory
lazy from raft.core.core import Core
lazy from raft.core.membership import Configuration


class Facts(NamedTuple):
    """The part of a state that is compared with the next state."""

    role: Role
    term: Term
    voted_for: NodeId | None
    commit_index: Index
    delivered_index: Index
    last_index: Index


def broken(fact: str, *numbers: object) -> InvariantBroken:
    """The exception to raise. Its caller compares the numbers itself, to save a call in every turn."""
    return InvariantBroken(f"{fact} {', '.join(map(str, numbers))}")


def facts_of(core: Core) -> Facts:
    return Facts(
        core.role, core.term, core.voted_for, core.commit_index, core.delivered_index, core.log.last_index
    )


def check_state(core: Core) -> None:
    """Facts about one state."""
    log = core.log
    if not log.snapshot_index <= core.delivered_index <= core.commit_index <= log.last_index:
        marks = [log.snapshot_index, core.delivered_index, core.commit_index, log.last_index]
        raise broken("not snapshot <= delivered <= commit <= last:", *marks)
    if not log.stable_index <= log.persisting_index <= log.last_index:
        marks = [log.stable_index, log.persisting_index, log.last_index]
        raise broken("not stable <= persisting <= last:", *marks)
    if log.snapshot_index > core.snapshots.index:
        raise broken("no snapshot stands for the entries up to", log.snapshot_index, core.snapshots.index)
    if log.last_term > core.term:
        raise broken("the log is ahead of the term:", log.last_term, core.term)
    if core.role is Role.LEADER:
        if core.leader_id != core.node_id or core.voted_for != core.node_id:
            raise broken("a leader follows or voted for another:", core.leader_id, core.voted_for)
        if log.last_term != core.term:
            raise broken("a leader has no entry of its term:", log.last_term, core.term)
    elif core.role is not Role.FOLLOWER and core.leader_id is not None:
        raise broken("a candidate follows", core.leader_id)


def check_succession(before: Facts, after: Facts) -> None:
    """Facts about two successive states of one node."""
    if after.term < before.term:
        raise broken("the term went back:", before.term, after.term)
    if after.commit_index < before.commit_index:
        raise broken("the commit index went back:", before.commit_index, after.commit_index)
    if after.delivered_index < before.delivered_index:
        raise broken("the delivered index went back:", before.delivered_index, after.delivered_index)
    if before.term != after.term:
        return
    # A node has one vote in a term (Raft §5.2).
    if before.voted_for is not None and before.voted_for != after.voted_for:
        raise broken("the vote changed within a term:", before.term, before.voted_for, after.voted_for)
    # A leader only appends to its log (Leader Append-Only, Raft figure 3).
    if before.role is Role.LEADER and after.last_index < before.last_index:
        raise broken("a leader's log became shorter:", before.last_index, after.last_index)


class Watch:
    """Checks a core at each ready(), and remembers its state for the next check. Owned by the core.

    Most turns only move some indexes forward. A few comparisons show that, and then all facts still hold.
    After any other turn each fact is checked by itself."""

    __slots__ = ("_commit_index", "_delivered_index", "_last_index", "_standing")

    def __init__(self, core: Core) -> None:
        check_state(core)
        self._standing: tuple[Any, ...] = (core.role, core.term, core.voted_for)  # look() adds more fields
        self._commit_index = core.commit_index
        self._delivered_index = core.delivered_index
        self._last_index = core.log.last_index

    def look(self, core: Core) -> None:
        """Raises InvariantBroken."""
        log = core.log
        standing = (
            core.role,
            core.term,
            core.voted_for,
            core.leader_id,
            log.last_term,
            log.snapshot_index,
            core.snapshots.index,
        )
        delivered_index, commit_index, last_index = core.delivered_index, core.commit_index, log.last_index
        if (
            standing != self._standing
            or not self._delivered_index <= delivered_index <= commit_index <= last_index
            or not log.stable_index <= log.persisting_index <= last_index
            or commit_index < self._commit_index
            or last_index < self._last_index
        ):
            check_state(core)
            role, term, voted_for, *_ = self._standing
            indexes = (self._commit_index, self._delivered_index, self._last_index)
            check_succession(Facts(role, term, voted_for, *indexes), facts_of(core))
            self._standing = standing
        self._delivered_index = delivered_index
        self._commit_index = commit_index
        self._last_index = last_index


def check_configurations(history: ConfigurationHistory, following: Configuration) -> None:
    """May the configuration `following` be appended after the one in force?

    Any majority under one of them must share a node with any majority under the other (Raft §6). So a joint
    configuration follows its old voters, and its new voters follow it. Without one, at most one voter
    changes."""
    before = history.in_force
    if history.last_index == 0:
        return  # the configuration from the start of the node is not in the log
    if following.is_joint:
        follows = not before.is_joint and following.outgoing == before.voters
    elif before.is_joint:
        follows = following.voters == before.voters
    else:
        follows = len(before.voters ^ following.voters) <= 1
    if not follows:
        raise broken("majorities need not overlap:", before, following)


def check_log(core: Core) -> None:
    """Compare the whole log with the terms, the configurations and the leader's progress. Costly."""
    log = core.log
    entries = log.slice(log.first_index, log.last_index)
    terms = [term for term, _, _ in entries]
    if not all(a <= b for a, b in pairwise([log.snapshot_term, *terms])):
        raise broken("terms decrease in", terms)
    if log.last_term != (terms[-1] if terms else log.snapshot_term):
        raise broken("last term is not", log.last_term)
    history = core.configurations
    base_index = history.base_index  # the log may begin before it, with entries for slow followers
    logged = [each for each in configurations_in(log.first_index, entries) if each[0] > base_index]
    if history.after(base_index) != logged:
        raise broken("the configurations are not those in the log:", history.after(base_index), logged)
    if core.configuration is not history.in_force:
        raise broken("another configuration is in force:", core.configuration, history.in_force)
    if core.role is Role.LEADER:
        if core.progress.keys() != core.configuration.members - {core.node_id}:
            raise broken("the leader's table is of others:", sorted(core.progress), core.configuration)
        if core.has_sent_all and log.persisting_index == log.last_index:
            waiting = [name for name, each in core.progress.items() if each.wants_append(log.last_index, 0)]
            if waiting:
                raise broken("a leader believes that it has told all, but not:", *waiting)
        # One change at a time (Raft §6). That is certain only once an entry of the leader's term is
        # committed.
        if log.term_at(core.commit_index) == core.term and len(history.after(core.commit_index)) > 1:
            raise broken("two changes are under way:", history.after(core.commit_index))
    for node_id, progress in core.progress.items():
        marks = (progress.match_index, progress.next_index, log.last_index)
        if not 0 <= marks[0] < marks[1] <= marks[2] + 1:
            raise broken(f"progress of {node_id} is out of order:", *marks)
        if progress.inflights.bytes < 0:
            raise broken(f"less than nothing is in flight to {node_id}:", progress.inflights.bytes)
