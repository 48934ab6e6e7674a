"""What must hold of everything that the clients of one round saw, whatever befell the nodes.

Pure: it knows what clients wrote down, the contents of the store at each revision, and what each node has;
nothing of processes or sockets. The checks of the simulator judge here, too: `history.py` the operations, and
`watching/validators.py` the watches. Each check returns complaints, a sentence for each breach.

A scenario that has no such round calls the rules on plain data: `Once`, `falling_tokens`, `differences` and
`Statuses`.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, combinations, pairwise
from typing import Any, Final

from kvstore.client.results import NodeStatus
from tests.lab.records import NO, Call, Hold, Round
from tests.simulator.history import History, Seen
from tests.simulator.model import Change, StoreModel
from tests.simulator.tracing import Violation
from tests.unit.watching.validators import Truth, complaints_about, complete

Content = Mapping[bytes, Sequence[Any]]  # records by key

# Errors that a client may get while nodes and networks fail. Any other one is a defect.
EXPECTED: Final = frozenset(
    {"Unreachable", "NoLeader", "NotLeader", "Transferring", "Overloaded", "ShuttingDown", "Expired"}
    | {"OutcomeUnknown", "ConflictWithLeader", "DeadlineExceeded", "SessionExpired", "SequenceForgotten"}
    | {"SpaceExceeded", "HeldByAnother", "NotHeld", "LeaseNotFound"}
)
# A proxy ends a watch that it cannot serve within 12 of its own beats, which are no slower than the glances.
MAX_SILENT_GLANCES = 20
MAX_COMPLAINTS = 5  # of each check; the first ones tell enough


@dataclass(slots=True)
class Evidence:
    """All that is known of one round."""

    base: bytes  # the path of all its keys
    first_revision: int
    contents: list[Content]  # at each revision from the first one on
    round: Round
    heard_revision: int = 0  # up to which the watches were to hear
    # What each node has by itself, as of one revision that all have reached.
    states: dict[str, Content] = field(default_factory=dict)
    undecided: int = 0  # keys whose history the second check of linearizability could not decide

    @property
    def last_revision(self) -> int:
        return self.first_revision + len(self.contents) - 1

    def changes(self) -> Iterator[tuple[int, bytes, Sequence[Any] | None]]:
        """All keys that each revision changed. A record of None: the key was deleted."""
        for revision, (before, after) in enumerate(pairwise(self.contents), self.first_revision + 1):
            for key in sorted(before.keys() | after.keys()):
                if before.get(key) != after.get(key):
                    yield revision, key, after.get(key)

    def shared_calls(self) -> list[Call]:
        """The operations on keys that all clients use."""
        return [call for call in self.round.calls if call.seen.key.startswith(self.base + b"/k/")]


# ---------------------------------------------------------------- operations


def linearizable(evidence: Evidence) -> list[str]:
    """Some order of all operations explains each result, and agrees with the clocks of the clients."""
    model = StoreModel()
    for revision, key, record in evidence.changes():
        if key.startswith(evidence.base + b"/k/"):
            made = None if record is None else list(record)
            model.keys.setdefault(key, []).append(Change(revision, made))
            model.changes.append((revision, key, made))
    model.revision = evidence.last_revision
    calls = [call for call in evidence.shared_calls() if call.seen.kind != "watch" and call.applied != NO]
    written = {record[1] for _, _, record in model.changes if record is not None}
    by_revision, by_value = History(), History()
    for call in calls:
        if call.seen.kind != "local":
            if call.seen.revision:  # get() names none
                by_revision.add(call.seen)
            by_value.add(call.seen)
    by_value.operations = _without_idle_deletes(by_value.operations, model)
    complaints = _violations(lambda: by_revision.check_revisions(model))
    complaints += _violations(lambda: by_value.check_values(written))
    evidence.undecided = by_value.undecided
    return complaints


def _violations(check: Callable[[], None]) -> list[str]:
    try:
        check()
    except Violation as violation:
        return [str(violation)]
    return []


def _without_idle_deletes(operations: list[Seen], model: StoreModel) -> list[Seen]:
    """Leaves out deletes without an answer, of keys whose every removal another operation explains. Each one
    left open doubles the work."""
    explained = {each.revision for each in operations if each.deleted or each.succeeded}
    removals = [(key, revision) for revision, key, record in model.changes if record is None]
    open_keys = {key for key, revision in removals if revision not in explained}

    def is_needed(each: Seen) -> bool:
        if each.is_done or each.kind not in ("delete", "clear"):
            return True
        return any(key == each.key or (key.startswith(each.key) and each.range_end) for key in open_keys)

    return [each for each in operations if is_needed(each)]


def of_one_moment(evidence: Evidence) -> list[str]:
    """What one node answered by itself may be old, but is the content of the revision that it names."""
    complaints = []
    for call in evidence.shared_calls():
        seen = call.seen
        if seen.kind != "local" or not seen.is_done:
            continue
        if not evidence.first_revision <= seen.revision <= evidence.last_revision:
            # Older than the round: nothing of it can be there.
            if seen.records or seen.revision > evidence.last_revision:
                complaints.append(f"{seen} is of a revision that had none of it")
            continue
        content = evidence.contents[seen.revision - evidence.first_revision]
        found = [list(record) for key, record in sorted(content.items()) if key.startswith(seen.key)]
        if found != seen.records:
            complaints.append(f"{seen} is not what there was at its revision: {found}")
    return complaints


def exactly_once(evidence: Evidence) -> list[str]:
    """No value was put twice, and none whose client was told that it was not."""
    revisions: dict[bytes, set[int]] = defaultdict(set)
    repeated = (evidence.base + b"/guarded/", evidence.base + b"/lock/")
    for revision, key, record in evidence.changes():
        if record is not None and not key.startswith(repeated):
            revisions[record[1]].add(revision)
    complaints = [
        f"{value!r} was put at the revisions {sorted(found)}"
        for value, found in revisions.items()
        if len(found) > 1
    ]
    refused = [call for call in evidence.round.calls if call.applied == NO and call.seen.value in revisions]
    complaints += [f"{call.seen} was refused with {call.error}, and applied all the same" for call in refused]
    return complaints + _tallies(evidence)


def _tallies(evidence: Evidence) -> list[str]:
    """The version of a key that is only put counts the puts, by the last content alone."""
    complaints = []
    last = evidence.contents[-1]
    calls: dict[bytes, list[Call]] = defaultdict(list)
    for call in evidence.shared_calls():
        if call.seen.key.startswith(evidence.base + b"/k/tally/") and call.seen.kind == "put":
            calls[call.seen.key].append(call)
    for key, puts in calls.items():
        version = last[key][4] if key in last else 0
        sure = sum(call.seen.is_done for call in puts)
        possible = sum(call.applied != NO for call in puts)
        if not sure <= version <= possible:
            complaints.append(f"{key!r} has version {version} after {sure} to {possible} puts")
    return complaints


class Once:
    """Judges what may be done only once: a job, a due time, a turn under a lock, a number of a counter."""

    def __init__(self) -> None:
        self.done: dict[str, object] = {}  # by whom

    def look(self, deeds: Iterable[tuple[str, object]]) -> Iterator[str]:
        """Takes what was done since the last look, and by whom."""
        for what, who in deeds:
            if what in self.done:
                yield f"{what} ran twice: at {self.done[what]}, and at {who}"
            self.done[what] = who


def nothing_lost(evidence: Evidence) -> list[str]:
    """Each put that was acknowledged is there at the revision that its client was told."""
    complaints = []
    for call in evidence.round.calls:
        seen = call.seen
        if seen.kind != "put" or not seen.is_done:
            continue
        place = seen.revision - evidence.first_revision
        content = evidence.contents[place] if 0 <= place < len(evidence.contents) else {}
        record = content.get(seen.key)
        if record is None or (record[1], record[3]) != (seen.value, seen.revision):
            complaints.append(f"{seen} was acknowledged, and is lost: there is {record}")
    return complaints


def no_strange_errors(evidence: Evidence) -> list[str]:
    """Clients get only errors that a fault explains, and never one that no part of the library knows."""
    return evidence.round.defects + [
        f"{call.seen} failed with {call.error}: {call.message}"
        for call in evidence.round.calls
        if call.error and call.error not in EXPECTED
    ]


# ---------------------------------------------------------------- watches


def watches_without_gap(evidence: Evidence) -> list[str]:
    """Every watch keeps its promises, and has heard of all if it had the time."""
    truth, heard = Truth(), Truth()
    for revision, key, record in evidence.changes():
        truth.add(revision, key, record)
        if revision <= evidence.heard_revision:
            heard.add(revision, key, record)
    truth.revision, heard.revision = evidence.last_revision, evidence.heard_revision
    complaints = []
    for watch, is_over in zip(evidence.round.watches, evidence.round.heard_out, strict=True):
        complaints += complaints_about(watch, truth)
        if is_over:
            complaints += [f"{watch.name} is not complete: {each}" for each in complete(watch, heard)]
    return complaints


def no_silent_watch(evidence: Evidence) -> list[str]:
    """No watch that requires a leader stays open and silent while a majority commits changes of its keys.

    A glance counts if a put of such a key was acknowledged since the glance before it.
    """
    commits = sorted(
        call.seen.returned
        for call in evidence.round.calls
        if call.seen.kind == "put"
        and call.seen.is_done
        and call.seen.key.startswith(evidence.base + b"/k/tally/")
    )
    complaints = []
    for silence in evidence.round.silences:
        missed = [bisect_left(commits, at) for at in silence.glances]
        glances = sum(later > earlier for earlier, later in pairwise(missed))
        if glances > MAX_SILENT_GLANCES:
            seconds = silence.glances[-1] - silence.glances[0]
            complaints.append(
                f"{silence.name} requires a leader, and was open and silent for {seconds:.1f} s, "
                f"in which {missed[-1] - missed[0]} puts of its keys were acknowledged"
            )
    return complaints


# ---------------------------------------------------------------- locks and leases


def one_holder(evidence: Evidence) -> list[str]:
    """No two clients are sure of the same lock at once, and the store believes the one that is."""
    complaints = []
    for name, holds in _locks(evidence).items():
        sure = [(min(hold.claims)[0], hold.until(), hold) for hold in holds if hold.claims]
        sure.sort(key=lambda each: each[:2])
        until, one = -math.inf, None  # of the earlier holds, the one that lasts longest
        for since, its_end, other in sure:
            if since < until and (one.token, one.client) != (other.token, other.client):
                complaints.append(f"{name!r} had two holders for {until - since:.3f} s: {one} and {other}")
            if its_end > until:
                until, one = its_end, other
        for hold in holds:
            complaints += [
                f"{name!r} refused its holder {hold.until() - at:.3f} s too early: {hold}"
                for at in hold.refused
                if at < hold.until()
            ]
    return complaints


def tokens_rise(evidence: Evidence) -> list[str]:
    """A later holder of a lock has a higher token, and guarded writes never come from an earlier one."""
    complaints = []
    for name, holds in _locks(evidence).items():
        holds.sort(key=lambda hold: hold.called)
        by_return = sorted(holds, key=lambda hold: hold.acquired)
        returns = [hold.acquired for hold in by_return]
        highest = list(accumulate((hold.token for hold in by_return), max))
        for hold in holds:
            before = bisect_left(returns, hold.called)
            if before and highest[before - 1] >= hold.token:
                complaints.append(f"{name!r} gave token {hold.token} after {highest[before - 1]}: {hold}")
    tokens: dict[bytes, list[int]] = defaultdict(list)
    for _, key, record in evidence.changes():
        if key.startswith(evidence.base + b"/guarded/") and record is not None:
            tokens[key].append(int(record[1]))
    for key, found in tokens.items():
        complaints += falling_tokens(f"{key!r} was written", found)
    return complaints


def falling_tokens(what: str, tokens: Iterable[int]) -> list[str]:
    """Takes the tokens in the order in which they were used."""
    falls = [(earlier, later) for earlier, later in pairwise(tokens) if later < earlier]
    return [f"{what} with token {later} after {earlier}" for earlier, later in falls]


def _locks(evidence: Evidence) -> dict[bytes, list[Hold]]:
    found: dict[bytes, list[Hold]] = defaultdict(list)
    for hold in evidence.round.holds:
        if hold.kind == "lock":
            found[hold.name].append(hold)
    return found


def leases_outlive_promises(evidence: Evidence) -> list[str]:
    """A key with a lease is there for as long as its client could be sure of it.

    Nobody sees the moment at which a lease ends. But an answer of that revision or a later one came after it.
    """
    answers = sorted(
        (call.seen.revision, call.seen.returned) for call in evidence.round.calls if call.seen.is_done
    )
    revisions = [revision for revision, _ in answers]
    # By place: the earliest return of this answer and all of later revisions.
    earliest = list(accumulate((returned for _, returned in reversed(answers)), min))[::-1]
    removed = {key: revision for revision, key, record in evidence.changes() if record is None}
    complaints = []
    for hold in evidence.round.holds:
        if hold.kind == "lease" and hold.name in removed:
            place = bisect_left(revisions, removed[hold.name])
            gone = earliest[place] if place < len(answers) else math.inf
            if gone < hold.until():
                complaints.append(f"{hold.name!r} was gone {hold.until() - gone:.3f} s too early: {hold}")
    return complaints


# ---------------------------------------------------------------- nodes


def equal_states(evidence: Evidence) -> list[str]:
    """All nodes have the same content at the same revision."""
    return differences(evidence.states)


def differences(states: Mapping[str, Mapping[Any, Any]]) -> list[str]:
    """Compares contents that have to be equal. Each has the name of where it was found."""
    complaints = []
    for (one, content), (other, another) in combinations(states.items(), 2):
        if content != another:
            keys = [key for key in content.keys() | another.keys() if content.get(key) != another.get(key)]
            key = min(keys)
            complaints.append(
                f"{one} and {other} differ in {len(keys)} keys: {key!r} is {content.get(key)!r:.400} "
                f"and {another.get(key)!r:.400}"
            )
    return complaints


class Statuses:
    """Judges what the nodes say of themselves while the faults come."""

    def __init__(self) -> None:
        self.complaints: list[str] = []
        self._leaders: dict[int, str] = {}  # by term

    def note(self, status: NodeStatus) -> None:
        """A term has one leader, and the state of each node is right."""
        if status.role == "leader":
            self.note_leader(status.term, status.node)
        if status.fenced is not None:
            self._complain(f"{status.node} is fenced: {status.fenced}")
        for other, difference in status.divergence.items():
            self._complain(f"{status.node} and {other} differ: {difference}")

    def note_leader(self, term: int, node: str) -> None:
        if (leader := self._leaders.setdefault(term, node)) != node:
            self._complain(f"term {term} has two leaders, {leader} and {node}")

    def _complain(self, complaint: str) -> None:
        if complaint not in self.complaints:
            self.complaints.append(complaint)


CHECKS: Final[dict[str, Callable[[Evidence], list[str]]]] = {
    "linearizable": linearizable,
    "local reads": of_one_moment,
    "exactly once": exactly_once,
    "nothing lost": nothing_lost,
    "errors": no_strange_errors,
    "watches": watches_without_gap,
    "silent watches": no_silent_watch,
    "one holder": one_holder,
    "lock tokens": tokens_rise,
    "leases": leases_outlive_promises,
    "equal states": equal_states,
}


def complaints_of(evidence: Evidence) -> dict[str, list[str]]:
    """The complaints of each check that has any, at most a few of each."""
    found = {}
    for name, check in CHECKS.items():
        if complaints := check(evidence):
            more = len(complaints) - MAX_COMPLAINTS
            found[name] = complaints[:MAX_COMPLAINTS] + ([f"and {more} more"] if more > 0 else [])
    return found


def silences(calls: Sequence[Call], least_seconds: float) -> list[tuple[float, float]]:
    """Times without an acknowledged write, from the first attempt to the last."""
    writes = [call.seen for call in calls if _is_write(call.seen)]
    attempts = [seen.called for seen in writes]
    moments = sorted([*attempts[:1], *attempts[-1:], *(seen.returned for seen in writes if seen.is_done)])
    return [(one, other) for one, other in pairwise(moments) if other - one >= least_seconds]


def _is_write(seen: Seen) -> bool:
    return seen.kind in ("put", "delete", "clear", "txn", "guarded")
