"""Judges the promise that a slow cluster is only slow. `tests/lab/judge.py` judges safety.

Pure: it knows what the programs wrote down, and when the slowness began and ended. Each check yields the name
of a program and a complaint. Times in complaints count from the beginning of the slowness.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from tests.lab.judge import Once
from tests.lab.records import Round

CROWD, SETTLED = "crowd", "settled"  # programs of many clients
RECOVERY_SECONDS = 10.0
NORMAL_SECONDS = 2.0  # for a call or an event once all is back to normal
MAX_ELECTIONS = 3  # a slow leader may be replaced, and the vote may be split
WAITS = ("lock", "take")  # calls that wait for other programs

Complaints = Iterator[tuple[str, str]]


@dataclass(slots=True)
class Facts:
    round: Round
    began: float
    healed: float
    patience_of: Callable[[str], float]  # the timeout of a program
    holds: dict[str, int] = field(default_factory=dict)  # how many each program is to have at all times
    elections: int = 0

    @property
    def recovered(self) -> float:
        return self.healed + RECOVERY_SECONDS

    def when(self, at: float) -> str:
        return f"at {at - self.began:.1f} s"


def program_of(name: str) -> str:
    """Notebooks are named `0001-PROGRAM`, and watches `the watch PROGRAM.NUMBER …`."""
    return name.removeprefix("0001-").removeprefix("the watch ").partition(".")[0]


def failed_calls(facts: Facts) -> Complaints:
    """The promise to a crowd is only that it joins, so its clients may try again."""
    for call in facts.round.calls:
        seen, program = call.seen, program_of(call.seen.client)
        if call.error and program != CROWD:
            when = f" {facts.when(seen.called)}" if seen.called else ""
            yield program, f"{seen.kind}{when} failed with {call.error}: {call.message[:160]}"


def lost_holds(facts: Facts) -> Complaints:
    for hold in sorted(facts.round.holds, key=lambda hold: hold.lost):
        if hold.lost < math.inf:
            yield (
                program_of(hold.client),
                f"lost the {hold.kind} {hold.name.decode()} {facts.when(hold.lost)}",
            )


def repeated_jobs(facts: Facts) -> Complaints:
    """No worker dies or gives a job back, so each job is taken once."""
    once = Once()
    for hold in facts.round.holds:
        if hold.kind == "job":
            for complaint in once.look([(f"the job {hold.name.decode()}", hold.client)]):
                yield program_of(hold.client), complaint


def late_events(facts: Facts) -> Complaints:
    for name, revision, due, at in _events(facts):
        if at > due + facts.patience_of(program_of(name)) and program_of(name) != CROWD:
            yield program_of(name), f"revision {revision} came {at - due:.1f} s late, {facts.when(at)}"


def _events(facts: Facts) -> Iterator[tuple[str, int, float, float]]:
    """Yields the watch, the revision, from when it was due, and when it came."""
    answered: dict[int, float] = {}
    for call in facts.round.calls:
        if call.seen.is_done:
            answered[call.seen.revision] = min(call.seen.returned, answered.get(call.seen.revision, math.inf))
    for name, arrivals in facts.round.arrivals.items():
        for at, revision in arrivals:
            if revision and revision in answered:
                yield name, revision, max(answered[revision], arrivals[0][0]), at


def absent_crowd(facts: Facts) -> Complaints:
    """A client has joined once it has put its key."""
    joined = {
        hold.name
        for hold in facts.round.holds
        if program_of(hold.client) == CROWD and hold.acquired <= facts.healed
    }
    if len(joined) < facts.holds.get(CROWD, 0):
        yield CROWD, f"{len(joined)} of {facts.holds[CROWD]} had joined {facts.when(facts.healed)}"


def no_recovery(facts: Facts) -> Complaints:
    """From 10 s after the slowness, calls and events are quick, and each program has all its holds."""
    served = set()
    for call in facts.round.calls:
        seen, program = call.seen, program_of(call.seen.client)
        if call.error:
            if seen.called >= facts.recovered:
                yield program, f"{seen.kind} {facts.when(seen.called)} failed with {call.error}"
        elif seen.kind not in WAITS and seen.returned > max(seen.called, facts.recovered) + NORMAL_SECONDS:
            end = f"took {seen.returned - seen.called:.1f} s" if seen.is_done else "never returned"
            yield program, f"{seen.kind} {facts.when(seen.called)} {end}"
        elif seen.called >= facts.recovered and seen.is_done:
            served.add(program)
    for name, revision, due, at in _events(facts):
        if at > max(due, facts.recovered) + NORMAL_SECONDS:
            yield program_of(name), f"revision {revision} came {at - due:.1f} s late, {facts.when(at)}"
    held = holds_at(facts.round, facts.recovered + NORMAL_SECONDS)
    for program, wanted in facts.holds.items():
        if held[program] < wanted:
            yield program, f"has {held[program]} of its {wanted} leases, locks and jobs"
        if program not in served and program not in (CROWD, SETTLED):
            yield program, "has no call that succeeded"


def holds_at(found: Round, at: float) -> Counter[str]:
    return Counter(
        program_of(hold.client) for hold in found.holds if hold.acquired <= at < min(hold.lost, hold.given_up)
    )


def storm(facts: Facts) -> Complaints:
    if facts.elections > MAX_ELECTIONS:
        yield "nodes", f"the term rose by {facts.elections}"


CHECKS: dict[str, Callable[[Facts], Complaints]] = {
    "calls succeed": failed_calls,
    "leases, locks and jobs stay": lost_holds,
    "a job has one worker": repeated_jobs,
    "watches keep up": late_events,
    "the crowd joins": absent_crowd,
    "back to normal in 10 s": no_recovery,
    "no storm of elections": storm,
}


def complaints_of(facts: Facts) -> list[str]:
    """Returns one line for each program and each part of the promise that it missed."""
    found: dict[tuple[str, str], list[str]] = defaultdict(list)
    for part, check in CHECKS.items():
        for program, complaint in check(facts):
            found[part, program].append(complaint)
    return [
        f"[{part}] {program}: {first}" + (f" (and {len(others)} more)" if others else "")
        for (part, program), (first, *others) in found.items()
    ]
