"""What the commands of recipes ought to do, with a look at all keys for each.

A part of the simulator's model of the store, which has no quotas. Shares no code with the product.
"""

from __future__ import annotations

import json
import re

from kvstore.base import codes
from tests.kvstore.state_machine.plain_transaction import holds
from tests.kvstore.state_machine.recipes.plain_places import CLAIM, ID, delayed_jobs, free_jobs, named
from tests.kvstore.state_machine.recipes.plain_rates import PlainRate, is_foreign

OWN_LEASES = 0x10A55E47C39D1B
IDLE_LEASES = range(OWN_LEASES - 2**20, OWN_LEASES)
SPARE_LEASES = range(IDLE_LEASES.start - 2**40, IDLE_LEASES.start)
NO_JOB, TAKEN, AGAIN, HAD = range(4)
DONE, BACK, UNSEEN, LATER, DEAD = range(5)
SMALL_JOB_BYTES = 256


class Refusal(Exception):
    """Its argument is the code."""


def owns_lease(record, version):
    _, _, created, changed, _, lease = record
    if version >= 7 and lease in SPARE_LEASES:
        revisions = range(SPARE_LEASES.index(lease) // 256, changed + 1, 2**32)
        return bool(revisions) and revisions[-1] >= created
    return version >= 6 and created <= lease - OWN_LEASES <= changed


class PlainRecipes:
    """Owned by the model of the store. A command returns the fields of its result after the revision."""

    def __init__(self, store):
        self._store, self._records = store, store.records
        self.moved_jobs, self.passed_keys = 1000, 2**18  # the most, for one TAKE
        self.refused_rates = 0
        self._commands = {
            codes.ADD: self._add,
            codes.PUT_TTL: self._put_ttl,
            codes.RATE: self._rate,
            codes.ENQUEUE: self._enqueue,
            codes.TAKE: self._take,
            codes.FINISH: self._finish,
        }

    def execute(self, operation, arguments):
        try:
            fields = self._commands[operation](*arguments)
        except Refusal as refusal:
            return [*refusal.args]
        return [codes.OK, self._store.revision, *fields]

    def _value(self, key):
        return self._records[key][1] if key in self._records else b""

    def _lease(self, key):
        return self._records[key][5] if key in self._records else 0

    # -- counters, puts with a TTL and rate limits -----------------------------------------------------

    def _add(self, key, digits):
        if not re.fullmatch(rb"([+-]?\d{1,600})?", self._value(key).strip()):
            raise Refusal(codes.BAD_REQUEST)
        total = int(self._value(key).strip() or 0) + int(digits)
        if abs(total) >= 10**600:
            raise Refusal(codes.TOO_LARGE)
        self._store.commit({key: (b"%d" % total, self.kept_lease(self._lease(key)))})
        return [b"%d" % total]

    def _put_ttl(self, key, value, ttl, flags, compares):
        if not all(holds(self._records, compare) for compare in compares):
            return False, []
        before = self._records.get(key)
        if flags & codes.IGNORE_VALUE and before is None:
            raise Refusal(codes.KEY_NOT_FOUND)
        lease = self._own_lease(ttl)
        self._store.commit({key: (before[1] if flags & codes.IGNORE_VALUE else value, lease)})
        return True, [[codes.OK, self._store.revision, before if flags & codes.PREV_KV else None]]

    def _own_lease(self, ttl):
        lease = OWN_LEASES + self._store.revision + 1
        if self._store.version >= 7 and (lease in self._store.leases or lease >= 2**53):
            lease = SPARE_LEASES[(self._store.revision + 1) % 2**32 * 256]
        return self._store.grant_from(lease, ttl)

    def kept_lease(self, lease):
        return 0 if lease in IDLE_LEASES else lease

    def _idle_lease(self, keep_ms):
        power = next(power for power in range(1, 64) if 1000 * 2**power >= keep_ms)
        quarter = self._store.told_ms // (250 * 2**power)
        lease = IDLE_LEASES.start + 2**14 * power + 2**10 * (quarter % 16)
        while lease in self._store.leases and not self._store.renew(lease):
            lease += 1
        return lease if lease in self._store.leases else self._store.grant_from(lease, 2**power)

    def _rate(self, key, limit, period, wait_ms, unused_ms, takes):
        now, lease = self._store.told_ms, self._lease(key)
        kept_ms = 1000 * self._store.leases[lease].ttl_seconds if lease in IDLE_LEASES else 0
        try:
            rate = PlainRate(self._value(key), limit, period, self._store.version)
        except ValueError:
            raise Refusal(codes.BAD_REQUEST) from None
        if lease not in IDLE_LEASES:
            if rate.is_bounded and is_foreign(self._value(key), now, period):
                raise Refusal(codes.BAD_REQUEST)
            kept_ms = 10**12 * rate.has_high_limit
        changes = [unused_ms and rate.give_back(unused_ms, now), rate.pull_back(now)]
        turn = rate.earliest(now)
        if has_turn := takes and turn - now <= wait_ms:
            rate.add(turn, now, kept_ms)
        if has_turn or any(changes):
            rate.bound(now, kept_ms)
            if lease in IDLE_LEASES or key not in self._records:
                lease = self._idle_lease(max(kept_ms, turn - now + period))
            self._store.commit({key: (rate.value(), lease)})
        self.refused_rates += takes and not has_turn
        return turn if has_turn else 0, turn - now

    # -- queues ----------------------------------------------------------------------------------------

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
            puts[mark] = b" ".join([b"%015d" % (now + once_ms), *ids]), self._idle_lease(once_ms)
        self._store.commit(puts)
        return True, ids

    def _claims(self, name, lease):
        claims = named(self._records, name + b"/jobs/", ID + CLAIM)
        return [key for key in claims if lease and self._lease(key) == lease]

    def _take(self, name, lease, joins):
        if not self._store.is_alive(lease):
            raise Refusal(codes.LEASE_NOT_FOUND)
        for claim in self._claims(name, lease):
            if claim.removesuffix(CLAIM) in self._records:
                return HAD, *self._claimed(name, claim.removesuffix(CLAIM))
        free, place = self._first_free(name), name + b"/takers/%x" % lease
        changes, is_all = self._moves(name)
        moved = [key for key, change in changes.items() if change]
        if changes and (not is_all or free is None or min(moved) <= free):
            self._store.commit(changes)
            return AGAIN, 0
        if free is not None:
            if len(self._value(free)) > SMALL_JOB_BYTES:
                changes[self._note(name, free)] = b"%d" % (self._tried(name, free) + 1), 0
            else:
                changes[free] = self._value(free), 0
            self._store.commit(changes | {free + CLAIM: (b"", lease), place: None})
            return TAKEN, *self._claimed(name, free)
        if joins and place not in self._records:
            self._store.commit({place: (b"delays", lease)})
        return NO_JOB, self._records[place][2] if place in self._records else 0

    def _first_free(self, name):
        free, jobs = next(iter(free_jobs(self._records, name)), None), name + b"/jobs/"
        if sum(jobs + b"0" <= key < (free or jobs + b":") for key in self._records) > self.passed_keys:
            raise Refusal(codes.TOO_LARGE)
        return free

    def _moves(self, name):
        """Returns the changes that move due jobs, and whether these are all."""
        changes = {}
        for due, job, key in delayed_jobs(self._records, name):
            if due <= self._store.told_ms:
                if len(changes) == 2 * self.moved_jobs or name + b"/jobs/" + job in changes:
                    return changes, False
                changes |= {name + b"/jobs/" + job: (self._value(key), 0), key: None}
        return changes, True

    def _note(self, name, job, folder=b"/jobs-tried/"):
        return name + folder + job.rpartition(b"/")[2]

    def _tried(self, name, job):
        text = self._value(self._note(name, job)).strip()
        return int(text) if re.fullmatch(rb"-?\d+", text) else 0

    def _claimed(self, name, job):
        why = self._value(self._note(name, job, b"/jobs-why/")) if name.endswith(b"/dead") else b""
        attempt = self._tried(name, job) + self._records[job][4] - 1
        return self._records[job + CLAIM][2], job.rpartition(b"/")[2], self._value(job), attempt, why

    def _finish(self, name, lease, token, how, amount, error, ends_lease):
        claims = [key for key in self._claims(name, lease) if token in (0, self._records[key][2])]
        if not claims:
            return [False]
        job = claims[0].removesuffix(CLAIM)
        note, value = self._note(name, job), self._value(job)
        changes = {job: None, note: None}
        if name.endswith(b"/dead"):
            changes[self._note(name, job, b"/jobs-why/")] = None
        if how == DONE or job not in self._records:
            pass
        elif how == DEAD:
            why = json.dumps({"attempts": amount, "error": error[:500]}).encode()
            changes[self._note(name, job, b"/dead/jobs/")] = value, 0
            changes[self._note(name, job, b"/dead/jobs-why/")] = why, 0
        elif how == BACK:
            changes = {}
        elif how == UNSEEN and not amount:
            changes = {note: (b"%d" % (self._tried(name, job) - 1), 0)}
        else:
            attempts = self._claimed(name, job)[3] - (how == UNSEEN)
            later = self._note(name, job, b"/jobs-later/%015d-" % (self._store.told_ms + amount))
            changes = {job: None, later: (value, 0), note: (b"%d" % attempts, 0)}
        self._store.commit(changes | {claims[0]: None})
        if ends_lease:
            self._store.drop_if_unused(lease)
        return [True]
