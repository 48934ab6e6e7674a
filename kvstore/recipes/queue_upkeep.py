"""What an operator does with queues: finds them, looks at their dead jobs, and retries those.

May know: steps, transactions and the keys of a queue. `assent queue` and the web UI both use it. Each read is
one page, so the memory does not grow with the number of jobs.
"""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from kvstore.client.ops import kv
from kvstore.client.ops.packing import pieces_of
from kvstore.client.ops.paging import Pager
from kvstore.client.ops.txn import Compare, Operation, Tree, transaction_call
from kvstore.client.range_results import RangeResult
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import AssentError, TooLarge
from kvstore.protocol.recipes import CLAIM, IDLE_LEASES, QueueNames, death_of, is_job_id, span
from kvstore.recipes.job_search import Scope, Search
from kvstore.recipes.queue_counts import count_all
from kvstore.recipes.queue_keys import MAX_JOB_BYTES
from kvstore.recipes.recipe_base import commit, read

PAGE_JOBS: Final = 50  # a transaction has two reads for each, or one move
MAX_LEFT: Final = 1000  # jobs that a retry names as left; it counts all

# Why a retry leaves a job.
CLAIMED: Final = "is claimed by a worker"
NOT_DEAD: Final = "is no dead job of this queue"
IN_QUEUE: Final = "is in the queue already"
TOO_LARGE: Final = "is too large to be moved: take it from the queue of dead jobs"

_MOVE_KEYS: Final = 12  # how often the move of a job names a key of that job


class QueueRow(NamedTuple):
    """How many jobs a queue has in each state, and the longest wait of a waiting one."""

    name: bytes
    waiting: int
    delayed: int
    claimed: int
    dead: int
    oldest_seconds: float


class DeadJob(NamedTuple):
    """`attempts` is 0 if the job has no note. It `is_claimed` if a worker of the dead jobs has it."""

    id: bytes
    attempts: int
    error: str
    is_claimed: bool


class Grave(NamedTuple):
    """The keys of a dead job: its own without the value, and its note."""

    id: bytes
    job: KeyValue
    note: KeyValue | None
    is_claimed: bool

    @property
    def summary(self) -> DeadJob:
        return DeadJob(self.id, *death_of(self.note.value if self.note else b""), self.is_claimed)


class DeadPage[Job](NamedTuple):
    """Some dead jobs, read at `revision`. The next page begins `after` this key; empty: none does."""

    jobs: list[Job]
    after: bytes
    revision: int


@dataclass(slots=True)
class Retried:
    """`left` has the ids of the first jobs that stay where they are, with the reasons."""

    moved: int = 0
    left_count: int = 0
    left: dict[bytes, str] = field(default_factory=dict)

    def leave(self, job_id: bytes, reason: str) -> None:
        self.left_count += 1
        if len(self.left) < MAX_LEFT:
            self.left[job_id] = reason


def is_shared_lease(lease: int) -> bool:
    """Whether the marks of jobs and the keys of rate limits share this lease, which belongs to nobody."""
    return lease in IDLE_LEASES


def list_queues(scope: Scope, most: int) -> Steps[tuple[list[QueueRow], bool]]:
    """Returns up to `most` queues, and whether there are more. A queue without jobs has no keys."""
    search = Search(scope, for_schedules=False)
    while not search.is_done and len(search.queues) <= most:
        yield from search.step()
    return (yield from rows_of(sorted(search.queues)[:most])), len(search.queues) > most


def rows_of(names: list[bytes], *, leaps: bool = False) -> Steps[list[QueueRow]]:
    """Counts the jobs of these queues. `leaps` is as for count_all()."""
    counts = yield from count_all([*map(QueueNames, names)], leaps=leaps)
    return [
        QueueRow(name, jobs.free, jobs.delayed, jobs.taken, jobs.dead, jobs.oldest_seconds)
        for name, (jobs, _workers) in zip(names, counts, strict=True)
    ]


def _id_of(queue: QueueNames, key: bytes) -> bytes:
    """Returns the id of a job that is due or delayed, and nothing for any other key."""
    if queue.is_job(key):
        return queue.id_of(key)
    return queue.due_and_id(key)[1] if queue.is_delayed(key) else b""


def _page(graves: QueueNames, after: bytes, *, keys_only: bool) -> Steps[tuple[list[KeyValue], bytes, int]]:
    """Returns the next dead jobs, the key after which to go on, and the revision.

    A job that has failed at a worker of the dead jobs, too, is delayed there. Those sort first.
    """
    folder = graves.later if after < graves.jobs else graves.jobs
    start, end = kv.key_prefix(folder)
    span = max(start, after + b"\0"), end
    call = kv.range_call(span, "linearizable", limit=PAGE_JOBS, keys_only=keys_only, uncounted=True)
    page: RangeResult = yield call
    after = page.items[-1].key if page.more else graves.jobs if folder == graves.later else b""
    return [item for item in page.items if _id_of(graves, item.key)], after, page.revision


def dead_jobs(name: bytes, after: bytes = b"") -> Steps[DeadPage[DeadJob]]:
    """Returns the dead jobs that follow the key `after`. A page is empty only at the end."""
    graves, after, revision = yield from graves_of(name, after)
    return DeadPage([each.summary for each in graves], after, revision)


def graves_of(name: bytes, after: bytes) -> Steps[DeadPage[Grave]]:
    """Like dead_jobs(), with the keys of each job."""
    graves = QueueNames(QueueNames(name).dead)
    records, after, revision = yield from _page(graves, after, keys_only=True)
    while after and len(records) < PAGE_JOBS // 2:
        more, after, _ = yield from _page(graves, after, keys_only=True)
        records += more
    jobs = []
    for some in (records[at : at + PAGE_JOBS] for at in range(0, len(records), PAGE_JOBS)):
        ids = [_id_of(graves, each.key) for each in some]
        keys = (key for each in ids for key in (graves.why + each, graves.jobs + each + CLAIM))
        found: list[Any] = (yield transaction_call(Tree((), tuple(map(Operation.get, keys))))).results
        for job_id, job, note, claim in zip(ids, some, found[::2], found[1::2], strict=True):
            jobs.append(Grave(job_id, job, note, claim is not None))
    return DeadPage(jobs, after, revision)


def count_dead(name: bytes) -> Steps[tuple[int, int, int]]:
    """Returns how many dead jobs are free to be retried, how many are claimed, and as of which revision."""
    graves, free, claimed, last = QueueNames(QueueNames(name).dead), 0, 0, b""
    pager = Pager([span(graves.later), span(graves.jobs)], "linearizable", keys_only=True)
    revision = 0
    while (call := pager.next_call()) is not None:
        page: RangeResult = yield call
        pager.took(page)
        revision = revision or page.revision
        for item in page.items:
            if _id_of(graves, item.key):
                free, last = free + 1, item.key
            elif item.key == last + CLAIM:
                free, claimed = free - 1, claimed + 1
    return free, claimed, revision


def has_other_keys(name: bytes) -> Steps[bool]:
    """Tells whether a queue has a key beside its dead jobs. If not, those may be a queue of their own."""
    (first, end), (dead, after_dead) = span(name + b"/"), span(QueueNames(name).dead + b"/")
    looks = (Operation.range(*each, limit=1, keys_only=True) for each in ((first, dead), (after_dead, end)))
    found: list[Any] = (yield from commit((), tuple(looks))).results
    return any(each.items for each in found)


def retry_all(name: bytes, *, until_revision: int = 0, retried: Retried | None = None) -> Steps[Retried]:
    """Retries the jobs that were dead at a revision, or else at the start. `retried` shows its progress.

    So a job that dies again at once is not retried forever. A job that another operator has moved meanwhile
    counts neither as moved nor as left.
    """
    graves, retried, after = QueueNames(QueueNames(name).dead), retried or Retried(), b""
    try:
        while True:
            records, after, revision = yield from _page(graves, after, keys_only=False)
            until_revision = until_revision or revision
            yield from _move(name, [it for it in records if it.create_revision <= until_revision], retried)
            if not after:
                return retried
    except AssentError as error:
        _note_progress(error, retried)
        raise


def retry(name: bytes, ids: Collection[bytes]) -> Steps[Retried]:
    """Retries the dead jobs with these ids."""
    graves, retried, missing = QueueNames(QueueNames(name).dead), Retried(), dict.fromkeys(ids)
    try:
        for job_id in [*filter(is_job_id, missing)]:
            if (record := (yield from read(graves.jobs + job_id))) and (
                yield from _move(name, [record], retried)
            ):
                del missing[job_id]
        after = b""
        while missing and after < graves.jobs:  # only a search finds a job that is delayed
            records, after, _ = yield from _page(graves, after, keys_only=False)
            sought = [each for each in records if _id_of(graves, each.key) in missing]
            for job_id in (yield from _move(name, sought, retried)):
                del missing[job_id]
    except AssentError as error:
        _note_progress(error, retried)
        raise
    for job_id in missing:
        retried.leave(job_id, NOT_DEAD)
    return retried


def _note_progress(error: AssentError, retried: Retried) -> None:
    if retried.moved:
        error.add_note(f"jobs that were retried before this error: {retried.moved}")


def _move(name: bytes, records: list[KeyValue], retried: Retried) -> Steps[list[bytes]]:
    """Moves dead jobs back, and notes the outcomes. Returns the ids of those that were still there."""

    def size_bytes(record: KeyValue) -> int:
        return _MOVE_KEYS * len(record.key) + len(record.value)

    queue = QueueNames(name)
    graves, known = QueueNames(queue.dead), []
    for batch in pieces_of(records, size_bytes, most_writes=PAGE_JOBS, most_bytes=MAX_JOB_BYTES):
        ids = [_id_of(graves, each.key) for each in batch]
        moves = tuple(_move_of(queue, graves, *each) for each in zip(ids, batch, strict=True))
        reasons = [TOO_LARGE] * len(batch)
        with suppress(TooLarge):
            reasons = [*map(_why_left, batch, (yield from commit((), moves)).results)]
        for job_id, reason in zip(ids, reasons, strict=True):
            if reason == NOT_DEAD:
                continue
            known.append(job_id)
            if reason:
                retried.leave(job_id, reason)
            else:
                retried.moved += 1
    return known


def _move_of(queue: QueueNames, graves: QueueNames, job_id: bytes, record: KeyValue) -> Operation:
    """The job is a new key afterwards, and has no notes, so its attempts begin anew.

    A claim in the queue itself is that of the worker under which the job has just died.
    """
    key = queue.jobs + job_id
    in_the_way = key, key + CLAIM, graves.jobs + job_id + CLAIM
    notes = (Operation.delete(prefix + job_id) for prefix in (*graves.notes, *queue.notes))
    return Operation.nested(
        when=(Compare.is_unchanged(record), *map(Compare.is_absent, in_the_way)),
        then=(Operation.delete(record.key), Operation.put(key, record.value), *notes),
        otherwise=(_look(record.key), _look(key)),
    )


def _look(key: bytes) -> Operation:
    return Operation.range(key, key + b"\0", keys_only=True)


def _why_left(record: KeyValue, move: Any) -> str:
    """Only a claim changes a dead job in its place. One that has died again since it was read is another."""
    if move.succeeded:
        return ""
    dead, queued = move.results
    if [each.create_revision for each in dead.items] != [record.create_revision]:
        return NOT_DEAD
    return IN_QUEUE if queued.items else CLAIMED
