"""What counters, puts with a TTL and rate limits ought to do. `plain_queues.py` has the queues.

A part of the simulator's model of the store. Shares no code with the product.
"""

import re
from contextlib import contextmanager

from kvstore.base import codes
from tests.unit.kvstore.state_machine.plain_transaction import holds
from tests.unit.kvstore.state_machine.recipes.plain_rates import PlainRate, is_foreign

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
        self.refused_rates = 0
        self.commands = {codes.ADD: self._add, codes.PUT_TTL: self._put_ttl, codes.RATE: self._rate}

    def _value(self, key):
        return self._records[key][1] if key in self._records else b""

    def _lease(self, key):
        return self._records[key][5] if key in self._records else 0

    def _add(self, key, digits):
        if not re.fullmatch(rb"([+-]?\d{1,600})?", self._value(key).strip()):
            raise Refusal(codes.BAD_REQUEST)
        total = int(self._value(key).strip() or 0) + int(digits)
        if abs(total) >= 10**600:
            raise Refusal(codes.TOO_LARGE)
        self._store.commit({key: (b"%d" % total, self.kept_lease(self._lease(key)))}, is_transaction=False)
        return [b"%d" % total]

    def _put_ttl(self, key, value, ttl, flags, compares):
        if not all(holds(self._records, compare) for compare in compares):
            return False, []
        before = self._records.get(key)
        with self.own_leases() as own:
            change = self._store.resolved(key, value, own(ttl), flags)
            self._store.commit({key: change}, may_claim=self._store.version < 7)
        return True, [[codes.OK, self._store.revision, before if flags & codes.PREV_KV else None]]

    @contextmanager
    def own_leases(self):
        """Gives a function that grants the lease of a put with a TTL. A refused put leaves none behind."""
        granted = []

        def grant(ttl):
            lease = OWN_LEASES + self._store.revision + 1
            if self._store.version >= 7 and (lease in self._store.leases or lease >= 2**53):
                lease = SPARE_LEASES[(self._store.revision + 1) % 2**32 * 256]
            granted.append(self._store.grant_from(lease, ttl))
            return granted[-1]

        try:
            yield grant
        finally:
            for lease in granted:
                self._store.drop_if_unused(lease)

    def kept_lease(self, lease):
        return 0 if lease in IDLE_LEASES else lease

    def idle_lease(self, keep_ms):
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
        changes.append(lease in IDLE_LEASES and rate.cap(now + kept_ms))
        turn = rate.earliest(now)
        if has_turn := takes and turn - now <= wait_ms:
            rate.add(turn, now, kept_ms)
        if has_turn or any(changes):
            rate.bound(now, kept_ms)
            if lease in IDLE_LEASES or key not in self._records:
                lease = self.idle_lease(max(kept_ms, turn - now + period))
            self._store.commit({key: (rate.value(), lease)}, is_transaction=False)
        self.refused_rates += takes and not has_turn
        return turn if has_turn else 0, turn - now
