"""Adds, claims and ends the jobs of queues. `QueueNames` has their keys, and `jobs.py` finds them.

Only workers make room in a queue. So from cluster version 7 on, no quota judges their steps, which add at
most a claim and two notes to each job.
"""

import json
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from kvstore.base.codes import BAD_REQUEST, IGNORE_VALUE
from kvstore.protocol import KeyValue, recipes
from kvstore.protocol.fields import CREATE_REVISION, KEY, LEASE, MOD_REVISION, VALUE, VERSION
from kvstore.protocol.recipes import (
    CLAIM,
    SMALL_JOB_BYTES,
    TIME_DIGITS,
    WORKERS_VERSION,
    QueueNames,
    time_digits,
)
from kvstore.protocol.unpacking import Refused, error_result
from kvstore.state_machine.recipes.jobs import FreeJobs, claims_of, delayed_jobs
from kvstore.state_machine.recipes.values import foreign_value, number_of
from kvstore.state_machine.recipes.writer import Operations, Writer, delete, put
lazy from kvstore.state_machine.committer import Committer

MOVED_JOBS: Final = 1000  # by one TAKE
MOVED_BYTES: Final = 1_500_000  # of their keys and values, as in a client's transaction. One job always moves
EXEMPT_PLACES: Final = 16  # of one lease, in the lines of all queues. Quotas judge further ones
_MAX_TRIED: Final = 1 << 53  # a result holds only 64 bits
_MAX_NOTE_BYTES: Final = 8192

SHARED_TOKEN: Final = error_result(BAD_REQUEST, "several claims of this lease have this token: name the job")


class Queues(Writer):
    """A job's attempt is its version, less one, plus the number in its note `jobs-tried/ID`."""

    def __init__(self, committer: Committer) -> None:
        super().__init__(committer)
        self._commit_beyond_quotas = committer.commit_beyond_quotas
        self.free_jobs = FreeJobs()

    def enqueue(
        self, name: bytes, priority: int, delay_ms: int, once: bytes, once_ms: int, *values: bytes
    ) -> tuple[bool, list[bytes]]:
        """Returns whether the jobs are new, and their ids. Those of a duplicate are the first put's."""
        store, names, now = self._state.store, QueueNames(name), self._now_ms
        if once and (mark := store.get(names.once + once)) is not None:
            until, *known = mark[VALUE].split() or [b""]
            if len(until) != TIME_DIGITS or not until.isdigit() or len(known) > recipes.MAX_JOBS:
                raise foreign_value(mark)
            if now < int(until):
                return False, known
        due = now + delay_ms
        folder, tail = (names.later_key(due), b"-" + time_digits(due)) if delay_ms else (names.jobs, b"")
        # Revisions and indexes recur in another cluster, whose jobs may have been imported.
        unique = now << 16 | self._leases.index & 0xFFFF
        ids = [
            b"%03d-%016x-%04x-%016x%b" % (priority, store.revision, number, unique, tail)
            for number in range(len(values))
        ]
        puts = [put(folder + job, value) for job, value in zip(ids, values)]
        if once:
            marks = {names.once + once: b" ".join([time_digits(now + once_ms), *ids])}
            if len(ids) == 1 and self._state.cluster_version >= WORKERS_VERSION:
                marks[names.mark_note(ids[0])] = once
            lease = self._leases.idle_lease(once_ms, now, len(marks))
            puts += (put(key, value, lease) for key, value in marks.items())
        self._commit(*puts)
        return True, ids

    def take(self, name: bytes, lease: int, joins: int) -> tuple[Any, ...]:
        """Returns the state, the token and any job's id. A lease with a job of the queue gets no other."""
        store, names = self._state.store, QueueNames(name)
        self._leases.require(lease)
        for claim in claims_of(store, names, lease):
            if store.get(job := claim.removesuffix(CLAIM)):
                return recipes.HAD, self._token(claim), names.id_of(job)
        place, free = names.place(lease), next(self.free_jobs.of(store, names), None)
        moves, first_moved = self.moves(names)
        if moves and (free is None or first_moved <= free):
            self.step(*moves)
            return recipes.AGAIN, 0
        if free is not None:
            self._claim(names, free, [*moves, put(free + CLAIM, b"", lease), delete(place)])
            return recipes.TAKEN, store.revision, names.id_of(free)
        if joins:
            self.join(place, lease)
        return recipes.NO_JOB, self._token(place)

    def step(self, *operations: list[Any]) -> None:
        """Commits a worker's step."""
        if self._state.cluster_version >= WORKERS_VERSION:
            self._commit_beyond_quotas(*operations)
        else:
            self._commit(*operations)

    def join(self, place: bytes, lease: int, *operations: list[Any]) -> None:
        """Commits a worker's step, after which it has a place in line. No job bounds the number of places."""
        store = self._state.store
        if store.get(place) is not None:
            self.step(*operations)
            return
        joining = *operations, put(place, recipes.KNOWS_DELAYS, lease)
        ending = b"/takers/%x" % lease
        keys = store.leased_keys(lease) if store.quotas.by_path else ()
        has_few = sum(key.endswith(ending) for key in keys) < EXEMPT_PLACES
        if has_few and not (
            recipes.is_keys_lease(lease, store.revision) and store.quotas.far_exceeded(place)
        ):
            self.step(*joining)
        else:
            self._commit(*joining)

    def _token(self, key: bytes) -> int:
        record = self._state.store.get(key)
        return 0 if record is None else record[CREATE_REVISION]

    def moves(self, names: QueueNames) -> tuple[Operations, bytes]:
        """Returns a put and a delete for each delayed job that is due, and the first key that they get.

        That key is empty if more jobs are due, since any of those may come first.
        """
        store, left_bytes = self._state.store, MOVED_BYTES
        moves: Operations = []
        jobs: set[bytes] = set()
        for key in islice(delayed_jobs(store, names, self._now_ms), MOVED_JOBS + 1):
            job, value = names.jobs + names.due_and_id(key)[1], store.records_of([key])[0][VALUE]
            left_bytes -= 2 * len(key) + len(value)
            if (moves and left_bytes < 0) or len(jobs) == MOVED_JOBS or job in jobs:
                return moves, b""
            jobs.add(job)
            moves += put(job, value), delete(key)
        return moves, min(jobs, default=b"")

    def _claim(self, names: QueueNames, job: bytes, changes: Operations) -> None:
        with suppress(Refused):  # before cluster version 7, a full quota has no room for a note
            self.step(*changes, self.attempt(names, job))
            return
        self.step(*changes, put(job, b"", flags=IGNORE_VALUE))

    def attempt(self, names: QueueNames, job: bytes) -> list[Any]:
        """Returns what counts an attempt: a note, if another version of the job would fill the history."""
        record = self._state.store.get(job)
        if record is not None and len(record[VALUE]) <= SMALL_JOB_BYTES:
            return put(job, b"", flags=IGNORE_VALUE)
        return self._note(names, job, self._tried(names, job) + 1)

    def _note(self, names: QueueNames, job: bytes, tried: int) -> list[Any]:
        return put(names.tried + names.id_of(job), b"%d" % tried)

    def _tried(self, names: QueueNames, job: bytes) -> int:
        """A note that is broken must not block the job, and with it the queue."""
        if (note := self._state.store.get(names.tried + names.id_of(job))) is None:
            return 0
        try:
            return max(-_MAX_TRIED, min(number_of(note), _MAX_TRIED))
        except Refused:
            return 0

    def holds(self, lease: int, claim: bytes, token: int) -> bool:
        record = self._state.store.get(claim)
        return record is not None and record[LEASE] == lease != 0 and record[CREATE_REVISION] == token

    def claimed(
        self, names: QueueNames, lease: int, token: int, job_id: bytes, revision: int
    ) -> tuple[int, bytes, bytes, int, bytes] | None:
        """Returns the token, and the job's id, value and attempt, and the note on its death.

        Returns None if the job or this claim is gone. It shows nothing that was put after `revision`, because
        nobody judges the rights of a retry.
        """
        store, job = self._state.store, names.jobs + job_id
        if (record := store.get(job)) is None or not self.holds(lease, job + CLAIM, token):
            return None
        why = store.get(names.why + job_id) if names.why in names.notes else None
        if record[MOD_REVISION] > revision or (why and why[MOD_REVISION] > revision):
            return None
        attempt, note = self._tried(names, job) + record[VERSION] - 1, why[VALUE] if why else b""
        return token, job_id, record[VALUE], attempt, note[:_MAX_NOTE_BYTES]

    def claim_with(self, names: QueueNames, lease: int, token: int) -> bytes | None:
        """Returns the key of the lease's claim with this token, or of any for 0. Raises Refused."""
        store = self._state.store
        claims = store.records_of(claims_of(store, names, lease))
        keys = [each[KEY] for each in claims if token in (0, each[CREATE_REVISION])]
        if token and len(keys) > 1 and self._state.cluster_version >= WORKERS_VERSION:
            raise Refused(SHARED_TOKEN)
        return keys[0] if keys else None

    def finish(
        self, name: bytes, lease: int, token: int, how: int, amount: int, error: str, ends_lease: int
    ) -> tuple[bool]:
        """Returns whether the lease had that claim. `amount` is a delay, or the attempts of a dead job."""
        names = QueueNames(name)
        if (claim := self.claim_with(names, lease, token)) is None:
            return (False,)
        changes, notes = self.ending(names, claim.removesuffix(CLAIM), how, amount, error)
        try:
            self.step(*changes, *notes)
        except Refused:  # before cluster version 7, a full quota has room only for a move
            self.step(*changes)
        if ends_lease:
            self.end_lease(lease)
        return (True,)

    def end_lease(self, lease: int) -> None:
        if not self._state.store.leased_keys(lease):
            self._state.leases.drop(lease)

    def ending(
        self, names: QueueNames, job: bytes, how: int, amount: int, error: str
    ) -> tuple[Operations, Operations]:
        """Returns what ends a claim and deletes or moves its job, and what writes the job's notes."""
        if how == recipes.DONE or (record := self._state.store.get(job)) is None:
            return [delete(job + CLAIM), *self._forget(names, job)], []
        moves, notes = self._put_aside(names, record, how, amount, error)
        return [delete(job + CLAIM), *moves], notes

    def _put_aside(
        self, names: QueueNames, record: KeyValue, how: int, amount: int, error: str
    ) -> tuple[Operations, Operations]:
        """Returns what moves a job that is not done, and what writes its notes."""
        job, value = record[KEY], record[VALUE]
        job_id, tried = names.id_of(job), self._tried(names, job) - (how == recipes.UNSEEN)
        if how == recipes.BACK:
            return [], []
        if how == recipes.DEAD:
            dead, why = (
                QueueNames(names.dead),
                {"attempts": amount, "error": error[: recipes.MAX_ERROR_CHARACTERS]},
            )
            moves = [*self._forget(names, job), put(dead.jobs + job_id, value)]
            return moves, [put(dead.why + job_id, json.dumps(why).encode())]
        if how == recipes.UNSEEN and not amount:
            return [], [self._note(names, job, tried)]
        moves = [delete(job), put(names.later_key(self._now_ms + amount, job_id), value)]
        return moves, [self._note(names, job, tried + record[VERSION] - 1)]

    def _forget(self, names: QueueNames, job: bytes) -> Operations:
        job_id = names.id_of(job)
        keys = [job, *(prefix + job_id for prefix in names.notes)]
        if self._state.cluster_version >= WORKERS_VERSION:
            keys.append(names.mark_note(job_id))
        return [delete(key) for key in keys if self._state.store.get(key)]
