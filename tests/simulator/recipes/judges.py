"""Judges what the users of recipes are told, by the true time and by what all of them have asked for.

The oracles compare each logged result with the model. These are the promises that a program relies on.
"""

from collections import Counter
from typing import NamedTuple

from tests.simulator.cluster import DATE, Cluster
from tests.simulator.locks.judge import SOON_SECONDS, Attempt
from tests.simulator.model import StoreModel
from tests.simulator.tracing import Violation
from tests.unit.kvstore.state_machine.plain_locks import HELD
from tests.unit.kvstore.state_machine.recipes.plain_places import ID, delayed_jobs, named, place_of
from tests.unit.kvstore.state_machine.recipes.plain_queues import id_of
from tests.unit.kvstore.state_machine.recipes.plain_rates import PlainRate

ROOT, COUNTER, QUEUE, SEMAPHORE = b"/r", b"/r/counter", b"/r/queue", b"/r/slots"
RESULTS = b"/r/results/"  # of jobs, by id
SLOTS = 2
SLACK_SECONDS = 0.01  # rounding, and the error of the nodes' readings of each other's dates


class CounterJudge:
    """Each addition is 1. A restored cluster begins with those of its archive."""

    def __init__(self, model: StoreModel) -> None:
        self._model = model
        self.begun = self._total()
        self.sums = {*range(1, self.begun + 1)}

    def _total(self) -> int:
        return int(record[1]) if (record := self._model.now(COUNTER)) else 0

    def check(self, total: int, known_before: int) -> None:
        if total in self.sums or not known_before < total <= self.begun:
            raise Violation(f"the counter says {total}, after {known_before} and {self.begun} additions")
        self.sums.add(total)

    def check_end(self) -> None:
        total = self._total()
        if not len(self.sums) <= total <= self.begun:
            raise Violation(f"the counter is {total} after {len(self.sums)} of {self.begun} additions")


class Limit(NamedTuple):
    key: bytes
    turns: int
    period_ms: int


class Turn(NamedTuple):
    earliest: float  # in true time
    latest: float
    told_ms: int
    steps_back: tuple[int, int]  # of the told time: before the request, and at its answer


class RateJudge:
    """Where the cluster's date may step, a limit holds by that date, and not across a step back."""

    def __init__(self, cluster: Cluster, model: StoreModel, *, trusts_dates: bool) -> None:
        self._schedule, self._model, self._trusts_dates = cluster.schedule, model, trusts_dates
        self.turns: dict[Limit, list[Turn]] = {}

    def granted(self, limit: Limit, asked_at: float, steps_back: int, turn_ms: int, after_ms: int) -> Turn:
        earliest, latest = asked_at + after_ms / 1000, self._schedule.now + after_ms / 1000
        if (
            self._trusts_dates
            and not earliest - SLACK_SECONDS <= turn_ms / 1000 - DATE <= latest + SLACK_SECONDS
        ):
            raise Violation(f"a turn between {earliest:.3f} and {latest:.3f} has the time {turn_ms}")
        return Turn(earliest, latest, turn_ms, (steps_back, self._model.steps_back))

    def check_refusal(
        self, limit: Limit, asked_at: float, wait_ms: int, revision: int, after_ms: int
    ) -> None:
        record = self._model.at(limit.key, revision)
        rate = PlainRate(record[1] if record else b"", limit.turns, limit.period_ms)
        times = self._schedule.now + SLACK_SECONDS, asked_at - SLACK_SECONDS
        least, most = (rate.earliest(now) - now for now in (round(1000 * (DATE + each)) for each in times))
        if after_ms <= wait_ms or (self._trusts_dates and not least <= after_ms <= most):
            raise Violation(f"{limit} refuses for {after_ms} ms, and has a turn in {least} to {most} ms")

    def check_end(self) -> None:
        for limit, turns in self.turns.items():
            for first in turns:
                end = first.earliest + limit.period_ms / 1000 - SLACK_SECONDS
                within = [each for each in turns if first.earliest <= each.earliest and each.latest < end]
                if not self._trusts_dates:
                    times = range(first.told_ms, first.told_ms + limit.period_ms)
                    steady = first.steps_back[:1] * 2
                    within = [each for each in within if each.told_ms in times and each.steps_back == steady]
                if len(within) > limit.turns:
                    raise Violation(f"{limit} is exceeded: {within}")


class HoldJudge:
    """Judges slots and claims. An attempt has the name of a semaphore or queue, and its size as `folder`."""

    def __init__(self, cluster: Cluster, model: StoreModel) -> None:
        self._schedule, self._model = cluster.schedule, model
        self.waiting: list[Attempt] = []
        self.holders: dict[Attempt, bytes] = {}  # with the id of its job, or the name of its semaphore
        self.put = {*self._jobs()}  # the ids of jobs. A restored cluster begins with some
        self.done: set[bytes] = set()
        self.maybe_done: Counter[bytes] = Counter()  # by id: the requests without an answer
        self._with_results: set[bytes] = set()

    def enter(self, attempt: Attempt, held: bytes, most: int) -> None:
        """Nothing is promised beyond the lease."""
        self.leave(attempt)
        self.holders[attempt] = held
        now = self._schedule.now
        rivals = [each for each, its in self.holders.items() if its == held and now < each.valid_until]
        if len(rivals) > most:
            raise Violation(f"{held!r} has {len(rivals)} holders: {rivals}")
        if held in self.done and attempt in rivals:
            raise Violation(f"the job {held!r} is taken after it was done")

    def check_slot(self, attempt: Attempt, revision: int) -> None:
        records = {record[0]: record for record in self._model.contents(revision)}
        if place_of(records, *attempt.place, 0)[0] != HELD:
            raise Violation(f"{attempt} is given a slot too early, at revision {revision}")

    def leave(self, attempt: Attempt) -> None:
        self.holders.pop(attempt, None)
        if attempt in self.waiting:
            self.waiting.remove(attempt)

    def note_done(self, job: bytes, *, has_result: bool = False) -> None:
        if job in self.done:
            raise Violation(f"the job {job!r} is done twice")
        self.done.add(job)
        if has_result:
            self._with_results.add(job)

    def look_for_stalls(self) -> None:
        """Called again and again after the faults have ended."""
        now, records = self._schedule.now, self._model.records
        for attempt in self.waiting:
            line = attempt.name if attempt.folder else attempt.name + b"/takers"
            own = records.get(b"%b/%x" % (line, attempt.lease))
            is_due = own and place_of(records, *attempt.place[:3], own[2], 0)[0] == HELD
            attempt.due_since = (attempt.due_since or now) if is_due else None
            if is_due and now - attempt.due_since > SOON_SECONDS:
                raise Violation(f"{attempt} has not taken what is free for {SOON_SECONDS:.0f} s")

    def _jobs(self) -> list[bytes]:
        records = self._model.records
        keys = named(records, QUEUE + b"/jobs/", ID) + named(records, QUEUE + b"/dead/jobs/", ID)
        return [*map(id_of, keys), *(job for _, job, _ in delayed_jobs(records, QUEUE))]

    def _check_results(self) -> None:
        """Each is written once, in the revision that deletes its job."""
        changes = self._model.changes
        results = [(at, id_of(key)) for at, key, record in changes if record and key.startswith(RESULTS)]
        deletes = {(at, key) for at, key, record in changes if not record}
        counts = Counter(job for _, job in results)
        for revision, job in results:
            if counts[job] > 1 or (revision, QUEUE + b"/jobs/" + job) not in deletes:
                raise Violation(f"the job {job!r} has a result at revision {revision}, apart from its end")
        if missing := self._with_results - counts.keys():
            raise Violation(f"these jobs are done without their results: {sorted(missing)}")
        if kept := counts.keys() & self._jobs():
            raise Violation(f"these jobs exist beside their results: {sorted(kept)}")

    def check_end(self) -> None:
        self._check_results()
        records, left = self._model.records, self._jobs()
        if twice := [job for job, count in Counter([*left, *self.done]).items() if count > 1]:
            raise Violation(f"these jobs exist twice, or after they were done: {twice}")
        if lost := self.put - self.done - {*+self.maybe_done} - {*left}:
            raise Violation(f"these jobs are lost: {sorted(lost)}")
        if notes := {*map(id_of, named(records, QUEUE + b"/jobs-tried/", ID))} - {*left}:
            raise Violation(f"these jobs have left their notes: {sorted(notes)}")
