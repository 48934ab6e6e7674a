"""The judges of a campaign. Each is told what was seen, and returns its complaints.

Pure, and fair to a slow machine: time in which the campaign itself could not run counts against nobody.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

from tests.lab.campaigns.endurance.journal import BEGUN, DONE, FAILED, OWED, SUCCEEDED, Record
from tests.lab.campaigns.endurance.times import CALL_SECONDS
from tests.lab.report import MIB, MIN_SAMPLES, PARTS

LONGEST_STEP_SECONDS: Final = 0.5  # between two looks; for the rest of a longer time the machine stood still
GRACE_SECONDS: Final = 15.0  # after a deadline, until the process must have had its turn
EXCUSING_SECONDS: Final = CALL_SECONDS / 3  # if the machine stood still for this long, a call may fail
ABOUT_THE_MACHINE: Final = frozenset({"round trips", "disk syncs"})  # checks of `doctor` that judge speed
# A busy machine causes an election now and then, and `doctor` is right to tell of it.
LOOKS_IN_A_ROW: Final = 3
# What may be added from each quarter of a life to the next. The first quarter warms up, and a single step is
# no growth: a new leader gets all clients, and the first check of a password takes a block of memory.
TOLERATED: Final = {"memory": 6 * MIB, "descriptors": 24, "threads": 3, "disk": MIB}


class _Open(NamedTuple):
    what: str
    begun_at: float
    lost_before_seconds: float


class Calls:
    """Each call ends by its deadline. It also succeeds, because no runbook takes the majority away."""

    def __init__(self) -> None:
        self.now = 0.0  # seconds in which the machine ran
        self.lost_seconds = 0.0  # and in which it stood still
        self.succeeded: Counter[str] = Counter()  # by who called
        self.excused = 0
        self.has_hung = False
        self._open: dict[str, _Open] = {}

    def look(self, records: Sequence[Record], seconds: float) -> Iterator[str]:
        """Takes what was written down in the `seconds` since the last look."""
        lost_before_seconds = self.lost_seconds
        self.now += min(seconds, LONGEST_STEP_SECONDS)
        self.lost_seconds += max(seconds - LONGEST_STEP_SECONDS, 0.0)
        for who, kind, text in records:
            if kind == BEGUN:
                self._open[who] = _Open(text, self.now, lost_before_seconds)
            elif kind == SUCCEEDED:
                self._open.pop(who, None)
                self.succeeded[who] += 1
            elif kind == FAILED and (call := self._open.pop(who, None)):
                if self.lost_seconds - call.lost_before_seconds > EXCUSING_SECONDS:
                    self.excused += 1
                else:
                    yield f"{who}: {call.what} failed with {text}"
        for who, call in list(self._open.items()):
            if self.now - call.begun_at > CALL_SECONDS + GRACE_SECONDS:
                del self._open[who]
                self.has_hung = True
                yield f"{who}: {call.what} still hangs {GRACE_SECONDS:g} s after its deadline"


class Jobs:
    """No job of a queue, due time of a schedule, turn under a lock or number of a counter comes twice."""

    def __init__(self) -> None:
        self.done: dict[str, str] = {}  # by whom
        self.counts: Counter[str] = Counter()  # by the first word
        self.owed: set[str] = set()

    def look(self, records: Sequence[Record]) -> Iterator[str]:
        for who, kind, job in records:
            if kind == OWED and job not in self.done:
                self.owed.add(job)
            elif kind == DONE:
                if job in self.done:
                    yield f"{job} ran twice: at {self.done[job]}, and at {who}"
                self.done[job] = who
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


def differences(store: Sequence[Mapping[str, Any]], restored: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Compares all keys of the store with those that the archive gave for the same revision."""
    ours, theirs = ({item["key"]: item for item in items} for items in (store, restored))
    if not ours:
        yield "the store has no keys to compare"
    if keys := sorted(key for key in ours.keys() | theirs.keys() if ours.get(key) != theirs.get(key)):
        first = keys[0]
        yield f"the archive restores {len(keys)} keys wrongly: {theirs.get(first)} for {ours.get(first)}"


class Growth:
    """Memory, descriptors, threads and disks stay flat."""

    def __init__(self) -> None:
        self.samples: dict[tuple[str, str, int], list[int]] = defaultdict(list)

    def add(self, name: str, life: int, **amounts: int) -> None:
        for what, amount in amounts.items():
            self.samples[name, what, life].append(amount)

    def complaints(self) -> Iterator[str]:
        for (name, what, _), amounts in self.samples.items():
            if len(amounts) < MIN_SAMPLES:
                continue
            length = len(amounts) // PARTS
            lowest = [min(amounts[part * length : (part + 1) * length]) for part in range(PARTS)]
            # A disk fills and empties with each rotation. One that only fills adds `lowest[1]` a quarter.
            tolerated = TOLERATED[what] + (lowest[1] // 2 if what == "disk" else 0)
            if all(later - earlier > tolerated for earlier, later in pairwise(lowest[1:])):
                yield f"{name} grows in {what}: the least of each quarter is {lowest}"

    def table(self) -> Iterator[str]:
        """The first, the highest and the last amount of each."""
        rows: dict[str, dict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
        for (name, what, _), amounts in self.samples.items():
            rows[name][what] += amounts
        yield f"{'first, most, last':<18}" + "".join(f"{what:>21}" for what in TOLERATED)
        for name, row in sorted(rows.items()):
            yield (f"{name:<18}" + "".join(f"{_cell(what, row[what]):>21}" for what in TOLERATED)).rstrip()


def _cell(what: str, amounts: Sequence[int]) -> str:
    if not amounts:
        return ""
    shown = amounts[0], max(amounts), amounts[-1]
    if what in ("memory", "disk"):
        return " ".join(f"{each / MIB:.{int(what == 'disk')}f}" for each in shown) + " MiB"
    return " ".join(map(str, shown))
