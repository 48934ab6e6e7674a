"""The checks of the campaign beyond those of tests/lab/judge.py. Each yields its complaints.

Pure, and fair to a slow machine: time in which the campaign itself could not run counts against nobody.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from tests.lab.campaigns.endurance.journal import BEGUN, DONE, FAILED, OWED, SUCCEEDED, Record
from tests.lab.campaigns.endurance.times import CALL_SECONDS
from tests.lab.clock import Clock
from tests.lab.growth import MIB, Tolerance
from tests.lab.judge import Once, differences

GRACE_SECONDS: Final = 15.0  # after a deadline, until the process must have had its turn
EXCUSING_SECONDS: Final = CALL_SECONDS / 3  # if the machine stood still for this long, a call may fail
ABOUT_THE_MACHINE: Final = frozenset({"round trips", "disk syncs"})  # checks of `doctor` that judge speed
# A busy machine causes an election now and then, and `doctor` is right to tell of it.
LOOKS_IN_A_ROW: Final = 3
# A single step is no growth: a new leader gets all clients, and the first check of a password takes a block
# of memory.
TOLERATED: Final = {
    "memory": Tolerance(each_quarter=6 * MIB),
    "descriptors": Tolerance(each_quarter=24),
    "threads": Tolerance(each_quarter=3),
    "disk": Tolerance(each_quarter=MIB),
}


class _Open(NamedTuple):
    what: str
    begun_at: float
    lost_before_seconds: float


class Calls:
    """Each call ends by its deadline. It also succeeds, because no runbook takes the majority away."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lost_seconds = 0.0  # at the last look
        self.succeeded: Counter[str] = Counter()  # by who called
        self.excused = 0
        self.has_hung = False
        self._open: dict[str, _Open] = {}

    def look(self, records: Sequence[Record]) -> Iterator[str]:
        """Takes what was written down since the last look."""
        lost_before_seconds, self._lost_seconds = self._lost_seconds, self._clock.lost_seconds
        for who, kind, text in records:
            if kind == BEGUN:
                self._open[who] = _Open(text, self._clock.now, lost_before_seconds)
            elif kind == SUCCEEDED:
                self._open.pop(who, None)
                self.succeeded[who] += 1
            elif kind == FAILED and (call := self._open.pop(who, None)):
                if self._lost_seconds - call.lost_before_seconds > EXCUSING_SECONDS:
                    self.excused += 1
                else:
                    yield f"{who}: {call.what} failed with {text}"
        for who, call in list(self._open.items()):
            if self._clock.now - call.begun_at > CALL_SECONDS + GRACE_SECONDS:
                del self._open[who]
                self.has_hung = True
                yield f"{who}: {call.what} still hangs {GRACE_SECONDS:g} s after its deadline"


class Jobs:
    """No job of a queue, due time of a schedule, turn under a lock or number of a counter comes twice."""

    def __init__(self) -> None:
        self._once = Once()
        self.counts: Counter[str] = Counter()  # by the first word
        self.owed: set[str] = set()

    def look(self, records: Sequence[Record]) -> Iterator[str]:
        for who, kind, job in records:
            if kind == OWED and job not in self._once.done:
                self.owed.add(job)
            elif kind == DONE:
                yield from self._once.look([(job, who)])
                self.counts[job.split()[0]] += 1
                self.owed.discard(job)


class Truth(NamedTuple):
    """What `doctor` has to say now, as names of its checks. All others have to be ok."""

    wrong: Collection[str] = ()
    doubtful: Collection[str] = ()  # these may be either


def untruths(findings: Sequence[Mapping[str, str]], truth: Truth) -> list[str]:
    """Returns what `doctor` says wrongly, and what it fails to say."""
    if not findings:
        return ["it says nothing"]
    warnings = [each for each in findings if each["result"] != "ok"]
    allowed = {*truth.wrong, *truth.doubtful, *ABOUT_THE_MACHINE}
    missed = set(truth.wrong) - {each["check"] for each in warnings}
    return [
        *(f"it finds no fault in `{check}`" for check in sorted(missed)),
        *(
            f"it says {it['result']} in `{it['check']}`: {it['found']}"
            for it in warnings
            if it["check"] not in allowed
        ),
    ]


class Doctor:
    """Once `doctor` has come to the truth, it stays there."""

    def __init__(self) -> None:
        self.looks = 0
        self._wrong_looks = 0

    def look(self, findings: Sequence[Mapping[str, str]], truth: Truth) -> Iterator[str]:
        self.looks += 1
        found = untruths(findings, truth)
        self._wrong_looks = self._wrong_looks + 1 if found else 0
        if self._wrong_looks == LOOKS_IN_A_ROW:
            yield f"doctor is wrong: {'; '.join(found)}"


def wrongly_restored(
    store: Sequence[Mapping[str, Any]], restored: Sequence[Mapping[str, Any]]
) -> Iterator[str]:
    """Compares all keys of the store with those that the archive gave for the same revision."""
    ours, theirs = ({item["key"]: item for item in items} for items in (store, restored))
    if not ours:
        yield "the store has no keys to compare"
    yield from differences({"the store": ours, "its archive": theirs})
