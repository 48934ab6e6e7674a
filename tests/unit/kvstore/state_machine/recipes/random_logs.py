"""Draws a log in which recipes meet all else that changes their keys, with the answer to each entry."""

from random import Random

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol import leases
from kvstore.protocol.history import time_body, version_body, with_message
from tests.harness.bodies import set_quota_body
from tests.simulator.model import StoreModel
from tests.unit.kvstore.state_machine import transaction_log as txn
from tests.unit.kvstore.state_machine.recipes import recipe_log as make
from tests.unit.kvstore.state_machine.recipes.plain_places import CLAIM, place_of
from tests.unit.kvstore.state_machine.recipes.plain_queues import id_of
from tests.unit.kvstore.state_machine.recipes.plain_recipes import DONE, IDLE_LEASES, OWN_LEASES

QUEUES = b"/q", b"/q", b"/q", b"/q", b"/q/dead"
KEYS = b"/a", b"/b", b"/c"
RATES = b"/r", b"/r", b"/r2", b"/a"
VALUES = b"", b"7", b" -3\n", b"text", b"1.5", b"9" * 600
FOREIGN_KEYS = (
    b"/q/jobs/100-x",
    b"/q/jobs/000-0-/below",
    b"/q/jobs/100-0-",  # a job that somebody has written by hand
    b"/q/jobs/100-0-/claim",
    b"/q/jobs/100-ABC-",
    b"/q/jobs/readme",
    b"/q/jobs/",
    b"/q/jobs-later/0",
    b"/q/jobs-later/000000000000001-100-0-",
    b"/q/jobs-later/000000000000002-100-0-",
    b"/q/once/m",
    b"/q/takers/readme",
)


class Story:
    """`log` has the bodies, `results` the model's answers, and `looks` its answers to PLACE by index."""

    def __init__(self, seed: int, length: int, model: StoreModel, share_of_6: float) -> None:
        """Cluster version 7 begins after that share of the log."""
        self.rng, self.model = Random(seed), model
        self.log, self.results, self.looks, self.states = [], [], {}, []
        self._sequence, self._in_session = 0, []
        self._append(version_body(5, make.START_MS))
        self._session = self._append(protocol.open_session_body(bytes(16)))[2]
        kinds = [getattr(self, name) for name in dir(self) if name.startswith("_draw_")]
        # Each seed has a mix of its own, so that some queues grow long and others run dry.
        weights = [self.rng.choice([1, 1, 3]) for _ in kinds]
        kinds += [self._draw_take, self._draw_grant, self._draw_enqueue, self._draw_work, self._draw_retry]
        weights += [self.rng.choice([6, 12]), 2, self.rng.choice([0, 3, 6]), 6, 2]
        for number in range(length):
            if number == 20:
                self._append(version_body(6, model.told_ms))
            if number == 20 + int(share_of_6 * length):
                self._append(version_body(7, model.told_ms))
            self.rng.choices(kinds, weights)[0]()

    def add_rates_of_version_7(self, length: int) -> None:
        """They meet the values that version 6 has left, and those of counters and puts."""
        self._append(version_body(7, self.model.told_ms))
        kinds = self._draw_rate, self._draw_time, self._draw_tick, self._draw_add, self._draw_put
        for kind in self.rng.choices(kinds, [6, 4, 1, 1, 1], k=length):
            kind()

    def _append(self, body):
        self.log.append(body)
        self.results.append(self.model.apply(len(self.log), body))
        self.states.append((self.model.revision, sorted(self.model.leases)))
        return self.results[-1]

    def _header(self):
        self._sequence += 1
        return self._session, self._sequence, max(1, self._sequence - 8)

    def _write(self, command):
        is_in_session = self.rng.random() < 0.6
        body = make.body_of(command, self._header() if is_in_session else (0, 0, 0))
        body = with_message(body, "why") if self.rng.random() < 0.1 else body
        self._in_session += [body] * is_in_session
        return self._append(body)

    def _lease(self):
        """Mostly one of a program. It may be the lease of a put with a TTL, or of no key any more."""
        known = [lease for lease in self.model.leases if lease not in IDLE_LEASES]
        return self.rng.choice(known) if known and self.rng.random() < 0.95 else 99_999

    def _key(self):
        return self.rng.choice(self.rng.choice([KEYS, RATES, FOREIGN_KEYS, [*self.model.records] or KEYS]))

    def _draw_add(self):
        self._write(make.add(self.rng.choice(KEYS), self.rng.choice([1, -1, 0, 2**70, 10**599])))

    def _draw_put_ttl(self):
        rng, key = self.rng, self.rng.choice(KEYS)
        flags = rng.choice([0, 0, codes.PREV_KV, codes.IGNORE_VALUE])
        when = rng.choice([(), (), [txn.compare("version", key, "=", 0)], [txn.ALWAYS, txn.NEVER]])
        value = b"" if flags & codes.IGNORE_VALUE else rng.choice([b"", b"1"])
        self._write(make.put_ttl(key, value, rng.choice([0, 60]), flags, when))

    def _draw_rate(self):
        rng, key = self.rng, self.rng.choice(RATES)
        limit, period = rng.choice(
            [(2, 1000), (2, 1000), (1, 300), (3, 5000)] if key == b"/r" else [(1001, 640)]
        )
        for _ in range(rng.randint(1, 4)):
            words = (self.model.now(key) or [b"", b""])[1].replace(b"*", b" ").split()
            unused = rng.choice([int(word) for word in words if len(word) == 13] or [5]) * (
                rng.random() < 0.25
            )
            self._write(
                make.rate(key, limit, period, rng.choice([0, 500, 10**6]), unused, int(rng.random() < 0.9))
            )

    def _draw_enqueue(self):
        rng = self.rng
        values = [rng.choice([b"", b"job", bytes(256), bytes(257)]) for _ in range(rng.choice([0, 1, 1, 4]))]
        options = {"priority": rng.choice([0, 100, 100, 999]), "delay_ms": rng.choice([0, 0, 0, 1, 700])}
        once = {"once": rng.choice([b"", b"", b"m"]), "once_ms": rng.choice([0, 1000, 5000])}
        self._write(make.enqueue(*values, **options, **once))

    def _draw_take(self):
        lease = self._draw_grant() if self.rng.random() < 0.6 else self._lease()
        self._write(make.take(lease, self.rng.choice(QUEUES), self.rng.randrange(2)))

    def _draw_finish(self):
        rng = self.rng
        claims = [record for key, record in self.model.records.items() if key.endswith(CLAIM)]
        for key, _, token, _, _, lease in rng.sample(claims, min(len(claims), rng.randint(1, 3))):
            how, amount = rng.choice([DONE, *range(5)]), rng.choice([0, 3, 700])
            token, name = rng.choice([token, token, token, 0, token + 1]), key.partition(b"/jobs/")[0]
            self._write(make.finish(lease, token, how, amount, "é" * 501, rng.randrange(2), name))

    def _claims(self):
        """Returns a queue, a lease that mostly has claims there, and their ids and tokens."""
        found = [
            (key.partition(b"/jobs/")[0], each[5])
            for key, each in self.model.records.items()
            if key.endswith(CLAIM)
        ]
        is_new = not found or self.rng.random() < 0.3
        name, lease = (self.rng.choice(QUEUES), self._lease()) if is_new else self.rng.choice(found)
        claims = [
            (id_of(key), token + (self.rng.random() < 0.1))
            for key, _, token, _, _, its in self.model.contents()
            if key.startswith(name + b"/jobs/") and key.endswith(CLAIM)
            if its == lease or self.rng.random() < 0.1
        ]
        return name, lease, self.rng.sample(claims, len(claims))

    def _draw_work(self):
        rng = self.rng
        name, lease, claims = self._claims()
        claims = claims[: rng.choice([0, 1, 2, 64])] + [(b"readme", 1)] * (rng.random() < 0.1)
        ends = [(*claim, rng.choice([DONE, *range(5)]), rng.choice([0, 3, 700]), "é") for claim in claims]
        self._write(make.work(lease, rng.choice([0, 1, 3, 64]), *ends, joins=rng.randrange(2), name=name))

    def _draw_done_with(self):
        rng = self.rng
        for _ in range(rng.randint(1, 3)):
            name, lease, claims = self._claims()
            job_id, token = claims[0] if claims else (b"100-0-", 1)
            keys = *KEYS, b"/q/result", *[name + b"/jobs/" + job_id] * (rng.random() < 0.3)
            writes = [self._write_of_job(key, lease) for key in rng.sample(keys, rng.randint(0, 3))]
            named = job_id * (rng.random() < 0.7)
            self._write(make.done_with(lease, named, token, *writes, ends_lease=rng.randrange(2), name=name))

    def _write_of_job(self, key, lease):
        with_ttl = [codes.PUT_TTL, key, self.rng.choice([b"", b"result"]), self.rng.choice([0, 60]), 0]
        puts = txn.put(key, b"result"), txn.put(key, b"", lease), txn.put(key, b"", self._lease())
        keeping = [codes.PUT_TTL, key, b"", 60, codes.IGNORE_VALUE], txn.put(key, b"", 0, codes.IGNORE_LEASE)
        deletes = txn.delete(key), txn.delete(key, key + b"/")
        return self.rng.choice([*[with_ttl] * 4, *puts, *keeping, *deletes])

    def _draw_quota(self):
        """Mostly one that is about full, or none."""
        path = self.rng.choice([b"/q", b""])
        sizes = [len(key) + len(each[1]) for key, each in self.model.records.items() if key.startswith(path)]
        bounds = (0, len(sizes) + self.rng.choice([-2, 0, 1]) if len(sizes) > 2 else 1), (sum(sizes) + 9, 0)
        for each in [*self.model.quotas]:
            self._append(set_quota_body(0, 0, 0, each, 0, 0))
        if self.rng.random() < 0.4:
            self._append(set_quota_body(0, 0, 0, path, *self.rng.choice(bounds)))

    def _draw_slot(self):
        lease = self._lease()
        value = self.rng.choice([*[b"size=3"] * 4, b"size=2", b""])
        for _ in range(self.rng.randint(1, 2)):  # a holder puts its key again
            self._write(txn.put(b"/s/%x" % lease, value, lease))

    def _draw_look(self):
        looks = self.looks.setdefault(len(self.log), [])
        places = [each for each in self.model.contents() if each[0].startswith((b"/s/", b"/q/takers/"))]
        for key, _, token, _, _, lease in places[:6]:
            read = (b"/s", 3) if key.startswith(b"/s/") else (b"/q", 0)
            read += lease, token + (self.rng.random() < 0.05)
            looks.append((read, [*place_of(self.model.records, *read, self.model.told_ms)]))

    def _draw_put(self):
        rng = self.rng
        value, lease = rng.choice(VALUES[:-1]), rng.choice([0, 0, self._lease()])
        ways = (value, lease, 0), (value, 0, codes.IGNORE_LEASE), (b"", lease, codes.IGNORE_VALUE)
        self._write(txn.put(*rng.choice([*[(self._key(), *way) for way in ways], (KEYS[0], VALUES[-1])])))

    def _draw_run_of_puts(self):
        """Enough of them for the quick way."""
        for number in range(12 * (self.rng.random() < 0.3)):
            self._append(make.body_of(txn.put(self.rng.choice(KEYS), b"%d" % number), self._header()))

    def _draw_delete(self):
        ranges = (self._key(), b""), (b"/q/jobs/100", b"/q/jobs/101"), (b"/a", b"/d")
        self._write(txn.delete(*self.rng.choices(ranges, [20, 1, 2])[0]))

    def _draw_transaction(self):
        """An update has a quick way of its own. The other one hands a lease from key to key."""
        key, other = self.rng.sample(KEYS, 2)
        _, _, _, revision, _, lease = self.model.now(key) or [0] * 6
        then = self.rng.choice(
            [[txn.put(key)], [txn.delete(key)], [txn.delete(key), txn.put(other, b"", lease)]]
        )
        self._append(txn.written([txn.compare("mod", key, "=", revision)], then, header=self._header()))

    def _draw_retry(self):
        if self._in_session:
            self._append(self.rng.choice(self._in_session[-6:]))

    def _draw_grant(self):
        """A program may have chosen the id that the next put with a TTL would get."""
        chosen = OWN_LEASES + self.model.revision + 1 if self.rng.random() < 0.03 else 0
        return (*self._append(leases.grant_body(0, 0, 0, self.rng.choice([2, 60]), chosen)), 0, 0)[2]

    def _draw_revoke(self):
        self._append(leases.revoke_body(0, 0, 0, self.rng.choice([*self.model.leases, 99_999])))

    def _draw_tick(self):
        """A lease may have ended for a while before the leader says so."""
        self._append(leases.tick_body(self.model.time_ms + self.rng.choice([1, 300, 2100]), len(self.log)))
        if self.model.leases and self.rng.random() < 0.5:
            self._append(leases.expire_body(self.model.time_ms, sorted(self.model.leases)))

    def _draw_time(self):
        step_ms = self.rng.choices([1, 100, 700, 20_000, -50, -20_000], [4, 6, 4, 1, 1, 1])[0]
        self._append(time_body(self.model.told_ms + step_ms))

    def _draw_compaction(self):
        revision = max(1, self.model.revision - self.rng.choice([0, 1, 2, 3, 30]))
        self._append(protocol.compact_body(0, 0, 0, revision))
