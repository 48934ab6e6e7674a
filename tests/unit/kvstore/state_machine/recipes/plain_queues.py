"""What the commands of queues ought to do in cluster versions 6 and 7, with a look at all keys for each.

A part of the simulator's model of the store. Shares no code with the product. Each command collects its
changes, and commits them at its end.
"""

import json
import re

from kvstore.base import codes
from tests.unit.kvstore.state_machine.plain_transaction import is_ambiguous, is_in
from tests.unit.kvstore.state_machine.recipes.plain_places import CLAIM, ID, delayed_jobs, free_jobs, named
from tests.unit.kvstore.state_machine.recipes.plain_recipes import (
    AGAIN,
    BACK,
    DEAD,
    DONE,
    HAD,
    NO_JOB,
    SMALL_JOB_BYTES,
    TAKEN,
    UNSEEN,
    Refusal,
)

JOB_KEYS = 6  # a job weighs its value in a batch, and its key as often as this


def id_of(key):
    return key.removesuffix(CLAIM).rpartition(b"/")[2]


class PlainQueues:
    """Owned by the model of the store. A command returns the fields of its result after the revision."""

    def __init__(self, store):
        self._store, self._records = store, store.records
        # The most, for one command:
        self.moved_jobs, self.passed_keys, self.exempt_places = 1000, 2**18, 16
        self.moved_bytes = self.batch_bytes = 1_500_000
        self.commands = {
            codes.ENQUEUE: self._enqueue,
            codes.TAKE: self._take,
            codes.FINISH: self._finish,
            codes.WORK: self._work,
            codes.DONE_WITH: self._done_with,
        }

    def repeated(self, operation, arguments, first):
        """Returns the answer to a retry, given the first one. It has only what is unchanged."""
        if first[0] != codes.OK or operation not in (codes.TAKE, codes.WORK):
            return first
        name, lease, *_ = arguments

        def unchanged(job_id, token):
            notes = [name + b"/jobs-why/" + job_id] * name.endswith(b"/dead")
            records = filter(None, map(self._records.get, [name + b"/jobs/" + job_id, *notes]))
            return all(record[3] <= first[1] for record in records) and self._held(name, lease, job_id, token)

        if operation == codes.WORK:
            jobs = [job for token, job_id, *_ in first[5] if (job := unchanged(job_id, token))]
            return [*first[:5], jobs, [each for each in self._all_claims(name, lease) if each[1] <= first[1]]]
        if first[2] in (NO_JOB, AGAIN):
            return first
        job = unchanged(first[4], first[3])
        return [*first[:3], *job] if job else [*first[:2], AGAIN, 0]

    def _value(self, key):
        return self._records[key][1] if key in self._records else b""

    # -- jobs and claims -------------------------------------------------------------------------------

    def _note(self, name, job, folder=b"/jobs-tried/"):
        return name + folder + id_of(job)

    def _tried(self, name, job):
        text = self._value(self._note(name, job)).strip()
        return max(-(2**53), min(int(text), 2**53)) if re.fullmatch(rb"[+-]?\d{1,600}", text) else 0

    def _claimed(self, name, job):
        why = self._value(self._note(name, job, b"/jobs-why/")) if name.endswith(b"/dead") else b""
        attempt = self._tried(name, job) + self._records[job][4] - 1
        return [self._records[job + CLAIM][2], id_of(job), self._value(job), attempt, why]

    def _all_claims(self, name, lease):
        """Returns the id and token of each."""
        claims = map(self._records.get, named(self._records, name + b"/jobs/", ID + CLAIM))
        return [[id_of(key), token] for key, _, token, _, _, its in claims if its == lease != 0]

    def _held(self, name, lease, job_id, token):
        """Returns the job as a take does, if it exists and has this claim."""
        job = name + b"/jobs/" + job_id
        is_held = job in self._records and [job_id, token] in self._all_claims(name, lease)
        return self._claimed(name, job) if is_held else None

    def _claim_with(self, name, lease, token):
        """Returns the id of the job, or None."""
        ids = [job_id for job_id, its in self._all_claims(name, lease) if token in (0, its)]
        if token and len(ids) > 1 and self._store.version >= 7:
            raise Refusal(codes.BAD_REQUEST)
        return ids[0] if ids else None

    def _step(self, changes, *, is_judged=False):
        """Only workers make room, so no quota stops them in version 7."""
        self._store.commit(changes, is_judged=is_judged or self._store.version < 7)

    def _step_or(self, changes, fewer):
        """In version 6, a full quota has no room for notes."""
        try:
            self._step(changes)
        except Refusal:
            self._step(fewer)

    # -- puts ------------------------------------------------------------------------------------------

    def _enqueue(self, name, priority, delay_ms, once, once_ms, *values):
        now, mark = self._store.told_ms, name + b"/once/" + once
        if once and mark in self._records:
            if not re.fullmatch(rb"\d{15}( \S+)*", self._value(mark)):
                raise Refusal(codes.BAD_REQUEST)
            until, *ids = self._value(mark).split()
            if now < int(until):
                return False, ids
        ids, puts, unique = [], {}, b"%012x%04x" % (now, self._store.index % 2**16)
        for number, value in enumerate(values):
            job = b"%03d-%016x-%04x-%b" % (priority, self._store.revision, number, unique)
            ids.append(job + b"-%015d" % (now + delay_ms) if delay_ms else job)
            folder = b"/jobs-later/%015d-" % (now + delay_ms) if delay_ms else b"/jobs/"
            puts[name + folder + ids[-1]] = value, 0
        if once:
            lease = self._store.recipes.idle_lease(once_ms)
            puts[mark] = b" ".join([b"%015d" % (now + once_ms), *ids]), lease
            if len(ids) == 1 and self._store.version >= 7:
                puts[self._note(name, ids[0]) + b"/once"] = once, lease
        self._store.commit(puts)
        return True, ids

    # -- takes -----------------------------------------------------------------------------------------

    def _take(self, name, lease, joins):
        if not self._store.is_alive(lease):
            raise Refusal(codes.LEASE_NOT_FOUND)
        for job_id, token in self._all_claims(name, lease):
            if job := self._held(name, lease, job_id, token):
                return HAD, *job
        free, place = next(self._free(name), None), name + b"/takers/%x" % lease
        changes, moved, is_all = self._moves(name)
        if moved and (not is_all or free is None or min(moved) <= free):
            self._step(changes)
            return AGAIN, 0
        if free is not None:
            changes |= {free + CLAIM: (b"", lease), place: None}
            self._step_or(changes | self._attempt(name, free), changes | {free: (self._value(free), 0)})
            return TAKEN, *self._claimed(name, free)
        if joins:
            self._join(place, lease, {})
        return NO_JOB, self._records[place][2] if place in self._records else 0

    def _free(self, name):
        """Yields the free jobs, as far as a command looks."""
        jobs = name + b"/jobs/"
        for job in [*free_jobs(self._records, name), None]:
            if sum(jobs + b"0" <= key < (job or jobs + b":") for key in self._records) > self.passed_keys:
                raise Refusal(codes.TOO_LARGE)
            if job:
                yield job

    def _moves(self, name):
        """Returns the changes that move due jobs, their values by new key, and whether these are all."""
        changes, moved, size = {}, {}, 0
        for due, job_id, key in delayed_jobs(self._records, name):
            if due <= self._store.told_ms:
                job, size = name + b"/jobs/" + job_id, size + 2 * len(key) + len(self._value(key))
                if len(moved) == self.moved_jobs or job in moved or (moved and size > self.moved_bytes):
                    return changes, moved, False
                moved[job] = self._value(key)
                changes |= {job: (moved[job], 0), key: None}
        return changes, moved, True

    def _attempt(self, name, job):
        if job in self._records and len(self._value(job)) <= SMALL_JOB_BYTES:
            return {job: (self._value(job), 0)}
        return {self._note(name, job): (b"%d" % (self._tried(name, job) + 1), 0)}

    def _join(self, place, lease, changes):
        if place in self._records:
            self._step(changes)
            return
        own = (key for key, record in self._records.items() if record[5] == lease)
        places = sum(key.endswith(b"/takers/%x" % lease) for key in own)
        self._step(changes | {place: (b"delays", lease)}, is_judged=places >= self.exempt_places)

    # -- ends ------------------------------------------------------------------------------------------

    def _ending(self, name, job_id, how, amount=0, error=""):
        """Returns the changes of the job and its claim, and the notes that are written beside them."""
        job = name + b"/jobs/" + job_id
        note, value, freed = self._note(name, job), self._value(job), {job + CLAIM: None}
        gone = freed | {job: None, note: None}
        if name.endswith(b"/dead"):
            gone[self._note(name, job, b"/jobs-why/")] = None
        if self._store.version >= 7:
            gone[note + b"/once"] = None
        if how == DONE or job not in self._records:
            return {key: None for key in gone if key in self._records}, {}
        if how == DEAD:
            why = json.dumps({"attempts": amount, "error": error[:500]}).encode()
            dead = {self._note(name, job, b"/dead/jobs/"): (value, 0)}
            return gone | dead, {self._note(name, job, b"/dead/jobs-why/"): (why, 0)}
        if how == BACK:
            return freed, {}
        if how == UNSEEN and not amount:
            return freed, {note: (b"%d" % (self._tried(name, job) - 1), 0)}
        attempts = self._claimed(name, job)[3] - (how == UNSEEN)
        later = self._note(name, job, b"/jobs-later/%015d-" % (self._store.told_ms + amount))
        return freed | {job: None, later: (value, 0)}, {note: (b"%d" % attempts, 0)}

    def _finish(self, name, lease, token, how, amount, error, ends_lease):
        if (job_id := self._claim_with(name, lease, token)) is None:
            return [False]
        changes, notes = self._ending(name, job_id, how, amount, error)
        self._step_or(changes | notes, changes)
        if ends_lease:
            self._store.drop_if_unused(lease)
        return [True]

    def _done_with(self, name, lease, job_id, token, ends_lease, writes):
        job_id = job_id or self._claim_with(name, lease, token)
        if [job_id, token] not in self._all_claims(name, lease):
            return [False]
        changes, _ = self._ending(name, job_id, DONE)
        plain = [[codes.DELETE if kind == codes.DELETE else codes.PUT, *rest] for kind, *rest in writes]
        if is_ambiguous([*([codes.DELETE, key, b""] for key in changes), *plain]):
            raise Refusal(codes.BAD_REQUEST)
        with self._store.recipes.own_leases() as own:
            for kind, key, second, *rest in writes:
                if kind == codes.DELETE:
                    changes |= {each: None for each in self._records if is_in(each, key, second)}
                elif kind == codes.PUT:
                    changes[key] = self._store.resolved(key, second, *rest)
                else:
                    changes[key] = self._store.resolved(key, second, own(rest[0]), rest[1])
            self._store.commit(changes, may_claim=all(kind != codes.PUT_TTL for kind, *_ in writes))
        if ends_lease:
            self._store.drop_if_unused(lease)
        return [True]

    # -- batches ---------------------------------------------------------------------------------------

    def _work(self, name, lease, count, joins, ends):
        if not self._store.is_alive(lease):
            raise Refusal(codes.LEASE_NOT_FOUND)
        changes, ended = self._batch_of_ends(name, lease, ends)
        state, jobs = AGAIN, []
        if len(ended) == len(ends):
            moves, moved, is_all = self._moves(name) if count else ({}, {}, True)
            put_bytes = sum(len(key) + len(new[0]) for key, new in (changes | moves).items() if new)
            if any(job in self._records or job + CLAIM in self._records for job in moved):
                changes, ended = moves, []  # a job exists twice, and one revision changes a key only once
            elif not (changes and moves and put_bytes > self.batch_bytes):
                changes |= moves
                if is_all:
                    jobs = self._batch_of_jobs(name, moved, count)
                    state = TAKEN if jobs else NO_JOB
        for job in jobs:
            changes |= {job + CLAIM: (b"", lease)} | self._attempt(name, job)
        place = name + b"/takers/%x" % lease
        if joins and not jobs:
            self._join(place, lease, changes)
        else:
            self._step(changes | {place: None})
        token = self._records[place][2] if place in self._records else 0
        return state, token, ended, [self._claimed(name, job) for job in jobs], self._all_claims(name, lease)

    def _batch_of_ends(self, name, lease, ends):
        claims, changes, ended, size = self._all_claims(name, lease), {}, [], 0
        for job_id, token, *outcome in ends:
            if [job_id, token] in claims:
                job = name + b"/jobs/" + job_id
                size += JOB_KEYS * len(job) + len(self._value(job))
                if any(ended) and size > self.batch_bytes:
                    break
                for some in self._ending(name, job_id, *outcome):
                    changes |= some
            ended.append([job_id, token] in claims)
        return changes, ended

    def _batch_of_jobs(self, name, moved, count):
        """A job that this command frees is not among them. They end where the command stops looking."""
        values = {}
        try:
            for job in self._free(name) if count else ():
                values[job] = self._value(job)
            values |= moved
        except Refusal:
            if not values:
                raise
            values |= {job: value for job, value in moved.items() if job < max(values)}
        jobs = sorted(values)[:count]
        while (
            len(jobs) > 1 and sum(JOB_KEYS * len(job) + len(values[job]) for job in jobs) > self.batch_bytes
        ):
            jobs.pop()
        return jobs
