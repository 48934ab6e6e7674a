"""Adds, claims and ends the jobs of queues. `QueueNames` has their keys, and `jobs.py` finds them."""

from __future__ import annotations

import json
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from kvstore.base.codes import IGNORE_VALUE
from kvstore.protocol import KeyValue, recipes
from kvstore.protocol.fields import CREATE_REVISION, KEY, VALUE, VERSION
from kvstore.protocol.recipes import CLAIM, SMALL_JOB_BYTES, TIME_DIGITS, QueueNames, time_digits
from kvstore.protocol.unpacking import Refused
from kvstore.state_machine.recipes.jobs import FreeJobs, claims_of, delayed_jobs
from kvstore.state_machine.recipes.values import foreign_value, number_of
from kvstore.state_machine.recipes.writer import Writer, delete, put

if TYPE_CHECKING:
    from kvstore.state_machine.committer import Committer

MOVED_JOBS: Final = 1000  # by one TAKE
MOVED_BYTES: Final = 1_500_000  # of their keys and values, as in a client's transaction. One job always moves
_MAX_TRIED: Final = 1 << 53  # a result holds only 64 bits
_MAX_NOTE_BYTES: Final = 8192

Operations = list[list[Any]]


class Queues(Writer):
    """A job's attempt is its version, less one, plus the number in its note `jobs-tried/ID`."""

    def __init__(self, committer: Committer) -> None:
        super().__init__(committer)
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
            known_until = b" ".join([time_digits(now + once_ms), *ids])
            puts.append(put(names.once + once, known_until, self._leases.idle_lease(once_ms, now)))
        self._commit(*puts)
        return True, ids

    def take(self, name: bytes, lease: int, joins: int) -> tuple[Any, ...]:
        """A lease has one job of a queue at most, so a repeated request finds the same one."""
        store, names = self._state.store, QueueNames(name)
        self._leases.require(lease)
        for claim in claims_of(store, names, lease):
            if store.get(job := claim.removesuffix(CLAIM)):
                return recipes.HAD, *self._claimed(names, job)
        place, free = names.takers + b"%x" % lease, next(self.free_jobs.of(store, names), None)
        moves, first_moved = self._moves(names)
        if moves and (free is None or first_moved <= free):
            self._commit(*moves)
            return recipes.AGAIN, 0
        if free is not None:
            self._claim(names, free, [*moves, put(free + CLAIM, b"", lease), delete(place)])
            return recipes.TAKEN, *self._claimed(names, free)
        if joins and store.get(place) is None:
            self._commit(put(place, recipes.KNOWS_DELAYS, lease))
        return recipes.NO_JOB, 0 if (own := store.get(place)) is None else own[CREATE_REVISION]

    def _moves(self, names: QueueNames) -> tuple[Operations, bytes]:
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
        """Counts the attempt of a large job in its note, since each version of it would fill the history."""
        if len(self._state.store.records_of([job])[0][VALUE]) > SMALL_JOB_BYTES:
            with suppress(Refused):  # a full quota has no room for a note
                self._commit(*changes, self._note(names, job, self._tried(names, job) + 1))
                return
        self._commit(*changes, put(job, b"", flags=IGNORE_VALUE))

    def _note(self, names: QueueNames, job: bytes, tried: int) -> list[Any]:
        return put(names.tried + names.id_of(job), b"%d" % tried)

    def _tried(self, names: QueueNames, job: bytes) -> int:
        """A note that is broken must not block the job, and with it the queue."""
        try:
            tried = number_of(self._state.store.get(names.tried + names.id_of(job)))
        except Refused:
            return 0
        return max(-_MAX_TRIED, min(tried, _MAX_TRIED))

    def _claimed(self, names: QueueNames, job: bytes) -> tuple[int, bytes, bytes, int, bytes]:
        """Returns the token, and the job's id, value and attempt, and the note on its death."""
        store, job_id = self._state.store, names.id_of(job)
        record, claim = store.records_of([job, job + CLAIM])
        why = store.get(names.why + job_id) if names.why in names.notes else None
        attempt, note = self._tried(names, job) + record[VERSION] - 1, why[VALUE] if why else b""
        return claim[CREATE_REVISION], job_id, record[VALUE], attempt, note[:_MAX_NOTE_BYTES]

    def finish(
        self, name: bytes, lease: int, token: int, how: int, amount: int, error: str, ends_lease: int
    ) -> tuple[bool]:
        """Returns whether the lease had that claim. `amount` is a delay, or the attempts of a dead job."""
        store, names = self._state.store, QueueNames(name)
        claims = store.records_of(claims_of(store, names, lease))
        claim = next((each[KEY] for each in claims if token in (0, each[CREATE_REVISION])), None)
        if claim is None:
            return (False,)
        job = claim.removesuffix(CLAIM)
        if how == recipes.DONE or (record := store.get(job)) is None:
            self._commit(delete(claim), *_forget(names, job))
        else:
            moves, notes = self._put_aside(names, record, how, amount, error)
            try:
                self._commit(delete(claim), *moves, *notes)
            except Refused:  # a full quota has room for a move, or the job would block those behind it
                self._commit(delete(claim), *moves)
        if ends_lease and not store.leased_keys(lease):
            self._state.leases.drop(lease)
        return (True,)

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
            moves = [*_forget(names, job), put(dead.jobs + job_id, value)]
            return moves, [put(dead.why + job_id, json.dumps(why).encode())]
        if how == recipes.UNSEEN and not amount:
            return [], [self._note(names, job, tried)]
        moves = [delete(job), put(names.later_key(self._now_ms + amount, job_id), value)]
        return moves, [self._note(names, job, tried + record[VERSION] - 1)]


def _forget(names: QueueNames, job: bytes) -> Operations:
    return [delete(job), *(delete(prefix + names.id_of(job)) for prefix in names.notes)]
