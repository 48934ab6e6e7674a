"""Counts the jobs of queues, and finds how long the oldest has waited.

May know: steps, transactions and the keys of a queue. A job waits from the time at which it became free: it
was put, came due, or was retried. Its id has only the first of these, so the time is that of its key's stamp,
or the one in the key of a delayed job. All times are by the cluster's clock.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from kvstore.client.history.stamps import stamps_steps
from kvstore.client.history_results import Stamp
from kvstore.client.ops import kv
from kvstore.client.ops.call import Call
from kvstore.client.ops.packing import pieces_of
from kvstore.client.ops.paging import PAGE_KEYS
from kvstore.client.ops.txn import Operation
from kvstore.client.range_results import RangeResult
from kvstore.client.results import KeyValue
from kvstore.client.steps import Finish, Send, Steps
from kvstore.errors import Compacted, Throttled
from kvstore.protocol.recipes import CLAIM, JOB_KEY_BYTES, QueueNames, span
from kvstore.recipes.recipe_base import commit

LEAP_NAMES: Final = 1000  # are read before each leap
QUEUES_AT_ONCE: Final = 24  # a transaction has up to five reads for each
_BYTES_AT_ONCE: Final = 1 << 20  # of the names of several queues
_PLAIN_ID: Final = re.compile(rb"[0-9]{3}-([0-9a-f]{16})-[0-9a-f]{4}-[0-9a-f]{16}").fullmatch


@dataclass(frozen=True, slots=True)
class QueueCounts:
    """How many jobs are `free`, `taken` by a worker, `delayed` until a later time, and `dead`.

    `oldest_seconds` is the longest wait of a free job, or 0. A delay is no wait. `==` ignores this field.
    """

    free: int
    taken: int
    delayed: int
    dead: int
    oldest_seconds: float = field(default=0.0, compare=False, kw_only=True)


def count(queue: QueueNames) -> Steps[QueueCounts]:
    """Reads the names of all jobs, as of one revision."""
    [(counts, _workers)] = yield from count_all([queue])
    return counts


def count_all(
    queues: Sequence[QueueNames], *, leaps: bool = False, with_workers: bool = False
) -> Steps[list[tuple[QueueCounts, int]]]:
    """Returns the counts of each queue, and its workers: the leases that hold a job, or wait for one.

    Those that wait are counted only `with_workers`. Short queues are read together, unless it `leaps`.

    With `leaps`, the node counts the rest of a long folder unread. A foreign key there passes for a job, and
    so does a claim among the dead jobs. Each read is then of the present, so a job that moves may count twice
    or not at all. A read of an earlier revision would pass each finished job that the history still has.
    """
    found: list[tuple[QueueCounts, int]] = []
    now_ms, at_once = (yield kv.status_call()).clock_ms, 1
    while some := queues[len(found) : len(found) + at_once]:
        with suppress(Compacted):  # between two pages
            counted = yield from _count_first([_Count(each, now_ms, with_workers) for each in some], leaps)
            found += counted
            at_once = 1 if leaps else min(QUEUES_AT_ONCE, 2 * len(counted))
    return found


def _count_first(countings: list[_Count], leaps: bool) -> Steps[list[tuple[QueueCounts, int]]]:
    """Counts the first queue, and as many further ones as are short enough together."""
    folders = [folder for each in countings for folder in each.folders]
    sizes: Any = yield from commit((), tuple(Operation.prefix(each, count_only=True) for each in folders))
    names = {folder: size.count for folder, size in zip(folders, sizes.results, strict=True)}
    revision = 0 if leaps else sizes.revision

    def size_of(counting: _Count) -> int:
        return sum(names[folder] * (len(folder) + JOB_KEY_BYTES) for folder in counting.folders)

    countings = next(pieces_of(countings, size_of, most_writes=QUEUES_AT_ONCE, most_bytes=_BYTES_AT_ONCE))
    filled = [(each, folder) for each in countings for folder in each.folders if names[folder]]
    # Not in a transaction, whose ranges pass each finished job that the history still has.
    calls = [_page_call(folder, folder, revision) for _, folder in filled]
    for (each, folder), begun in zip(filled, (yield Send(calls, None)) if calls else (), strict=True):
        try:
            page = yield Finish(begun)
        except Throttled:  # the user may not send so many requests within one timeout
            page = yield _page_call(folder, folder, revision)
        yield from each.read(folder, page, revision)
    jobs = [job for each in countings if (job := each.oldest())]
    stamps = yield from stamps_steps([(job.key, job.mod_revision) for job in jobs])
    by_job = dict(zip(jobs, stamps, strict=True))
    return [(each.counts(by_job), len(each.workers)) for each in countings]


def _page_call(folder: bytes, start: bytes, revision: int) -> Call:
    """The revision is 0 for a count with leaps."""
    return kv.range_call(
        (start, span(folder)[1]),
        "linearizable",
        limit=PAGE_KEYS if revision else LEAP_NAMES,
        revision=revision,
        keys_only=True,
        uncounted=bool(revision) and start != folder,
    )


def end_of_priority(queue: QueueNames, job: bytes) -> bytes:
    """Returns the key that follows all jobs with this one's priority. A dot sorts right after a dash."""
    return queue.jobs + queue.id_of(job)[:3] + b"."


class _Count:
    """One attempt to count."""

    def __init__(self, queue: QueueNames, now_ms: int, with_workers: bool) -> None:
        self._queue, self._graves = queue, QueueNames(queue.dead)
        self._now_ms, self._now_key = now_ms, queue.later_key(now_ms + 1)
        # A dead job may fail again, and wait.
        self.folders = [queue.jobs, queue.later, self._graves.jobs, self._graves.later]
        self.folders += [queue.takers] * with_workers
        self._free = self._taken = self._delayed = self._dead = 0
        self._last: KeyValue | None = None  # a job that is not counted yet, because its claim may follow
        self._oldest: KeyValue | None = None  # of the free jobs in `jobs/`
        self._due_ms = now_ms  # the earliest time of a delayed job
        self.workers: set[int] = set()  # their leases

    def read(self, folder: bytes, page: RangeResult, revision: int) -> Steps[None]:
        """Counts a folder, from its first page on. The revision is 0 for a count with leaps."""
        while True:
            for record in page.items:
                self._take(record)
            if not page.more:
                return
            last = page.items[-1]
            start = last.key + b"\0" if revision else (yield from self._leap(folder, last, page.revision))
            page = yield _page_call(folder, start, revision)

    def oldest(self) -> KeyValue | None:
        """Ends the count, and returns the free job that was written first."""
        self._settle()
        return self._oldest

    def counts(self, stamps: Mapping[KeyValue, Stamp | None]) -> QueueCounts:
        since_ms = self._due_ms
        if self._oldest and (stamp := stamps[self._oldest]):  # otherwise the job has gone meanwhile
            since_ms = min(since_ms, round(stamp.time.timestamp() * 1000))
        oldest_seconds = (self._now_ms - since_ms) / 1000
        return QueueCounts(self._free, self._taken, self._delayed, self._dead, oldest_seconds=oldest_seconds)

    def _take(self, record: KeyValue) -> None:
        key = record.key
        if self._last is not None and key == self._last.key + CLAIM:  # a claim may outlive its job
            self._taken, self._last = self._taken + 1, None
            self.workers.add(record.lease)
        elif record.lease and key == self._queue.place(record.lease):
            self.workers.add(record.lease)
        elif self._queue.is_job(key):
            self._settle()
            self._last = record
        elif not self._queue.is_delayed(key):
            self._dead += self._graves.is_job(key) or self._graves.is_delayed(key)
        elif key < self._now_key:
            self._free, self._due_ms = self._free + 1, min(self._due_ms, self._queue.due_and_id(key)[0])
        else:
            self._delayed += 1

    def _settle(self) -> None:
        """Counts the last job as free."""
        if (job := self._last) is not None:
            self._free, self._last = self._free + 1, None
            if self._oldest is None or job.mod_revision < self._oldest.mod_revision:
                self._oldest = job

    def _leap(self, folder: bytes, last: KeyValue, revision: int) -> Steps[bytes]:
        """Counts jobs that follow `last` without their names, if it can. Returns where to read on."""
        start, end = last.key + b"\0", folder + b":"  # the name of a job begins with a digit
        if folder == self._queue.jobs:
            if not (yield from self._was_never_taken(last, revision)):
                return start
            # Workers take jobs in order, so the later ones of this priority are free. They are younger, too.
            end = end_of_priority(self._queue, last.key)
            self._free += yield from _keys_in(start, end)
        elif folder == self._queue.later:
            if not self._queue.is_delayed(last.key):
                return start
            self._free += yield from _keys_in(start, self._now_key)
            self._delayed += yield from _keys_in(max(start, self._now_key), end)
        else:
            self._dead += yield from _keys_in(start, end)
        return max(start, end)

    def _was_never_taken(self, job: KeyValue, revision: int) -> Steps[bool]:
        """Tells whether this is a job that has been free since its put. Its id has the revision before."""
        job_id = self._queue.id_of(job.key)
        if job is not self._last or not (put := _PLAIN_ID(job_id)) or int(put[1], 16) != job.mod_revision - 1:
            return False
        traces = job.key + CLAIM, self._queue.tried + job_id  # a claim does not put a large job again
        found = yield from commit((), tuple(Operation.get(key, revision=revision) for key in traces))
        return all(each is None for each in found.results)


def _keys_in(start: bytes, end: bytes) -> Steps[int]:
    if start >= end:
        return 0
    found: RangeResult = yield kv.range_call((start, end), "linearizable", count_only=True)
    return found.count
