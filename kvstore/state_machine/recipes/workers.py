"""WORK and DONE_WITH: a worker's ends and takes in one batch, and the end of a job together with writes.

A log entry costs more than the work on a job, so WORK spreads that cost over many jobs (batching). It is one
transaction, so its claims share their token, and each end names its job. Its caller may lose an answer, and
would then renew claims that nobody works on. So each answer names all claims of the lease.
"""

from heapq import merge
from itertools import islice
from typing import Any, Final

from kvstore.base.codes import BAD_REQUEST, PUT, PUT_TTL, TOO_LARGE
from kvstore.protocol import recipes
from kvstore.protocol.fields import CREATE_REVISION, KEY, LEASE, VALUE
from kvstore.protocol.recipes import CLAIM, End, QueueNames, is_job_id
from kvstore.protocol.transaction_encoding import has_duplicate_key
from kvstore.protocol.unpacking import Refused, error_result
from kvstore.state_machine.recipes.jobs import claims_of
from kvstore.state_machine.recipes.queues import MOVED_BYTES, Queues
from kvstore.state_machine.recipes.writer import Operations, Writer, delete, put
lazy from kvstore.state_machine.committer import Committer

BATCH_BYTES: Final = MOVED_BYTES  # of the jobs that one WORK ends, and of those that it claims
_KEYS: Final = 6  # the most that a step changes for one job
TOO_MANY_CLAIMS: Final = error_result(TOO_LARGE, "the claims of this lease are too long for one answer")
OWN_KEY: Final = error_result(BAD_REQUEST, "the writes of a job's end cannot put the keys of that job")


class Workers(Writer):
    def __init__(self, committer: Committer, queues: Queues) -> None:
        super().__init__(committer)
        self._queues = queues

    def work(self, name: bytes, lease: int, count: int, joins: int, ends: list[End]) -> tuple[Any, ...]:
        """Returns the state, the token of the place or the new claims, the ends' results, and the new ids."""
        self._leases.require(lease)
        store, names, queues = self._state.store, QueueNames(name), self._queues
        if (
            sum(len(key) - len(name) for key in store.leased_keys(lease) if key.startswith(name))
            > BATCH_BYTES
        ):
            raise Refused(TOO_MANY_CLAIMS)
        changes, ended = self._ends(names, lease, ends)
        moves: Operations = []
        jobs: list[bytes] = []
        state = recipes.AGAIN
        if len(ended) == len(ends):  # or the slots that `count` relies on are not free yet
            moves, first_moved = queues.moves(names) if count else ([], b"")
            values = {key: value for kind, key, value, *_ in moves if kind == PUT}
            if any(store.get(job) or store.get(job + CLAIM) for job in values):
                changes, ended = [], []  # an import has doubled a job, whose keys the ends might change, too
            elif moves and changes and _put_bytes(changes + moves) > BATCH_BYTES:
                moves = []  # a watcher gets the revision in one message
            elif first_moved or not moves:
                jobs = self._next_jobs(names, values, count)
                state = recipes.TAKEN if jobs else recipes.NO_JOB
        changes += moves
        for job in jobs:
            changes += put(job + CLAIM, b"", lease), queues.attempt(names, job)
        place = names.place(lease)
        if joins and not jobs:
            queues.join(place, lease, *changes)
        else:
            queues.step(*changes, delete(place))
        token = store.revision if jobs else own[CREATE_REVISION] if (own := store.get(place)) else 0
        return state, token, ended, [*map(names.id_of, jobs)]

    def _ends(self, names: QueueNames, lease: int, ends: list[End]) -> tuple[Operations, list[bool]]:
        """Returns the changes of the first ends, and for each of these whether the lease had its claim."""
        changes: Operations = []
        ended: list[bool] = []
        left_bytes = BATCH_BYTES
        for job_id, token, how, amount, error in ends:
            job = names.jobs + job_id
            if is_held := self._holds(lease, job_id, job, token):
                record = self._state.store.get(job)
                left_bytes -= _KEYS * len(job) + (len(record[VALUE]) if record else 0)
                if left_bytes < 0 and changes:
                    break
                for some in self._queues.ending(names, job, how, amount, error):
                    changes += some
            ended.append(is_held)
        return changes, ended

    def _holds(self, lease: int, job_id: bytes, job: bytes, token: int) -> bool:
        return is_job_id(job_id) is not None and self._queues.holds(lease, job + CLAIM, token)

    def _next_jobs(self, names: QueueNames, moved: dict[bytes, bytes], count: int) -> list[bytes]:
        """Returns the first of the jobs that are free, or are being moved with these values."""
        store, left_bytes = self._state.store, BATCH_BYTES
        jobs: list[bytes] = []
        free = self._queues.free_jobs.within_reach(store, names)
        try:
            for job in islice(merge(free, sorted(moved)) if moved else free, count):
                left_bytes -= _KEYS * len(job) + len(
                    record[VALUE] if (record := store.get(job)) else moved[job]
                )
                if left_bytes < 0 and jobs:
                    break
                jobs.append(job)
        except Refused:  # foreign keys hide the next job
            if not jobs:
                raise
        return jobs

    def answer(
        self,
        revision: int,
        name: bytes,
        lease: int,
        state: int,
        token: int,
        ended: list[bool],
        ids: list[bytes],
    ) -> tuple[Any, ...]:
        """Adds what the store has now to the result of work(): the new jobs, and all claims of the lease."""
        store, names = self._state.store, QueueNames(name)
        jobs = [job for job_id in ids if (job := self._queues.claimed(names, lease, token, job_id, revision))]
        claims = [
            (names.id_of(each[KEY].removesuffix(CLAIM)), each[CREATE_REVISION])
            for each in store.records_of(claims_of(store, names, lease))
            if each[CREATE_REVISION] <= revision
        ]
        return state, 0 if ids else token, ended, jobs, claims

    def done_with(
        self, name: bytes, lease: int, job_id: bytes, token: int, ends_lease: int, writes: Operations
    ) -> tuple[bool]:
        """Returns whether the lease had that claim. If not, or after a refusal, nothing is written."""
        store, names = self._state.store, QueueNames(name)
        if not job_id and (claim := self._queues.claim_with(names, lease, token)):
            job_id = names.id_of(claim.removesuffix(CLAIM))
        if not self._holds(lease, job_id, job := names.jobs + job_id, token):
            return (False,)
        changes, _ = self._queues.ending(names, job, recipes.DONE, 0, "")
        granted: list[int] = []
        kept = {lease for kind, _, _, lease, *_ in writes if kind == PUT}  # these do not end with their key
        try:
            for kind, key, *arguments in writes:
                if kind == PUT_TTL:
                    value, ttl, flags = arguments
                    replaced = None if (old := store.get(key)) is None or old[LEASE] in kept else old
                    granted.append(self._leases.grant_own(ttl, replaced))
                    changes.append(put(key, value, granted[-1], flags))
                else:
                    changes.append([kind, key, *arguments])
            if has_duplicate_key(changes):  # the decoder has compared the writes with each other
                raise Refused(OWN_KEY)
            self._commit(*changes, has_ttl=bool(granted))
        finally:
            for each in granted:
                self._queues.end_lease(each)
        if ends_lease:
            self._queues.end_lease(lease)
        return (True,)


def _put_bytes(operations: Operations) -> int:
    return sum(len(key) + len(value) for kind, key, value, *_ in operations if kind == PUT)
