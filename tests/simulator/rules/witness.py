"""Holds each step of one core against the rules of Raft, at the moment of the step.

A broken rule seldom does harm: that takes a second rare event. So a witness does not wait for harm. It stands
between a core and its callers, and changes nothing. It believes the core's role, term and entries, and takes
all else from the ledger. The rules for votes and for reads are in votes.py and reads.py.
"""

from collections.abc import Callable
from typing import Any

from raft.core import Core, Role
from raft.core import messages as m
from raft.core.entries import EntryKind, Index, Term
from raft.core.membership import Configuration
from tests.simulator.rules.ledger import Directory, Founding, Ledger, Reign, are_majority, counts
from tests.simulator.rules.reads import Reads
from tests.simulator.rules.votes import Votes
from tests.simulator.tracing import Trace, Violation

_WITH_ENTRIES = (m.AppendEntries, m.InstallSnapshot)
_OF_LEADERS = (*_WITH_ENTRIES, m.Heartbeat)


class Witness:
    """Of one life of one node."""

    def __init__(self, ledger: Ledger, directory: Directory, core: Core, trace: Trace) -> None:
        self.ledger, self.directory, self.core, self.trace = ledger, directory, core, trace
        self.reign: Reign | None = None  # its own, while it leads
        self.followed: Reign | None = None  # that of the leader whom it has heard last
        self.sender: Directory | None = None  # of the message that the core is taking in
        self.message: Any = None
        self._compared: dict[Reign, Index] = {}  # how far each leader has shown that the logs are equal
        self._first_configuration = core.configuration
        self._term, self._commit_index = core.term, core.commit_index
        self._end = core.log.last_index, core.log.last_term
        self._votes, self._reads = Votes(self), Reads(self)
        self._is_bound = self._was_bound = False  # the second: before the present message
        self._check_committed(core.commit_index)
        self._step, core.step = core.step, self._take_in
        core.send = _after(core.send, self._said)
        core.send_after_sync = _after(core.send_after_sync, self._said)
        core.commit_to = _after(core.commit_to, lambda _: self.look())
        core.truncate_from = _after(core.truncate_from, self._truncated)
        core.ready = _after(core.ready, self._check_configuration)
        core.read_index = _after(core.read_index, self._reads.asked)
        core.grant_reads = _after(core.grant_reads, self._reads.granted)

    def broken(self, what: str) -> Violation:
        return Violation(f"{self.directory} in term {self.core.term} {what}")

    # -- its log ---------------------------------------------------------------------------------------

    def term_at(self, index: Index) -> Term | None:
        log, directory = self.core.log, self.directory
        if index >= log.snapshot_index:
            return log.term_at(index)
        return directory.founding.term_at(index) if directory.founding else directory.root.term

    def configuration(self, end: Index | None = None) -> Configuration:
        """The last one in its log, up to `end` (Raft §6); without any, the one that it was started with."""
        return self._logged(self.core.log.last_index if end is None else end) or self._first_configuration

    def _logged(self, end: Index) -> Configuration | None:
        directory = self.directory
        if directory.founding is None:
            return directory.root.configuration if end else None
        return directory.founding.configuration_of(self.term_at, end)

    @property
    def is_bound(self) -> bool:
        """Can it know that its founding is committed? Until then, it may give that up for another one."""
        founding, log = self.directory.founding, self.core.log
        if not self._is_bound and founding is not None and founding.is_committed:
            first = founding.root.index + 1
            self._is_bound = self._commit_index >= first or any(
                kind != EntryKind.NOOP for _, kind, _ in log.slice(first + 1, log.last_index)
            )
        return self._is_bound

    def _check_configuration(self) -> None:
        self.look()
        logged, used = self._logged(self.core.log.last_index), self.core.configuration
        if logged is not None and (logged, logged.marks) != (used, used.marks):
            raise self.broken(f"goes by {used}, and its log has {logged}")
        founding = self.directory.founding
        # Foundings without a mark cannot be told apart, so nobody is bound to one of them in particular.
        if used.founding and self.core.founding.is_bound and not (founding and founding.is_committed):
            raise self.broken("is bound to a founding that is not committed")

    def check_snapshot(self, index: Index, term: Term, configuration: bytes) -> None:
        """A snapshot stands for committed entries, and has the configuration of its index (Raft §7)."""
        founding = self.directory.founding
        if founding is None:
            return  # it is that of a restore
        if founding.term_at(index) != term:
            raise self.broken(f"has a snapshot at {index} of term {term}, which is not committed")
        true = founding.configuration_of(founding.term_at, index)
        if configuration != true.encode():
            raise self.broken(f"has a snapshot at {index} with {configuration}, and not {true.encode()}")

    # -- messages --------------------------------------------------------------------------------------

    def _take_in(self, name: str, message: Any, storage_id: int | None = None, *more: Any) -> None:
        self.look()
        sender = self.sender = self.ledger.directory(name, storage_id or 0)
        self._was_bound = self.is_bound
        self.message, kind, reign = message, type(message), self.reign
        if kind in _OF_LEADERS:
            self._note_leader(self.ledger.reigns.get((sender, message.term)), message)
        elif kind is m.AppendResponse and reign is not None and message.term == reign.term:
            reign.acknowledged[sender] = max(message.match_index, reign.acknowledged.get(sender, 0))
        self._votes.heard(sender, message)
        self._reads.heard(sender, message)
        self._step(name, message, storage_id, *more)
        self.look()
        if self.reign is not None:
            self._check_match(name)
        self.sender = self.message = None

    def _note_leader(self, reign: Reign | None, message: Any) -> None:
        if reign is None:
            raise Violation(f"{self.sender} speaks as the leader of term {message.term}, and was not elected")
        if message.term < self.core.term:
            return
        if self.directory.founding is reign.founding or not self.is_bound:
            self.followed = reign
        shown = message.index if type(message) is m.InstallSnapshot else 0
        if type(message) is m.AppendEntries and (
            message.prev_index <= self._commit_index or self.term_at(message.prev_index) == message.prev_term
        ):
            shown = message.batch.last_index
        self._compared[reign] = max(shown, self._compared.get(reign, 0))

    def _said(self, to: str, message: Any) -> None:
        """The core has decided to send this."""
        self.look()
        self._votes.said(to, message)
        self._reads.said(to, message)
        if type(message) is m.Heartbeat and message.commit_index > self._acknowledged_by(to):
            raise self.broken(f"tells {to} to commit {message.commit_index}, which it has not acknowledged")

    def sent(self, to: str, message: Any) -> None:
        """The message leaves the node, so what it promises must be durable."""
        self._votes.sent(to, message)
        directory = self.directory
        if type(message) is not m.AppendResponse or message.term < directory.state.term:
            return  # a later leader may have changed the log in the same turn
        index = message.match_index
        reigns = [each for each in self._compared if each.term == message.term and each.leader.name == to]
        if index <= directory.root.index or not reigns:
            return
        own = [each for each in reigns if each.founding is directory.founding]
        if not own:
            raise self.broken(f"acknowledges {index} to {to}, which leads another founding")
        if not directory.holds(index, own[0].term_at(index)):
            raise self.broken(f"acknowledges {index}, and its disk lacks that entry of {to}")

    def _acknowledged_by(self, name: str) -> Index:
        now, told = self.configuration(), self.reign.acknowledged
        return max((at for each, at in told.items() if each.name == name and counts(now, each)), default=0)

    def _check_match(self, name: str) -> None:
        progress = self.core.progress.get(name)
        if progress is not None and progress.match_index > self._acknowledged_by(name):
            raise self.broken(
                f"counts {progress.match_index} for {name}, and no directory that counts has acknowledged it"
            )

    # -- what has changed since the last look ----------------------------------------------------------

    def look(self) -> None:
        core, log = self.core, self.core.log
        if core.term < self._term:
            raise self.broken(f"was in term {self._term} before")
        self._term = core.term
        if core.role is not Role.LEADER or core.leader_id != core.node_id:  # the role changes last
            self._note_own_entries()
            self.reign = None
        elif self.reign is None or self.reign.term != core.term:
            self._begin_reign()
        if self._end != (log.last_index, log.last_term):
            if self.reign is not None:
                self._note_own_entries()
            else:
                self._check_taken()
        if core.commit_index != self._commit_index:
            self._check_commit(core.commit_index)

    def _begin_reign(self) -> None:
        """Election Safety and Leader Completeness (Raft figure 3)."""
        directory, term, end = self.directory, self.core.term, self._end[0]
        self._votes.check_won(end)
        reign = Reign(directory, term, [self.term_at(index) for index in range(1, end + 1)])
        if directory.founding is None:
            self.ledger.foundings.append(Founding(len(self.ledger.foundings) + 1, directory.root, reign))
            directory.join(self.ledger.foundings[-1])
        founding = reign.founding = directory.founding
        if (other := founding.reigns.get(term, reign).leader) is not directory:
            raise Violation(f"{directory} and {other} lead term {term}")
        # A lone voter may have led this term before, and crashed before anything of it was durable.
        founding.configurations = [each for each in founding.configurations if each[1] != term]
        self.reign = founding.reigns[term] = self.ledger.reigns[directory, term] = reign
        _check_complete(
            reign, max((at for was, at in founding.committed_in.items() if was < term), default=0)
        )
        self.trace.say(directory.name, "elected", f"term={term} founding={founding.number}")

    def _note_own_entries(self) -> None:
        reign, log = self.reign, self.core.log
        if reign is None or reign.term != log.last_term:
            return
        if log.last_index < reign.last_index:
            raise self.broken(f"leads, and removes its entry {reign.last_index}")
        first = reign.last_index + 1
        for index, (_, kind, body) in enumerate(log.slice(first, log.last_index), first):
            if index == reign.founding.root.index + 1:
                reign.founding.first_entry = reign.term, kind, body
            if kind == EntryKind.CONFIGURATION:
                self._check_change(reign, index, new := Configuration.decode(body))
                reign.founding.configurations.append((index, reign.term, new))
                self.trace.say(self.directory.name, "configuration made", f"index={index} {body.decode()}")
        reign.last_index, self._end = log.last_index, (log.last_index, log.last_term)

    def _check_change(self, reign: Reign, index: Index, new: Configuration) -> None:
        """One change at a time, and none before a commit in the term (dissertation 4.1 and its erratum)."""
        old = self.configuration(index - 1)
        for name in sorted(new.voters | new.outgoing):
            if old.storage_ids.get(name) not in (None, new.storage_ids.get(name)):
                raise self.broken(f"lets {name} vote with another directory from {index} on")
        if (old.voters, old.outgoing) == (new.voters, new.outgoing):
            return
        if self._commit_index <= len(reign.inherited) or self.configuration(self._commit_index) is not old:
            raise self.broken(f"changes the voters at {index}, and has committed only {self._commit_index}")

    def _truncated(self, index: Index) -> None:
        log, directory = self.core.log, self.directory
        if index == directory.root.index + 1:
            if self._was_bound:
                raise self.broken(f"gives up its founding for that of {self.sender}")
            self.trace.say(directory.name, "founding given up")
            directory.founding, self._end, self.reign = None, (log.last_index, log.last_term), None

    def _check_taken(self) -> None:
        """A follower's log changes only into that of its leader, and never into that of another cluster."""
        log, directory = self.core.log, self.directory
        is_given = type(self.message) in _WITH_ENTRIES
        reign = self.ledger.reigns.get((self.sender, self.core.term)) if is_given else None
        if reign is None or reign.term_at(log.last_index) != log.last_term:
            raise self.broken(f"ends its log with {log.last_index} of term {log.last_term}, from no leader")
        if directory.founding is not reign.founding:
            if self._was_bound:
                raise self.broken(f"takes entries or a snapshot from {self.sender}, of another founding")
            self.followed, directory.root = reign, reign.founding.root
            if log.last_index > directory.root.index:
                directory.join(reign.founding)
            else:
                directory.founding, directory.was_sent_a_root = None, True
            self.trace.say(directory.name, "first entries", f"founding={reign.founding.number}")
        elif log.last_index < self._end[0] and reign.term_at(self._end[0]) == self._end[1]:
            raise self.broken(f"removes entry {self._end[0]}, which its leader has")
        self._end = log.last_index, log.last_term

    def _check_commit(self, index: Index) -> None:
        if index < self._commit_index:
            raise self.broken(f"had committed {self._commit_index}, and now {index}")
        self._commit_index = index
        if self.reign is not None:
            self._check_decided(self.reign, index)
        self._check_committed(index)
        # An entry of the leader's own term shows by itself that the logs are equal up to it (Raft §5.3).
        if self.term_at(index) != self.core.term and index > self._compared.get(self.followed, 0):
            raise self.broken(f"commits {index}, which it has not compared with its leader's log")

    def _check_committed(self, index: Index) -> None:
        founding = self.directory.founding
        if index > self.directory.root.index and founding.term_at(index) != self.term_at(index):
            raise self.broken(f"takes its entry {index} for committed, and it is not")

    def _check_decided(self, reign: Reign, index: Index) -> None:
        """Raft §5.4.2. A leader cannot know that a disk was lost after its answer, so such a disk counts."""
        if index <= len(reign.inherited):
            raise self.broken(f"commits {index}, of an earlier term, by counting")
        holders = [each for each, acknowledged in reign.acknowledged.items() if acknowledged >= index]
        holders += [self.directory] if self.directory.holds(index, reign.term) else []
        if not are_majority(now := self.configuration(), holders):
            raise self.broken(f"commits {index} with {holders}, which are no majority of {now.encode()}")
        founding = reign.founding
        _check_complete(reign, min(index, len(founding.committed)))
        if not founding.is_committed:
            self.trace.say(self.directory.name, "founding committed", f"founding={founding.number}")
        founding.committed += map(reign.term_at, range(len(founding.committed) + 1, index + 1))
        founding.committed_in[reign.term] = index
        if (latest := max(founding.reigns)) > reign.term:
            _check_complete(founding.reigns[latest], index)


def _check_complete(reign: Reign, index: Index) -> None:
    if index and reign.term_at(index) != reign.founding.term_at(index):
        raise Violation(f"{reign.leader} leads term {reign.term} without committed entry {index}")


def _after(method: Callable[..., Any], tell: Callable[..., None]) -> Callable[..., Any]:
    def witnessed(*arguments: Any) -> Any:
        result = method(*arguments)
        tell(*arguments)
        return result

    return witnessed
