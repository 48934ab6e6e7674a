"""What the workers of a scheduled job share, and the rules by which they change it.

May know: timetables and JSON; no client and no clock. Times are whole milliseconds since 1970. The fields of
these classes are the fields of the JSON, which docs/recipes/keys.md describes.
"""

import json
import math
from collections.abc import Container
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any, Final

from kvstore.recipes.schedules.timetable import Timetable, latest

MARK: Final = "assent_schedule"  # its value is the number of the format
MAX_RUNS: Final = 100  # of one job at a time
MAX_FORMER: Final = 20  # replaced schedules whose due times are still owed
MAX_CHARACTERS: Final = 200  # of an error, and of the name of a worker
FIRST_PAUSE_MS: Final = 1000  # before the third attempt at a due time; it doubles
LONGEST_PAUSE_MS: Final = 300_000
CHOICES: Final = {
    "missed": ("latest", "all", "skip"),
    "overlap": ("wait", "skip", "allow"),
    "died": ("skip", "retry"),
}
_MAX_NUMBER: Final = 2 * 10**14  # as a time, it lies before the year 9999


@dataclass(frozen=True, slots=True)
class Plan:
    """When a job is due, and its rules."""

    when: str
    zone: str
    missed: str
    overlap: str
    died: str
    grace_ms: int

    def __post_init__(self) -> None:
        for name, choices in CHOICES.items():
            if (chosen := getattr(self, name)) not in choices:
                raise ValueError(f"{name} is one of {', '.join(map(repr, choices))}, not {chosen!r}")

    def timetable(self) -> Timetable:
        return Timetable(self.when, self.zone)


@dataclass(frozen=True, slots=True)
class Former:
    """A schedule that was replaced at `until_ms`. Its due times count up to then, and no later one's do."""

    when: str
    zone: str
    until_ms: int


@dataclass(frozen=True, slots=True)
class Entry:
    """One attempt at one due time."""

    due_ms: int
    started_ms: int
    attempt: int = 1
    manual: bool = False
    worker: str = ""
    lease: str = ""  # the last part of the run's key
    outcome: str = "running"  # or "ok", "failed", "died"
    duration_ms: int = 0  # of "ok" and "failed". Of a dead run that waits: until its death was noticed
    error: str = ""  # of a run that is still "running": why it is being ended

    def again_ms(self) -> int:
        """When this run is repeated, once it is dead. A single death costs no time."""
        if self.attempt < 2:
            return 0
        pause_ms = min(LONGEST_PAUSE_MS, FIRST_PAUSE_MS << min(self.attempt - 2, 20))
        return self.started_ms + self.duration_ms + pause_ms


@dataclass(slots=True)
class JobState:
    """A copy of a job's key. A change counts only once it is stored, on the condition that the key is
    unchanged."""

    plan: Plan
    next_ms: int  # the first due time that is neither claimed nor dropped; always later than claimed_ms
    claimed_ms: int = 0  # the latest due time that was claimed; never decreases
    paused: bool = False
    requested: bool = False  # somebody wants a run now
    challenged_ms: int = 0  # when a worker with another plan asked who still has this one. 0: nobody asks
    running: list[Entry] = field(default_factory=list)
    last: Entry | None = None  # the run that ended last
    last_ok_ms: int = 0
    ok: int = 0  # runs with this outcome
    failed: int = 0
    died: int = 0
    former: list[Former] = field(default_factory=list)  # the oldest first; none ended before next_ms

    def encode(self) -> bytes:
        return json.dumps({MARK: 1, **asdict(self)}, separators=(",", ":")).encode()

    @staticmethod
    def decode(value: bytes) -> JobState:
        """Raises ValueError."""
        try:
            found = json.loads(value)
            if found[MARK] != 1:
                raise ValueError(f"it has format {found[MARK]!r}, which needs a later release")
            return _load(
                JobState,
                found,
                plan=_load(Plan, found["plan"]),
                running=[_load(Entry, entry) for entry in found.get("running", ())],
                former=[_load(Former, each) for each in found.get("former", ())],
                last=None if found.get("last") is None else _load(Entry, found["last"]),
            )
        except (KeyError, TypeError, RecursionError) as error:
            raise ValueError(f"a field is missing or wrong: {error}") from None

    def adopt(self, plan: Plan, now_ms: int) -> None:
        """Replaces the plan. Runs that are owed stay owed, and the new plan adds no past due times."""
        old, self.plan, self.challenged_ms = self.plan, plan, 0
        if (plan.when, plan.zone) == (old.when, old.zone):
            return
        now_ms = max(now_ms, self.claimed_ms, *(each.until_ms for each in self.former))
        if self.next_ms > now_ms:
            self._pass(now_ms)
        else:
            self.former.append(Former(old.when, old.zone, now_ms))
            if len(self.former) > MAX_FORMER:
                self._pass(self.former[0].until_ms)

    def _after(self, time_ms: int) -> int:
        """Returns the first due time after `time_ms`, each by the schedule that was stored at that time."""
        for each in self.former:
            if time_ms < each.until_ms:
                with suppress(ValueError):  # it may have been replaced because this worker cannot read it
                    if (due_ms := Timetable(each.when, each.zone).after(time_ms)) <= each.until_ms:
                        return due_ms
                time_ms = each.until_ms
        return self.plan.timetable().after(time_ms)

    def _pass(self, time_ms: int) -> None:
        """Goes on to the first due time after `time_ms`."""
        self.next_ms = self._after(time_ms)
        self.former = [each for each in self.former if each.until_ms >= self.next_ms]

    def drop_until(self, now_ms: int) -> None:
        """Drops the due times that have passed."""
        if self.next_ms <= now_ms:
            self._pass(now_ms)

    def drop_lost(self, restored_ms: int) -> bool:
        """Drops the due times before a restore, which the lost cluster may have run, unless the plan allows
        a repeat. Returns whether there were any."""
        is_lost = self.plan.died != "retry" and self.next_ms <= restored_ms
        if is_lost:
            self._pass(restored_ms)
        return is_lost

    def is_busy(self) -> bool:
        """Whether a further run has to wait for the end of another."""
        return len(self.running) >= (MAX_RUNS if self.plan.overlap == "allow" else 1)

    def take(self, alive: Container[str], now_ms: int, max_attempts: float = math.inf) -> Entry | None:
        """Returns the run that is to begin now, if there is one, and counts it as claimed. The caller adds
        it to `running`. `alive` has the leases of the runs whose keys exist."""
        for entry in [entry for entry in self.running if entry.lease not in alive]:
            if self.plan.died == "skip" or entry.error or entry.attempt >= max_attempts:
                self.bury(entry)
            elif entry.again_ms() and not entry.duration_ms:  # the pause begins now, for all workers
                noticed = replace(entry, duration_ms=max(1, now_ms - entry.started_ms))
                self.running[self.running.index(entry)] = noticed
            elif self._may_repeat(entry) and entry.again_ms() <= now_ms:
                self.end(entry, "died")
                self._drop_overlapped(entry, now_ms)  # its due time has held the job up to now
                return Entry(entry.due_ms, now_ms, entry.attempt + 1, entry.manual)
        if self.is_busy():
            return None
        if not self.paused and self.next_ms <= now_ms:
            due_ms = self.next_ms if self.plan.missed == "all" else latest(self._after, self.next_ms, now_ms)
            self._pass(due_ms)
            if self.plan.missed != "skip" or now_ms - due_ms <= self.plan.grace_ms:
                self.claimed_ms = due_ms
                return Entry(due_ms, now_ms)
        if self.requested:
            self.requested = False
            return Entry(now_ms, now_ms, manual=True)
        return None

    def _may_repeat(self, entry: Entry) -> bool:
        return not self.paused or entry.manual or self.requested

    def next_attempt_ms(self, alive: Container[str]) -> float:
        """Returns when the pause of a dead run ends, or infinity."""
        dead = (entry for entry in self.running if entry.lease not in alive and self._may_repeat(entry))
        return min((entry.again_ms() for entry in dead), default=math.inf)

    def bury(self, entry: Entry) -> None:
        """Ends a run whose key is gone. One that was being ended has failed, so that nobody repeats it."""
        self.end(entry, "failed" if entry.error else "died", entry.duration_ms, entry.error)

    def end(self, entry: Entry, outcome: str, duration_ms: int = 0, error: str = "") -> None:
        """Moves a run from `running` to `last`."""
        self.running.remove(entry)
        self.last = replace(entry, outcome=outcome, duration_ms=duration_ms, error=error[:MAX_CHARACTERS])
        setattr(self, outcome, getattr(self, outcome) + 1)
        ended_ms = entry.started_ms + duration_ms
        if outcome == "ok":
            self.last_ok_ms = ended_ms
        self._drop_overlapped(entry, ended_ms)

    def _drop_overlapped(self, entry: Entry, until_ms: int) -> None:
        if self.plan.overlap == "skip" and self.next_ms > entry.started_ms:
            self.drop_until(until_ms)


def _load[Fields: ("Plan", "Former", "Entry", "JobState")](
    kind: type[Fields], found: Any, **parts: Any
) -> Fields:
    """Checks the plain fields of an object. Unknown fields are ignored."""
    for each in fields(kind):
        if each.name not in parts and each.name in found:
            value = parts[each.name] = found[each.name]
            is_out_of_range = type(value) is int and not 0 <= value <= _MAX_NUMBER
            if type(value) is not each.type or is_out_of_range:
                raise TypeError(each.name)
    return kind(**parts)
