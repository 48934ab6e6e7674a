"""What must hold when a cluster comes back from outages and restarts.

Pure: it knows only what was recorded, with times of the monotonic clock. No check asks how fast something
was. Each uses the bound on time that a slow machine can only move to the safe side.
"""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import Final, NamedTuple

NOTICE_SECONDS: Final = 2.5  # of each outage, which a lease may lose before the nodes can know of it
EXTRA_SECONDS: Final = 15.0  # of service, which a dead lease may last beyond twice its TTL
STORED_SECONDS: Final = 3.0  # of service, after which a crash does not take a node back
STEADY_SECONDS: Final = 0.3  # between two answers, if the time between them counts as service
LAG_SECONDS: Final = 10.0  # by which a subscriber may get what a node sent before its crash
MAX_COMPLAINTS: Final = 3  # of each check


class Pulse(NamedTuple):
    """A put that was acknowledged."""

    called: float
    returned: float
    revision: int


@dataclass(slots=True)
class Leased:
    """One lease, as its holder knows it."""

    kind: str
    ttl_seconds: int
    asked_at: float  # no later than its last grant or renewal that the holder knows of
    given_up_at: float = math.inf  # when its block had ended
    dead_since: float = math.inf  # no renewal comes after this time


class Waited(NamedTuple):
    """A wait without a deadline, whose waiter had a place."""

    kind: str
    freed_at: float  # no turn may come before
    ended_at: float
    error: str = ""  # the name of its class
    has_same_lease: bool = True
    must_fail: bool = False  # an outage took the hold of a block around the wait, before `freed_at`
    may_fail: bool = False  # that hold was lost by the end of the wait


@dataclass(slots=True)
class Facts:
    pulses: list[Pulse] = field(default_factory=list)  # in their order
    outages: list[tuple[float, float]] = field(default_factory=list)  # in which no commit should be possible
    crashes: list[tuple[str, float]] = field(default_factory=list)  # a node, and when it was killed
    leases: dict[int, Leased] = field(default_factory=dict)
    deletions: list[tuple[int, bytes, bytes, int]] = field(
        default_factory=list
    )  # revision, key, value, lease
    jobs: dict[bytes, bool] = field(default_factory=dict)  # by value: whether some worker has finished it
    reads: dict[str, list[tuple[float, int]]] = field(default_factory=dict)  # by node: time and revision
    topics: dict[str, list[tuple[float, int]]] = field(default_factory=dict)  # likewise
    left: list[str] = field(default_factory=list)  # leases that stayed after all programs had let go
    waits: list[Waited] = field(default_factory=list)


class Clocks:
    """Bounds on the time in which the cluster served."""

    def __init__(self, facts: Facts) -> None:
        self.pulses = pulses = facts.pulses[:]
        self._returns = [pulse.returned for pulse in pulses]
        gaps = (later - earlier for earlier, later in pairwise(self._returns))
        self._served = [0.0, *accumulate(gap if gap <= STEADY_SECONDS else 0.0 for gap in gaps)]
        self._revisions = [pulse.revision for pulse in pulses]
        self._outages = []
        for begun, ended in facts.outages:  # a pulse that got through proves that it began later
            through = (each.returned for each in pulses if begun <= each.called and each.returned <= ended)
            self._outages.append((max(through, default=begun) + NOTICE_SECONDS, ended))

    def at_least(self, since: float, until: float) -> float:
        first, last = bisect_left(self._returns, since), bisect_right(self._returns, until) - 1
        return self._served[last] - self._served[first] if first < last else 0.0

    def at_most(self, since: float, until: float) -> float:
        out = (min(until, ended) - max(since, begun) for begun, ended in self._outages)
        return until - since - sum(seconds for seconds in out if seconds > 0)

    def is_out(self, at: float) -> bool:
        return any(begun < at < ended for begun, ended in self._outages)

    def around(self, revision: int) -> tuple[float, float]:
        """Returns a time before this revision was made, and one after."""
        place = bisect_left(self._revisions, revision)
        before = self.pulses[place - 1].called if place else -math.inf
        return before, self.pulses[place].returned if place < len(self.pulses) else math.inf


def _ends(facts: Facts, clocks: Clocks) -> Iterator[tuple[bytes, Leased, float, float]]:
    for revision, key, _, lease in facts.deletions:
        if lease in facts.leases:
            yield key, facts.leases[lease], *clocks.around(revision)


def no_early_end(facts: Facts, clocks: Clocks) -> Iterator[str]:
    """Until its block has ended, a key stays for its TTL, and an outage does not count."""
    for key, lease, _, gone_by in _ends(facts, clocks):
        if (
            gone_by < lease.given_up_at
            and (used := clocks.at_most(lease.asked_at, gone_by)) < lease.ttl_seconds
        ):
            yield f"the {lease.kind} {key!r} was gone after at most {used:.1f} of its {lease.ttl_seconds} s"


def no_endless_lease(facts: Facts, clocks: Clocks) -> Iterator[str]:
    """The extra time of a dead holder does not add up, and a client clears away what it has given up."""
    for key, lease, there_at, _ in _ends(facts, clocks):
        if (used := clocks.at_least(lease.dead_since, there_at)) > 2 * lease.ttl_seconds + EXTRA_SECONDS:
            yield f"the {lease.kind} {key!r} of {lease.ttl_seconds} s lasted for {used:.1f} s of service"
    yield from (f"{each} stayed, although its program had given it up" for each in facts.left)


def no_lost_job(facts: Facts, _: Clocks) -> Iterator[str]:
    for revision, key, value, _lease in facts.deletions:
        if facts.jobs.get(value) is False:
            yield f"the job {key!r} was deleted at revision {revision}, and no worker had finished it"


def no_ended_wait(facts: Facts, clocks: Clocks) -> Iterator[str]:
    """Only a cluster that serves can deny a waiter's lease."""
    for each in facts.waits:
        if each.error:
            if each.error != "NotHeld" or (clocks.is_out(each.ended_at) and not each.may_fail):
                yield f"the waiter of a {each.kind} ended with {each.error}"
        elif each.ended_at < each.freed_at:
            yield f"the waiter of a {each.kind} passed before its turn"
        elif not each.has_same_lease:
            yield f"the waiter of a {each.kind} took a second place"


def no_turn_in_lost_block(facts: Facts, _: Clocks) -> Iterator[str]:
    for each in facts.waits:
        if each.must_fail and not each.error:
            yield f"the waiter of a {each.kind} got its turn inside a block whose hold was lost"


def no_past(facts: Facts, clocks: Clocks) -> Iterator[str]:
    """A node repeats no event and serves no older revision, except for the last moments before a crash."""
    for what, by_node, find in (("served", facts.reads, bisect_right), ("sent", facts.topics, bisect_left)):
        for node, growing in by_node.items():
            seen = growing[:]
            highest = list(accumulate((revision for _, revision in seen), max))
            crashes = [at for name, at in facts.crashes if name == node]
            for place, (now, revision) in enumerate(seen):
                if (first := find(highest, revision)) >= place:
                    continue
                then = seen[first][0]
                excuses = (at for at in crashes if then - LAG_SECONDS < at < now)
                if not any(clocks.at_least(then, at) < STORED_SECONDS for at in excuses):
                    yield f"{node} {what} revision {revision}, {now - then:.1f} s after {highest[first]}"


CHECKS: Final[dict[str, Callable[[Facts, Clocks], Iterator[str]]]] = {
    "early end": no_early_end,
    "endless lease": no_endless_lease,
    "lost job": no_lost_job,
    "ended wait": no_ended_wait,
    "lost block": no_turn_in_lost_block,
    "past": no_past,
}


def complaints_of(facts: Facts) -> list[str]:
    clocks, complaints = Clocks(facts), []
    for name, check in CHECKS.items():
        found = list(check(facts, clocks))
        complaints += [f"{name} ({len(found)} in all): {each}" for each in found[:MAX_COMPLAINTS]]
    return complaints
