"""The copy between two stores, on models of them: random histories, interruptions, and leases that end."""

from contextlib import closing, suppress
from itertools import combinations
from random import Random

import pytest

from kvstore.move import mirror
from kvstore.move.comparison import Row
from kvstore.move.mirror import KeyLost, Mirror, Put


class Interrupted(Exception):
    pass


class Store:
    """A side in memory. It calls `before_change` before each change."""

    name = "a model"

    def __init__(self):
        self.keys, self.ttls, self.now = {}, {}, 1
        self.before_change = lambda: None

    def revision(self):
        return self.now

    def count(self):
        return len(self.keys)

    def has_put_after(self, revision, start, end):
        return any(row.mod_revision > revision for row in self.keys.values())

    def rows(self, likely=()):
        return iter(sorted(self.keys.values()))

    def values(self, keys):
        return {key: self.keys[key].value for key in keys if key in self.keys}

    def leases(self):
        return set(self.ttls)

    def lease_ttls(self, leases):
        return {lease: self.ttls[lease] for lease in leases if lease in self.ttls}

    def write(self, revisions):
        for puts in revisions:
            self.before_change()
            self.now += 1
            for key, value, lease in puts:
                old = self.keys.get(key)
                if (value is None and not old) or (lease and lease not in self.ttls):
                    raise KeyLost
                created = old.create_revision if old else self.now
                self.keys[key] = Row(key, old.value if value is None else value, lease, created, self.now)

    def delete(self, keys):
        self.before_change()
        self.now += 1
        self.keys = {key: row for key, row in self.keys.items() if key not in keys}

    def grant(self, ttls):
        assert not ttls.keys() & self.ttls.keys()
        self.ttls |= ttls

    def renew(self, leases):
        return self.ttls.keys() >= {*leases}

    def revoke(self, lease):
        self.now += any(row.lease == lease for row in self.keys.values())
        self.ttls.pop(lease, None)
        self.keys = {key: row for key, row in self.keys.items() if row.lease != lease}


def use(store, random, steps):
    for _ in range(steps):
        keys, lease = [bytes([byte]) for byte in random.sample(range(30), 3)], random.randint(1, 4)
        match random.choice(["put", "put", "put", "together", "delete", "lease"]):
            case "put":
                store.write([[Put(keys[0], random.randbytes(1), lease if lease in store.ttls else 0)]])
            case "together":
                store.write([[Put(key, b"") for key in keys]])
            case "delete":
                store.delete(keys[:1])
            case "lease" if lease in store.ttls:
                store.revoke(lease)
            case "lease":
                store.grant({lease: random.choice([5, 60])})


def copy(source, target, *, deletes=True, prepare=False, parks=False):
    with closing(Mirror(source, target, lambda doing: None, deletes=deletes, parks=parks)) as run:
        run.compare()
        (run.prepare if prepare else run.copy_all)()
        return run.done


def before_change(store, number, action):
    """Lets something happen once, after `number` further changes of the store."""
    left = iter([*[lambda: None] * number, action])
    store.before_change = lambda: next(left, lambda: None)()


def interrupt():
    raise Interrupted


def assert_equal(source, target):
    assert [row[:3] for row in target.rows()] == [row[:3] for row in source.rows()]
    assert source.ttls.items() <= target.ttls.items()
    for older, younger in combinations(sorted(source.rows(), key=lambda row: row.create_revision), 2):
        if older.create_revision < younger.create_revision:
            assert target.keys[older.key].create_revision < target.keys[younger.key].create_revision


@pytest.mark.nightly
@pytest.mark.parametrize("first_seed", range(0, 200, 50))
def test_a_run_makes_the_target_equal_whatever_happened_before(first_seed, monkeypatch):
    monkeypatch.setattr(mirror, "BATCH_KEYS", 2)
    for seed in range(first_seed, first_seed + 50):
        random, source, target = Random(seed), Store(), Store()
        use(target, random, random.choice([0, 40]))
        for _ in range(3):
            use(source, random, random.choice([3, 40]))
            before_change(target, random.randrange(40), interrupt)
            with suppress(Interrupted):
                copy(source, target, prepare=random.random() < 0.5, parks=seed % 2)
            target.before_change = lambda: None
            target.revoke(random.randint(1, 8))
            use(source, random, 3)
            assert copy(source, target, parks=seed % 2).is_equal, seed
            assert_equal(source, target)
            revision = target.now
            assert copy(source, target).is_equal and target.now == revision, seed


@pytest.mark.nightly
def test_a_lease_that_ends_in_the_target_during_a_run_is_never_overlooked():
    for seed in range(200):
        random, source, target = Random(seed), Store(), Store()
        use(source, random, 60)
        copy(source, target)
        use(source, random, 5)
        before_change(
            target, random.randrange(4), lambda target=target, seed=seed: target.revoke(1 + seed % 4)
        )
        if copy(source, target).is_equal:
            assert_equal(source, target)


def test_a_write_to_the_target_after_its_comparison_is_never_overlooked():
    source, target = Store(), Store()
    source.grant({7: 5})
    source.write([[Put(b"leased", b"", 7), Put(b"plain", b"")]])
    copy(source, target, prepare=True)
    before_change(target, 0, lambda: target.write([[Put(b"plain", b"foreign")]]))
    assert copy(source, target).is_equal
    assert_equal(source, target)


def test_a_lease_that_the_source_grants_too_late_spoils_the_proof():
    source, target = Store(), Store()
    with closing(Mirror(source, target, lambda doing: None, deletes=True)) as run:
        run.compare()
        run.copy_all()
        assert not run.why_not_equal()
        source.grant({7: 5})
        assert run.why_not_equal()


def test_a_preparation_fails_if_the_target_takes_no_lease():
    source, target = Store(), Store()
    target.grant = lambda *_: interrupt()
    with pytest.raises(Interrupted):
        copy(source, target, prepare=True)


def test_after_a_preparation_no_lease_can_end_and_only_the_news_are_written():
    source, target = Store(), Store()
    source.grant({7: 5})
    source.write([[Put(b"oldest", b"", 7)], *([Put(b"%d" % number, b"")] for number in range(50))])
    copy(source, target, prepare=True)
    assert not target.ttls
    source.write([[Put(b"new", b"")]])
    assert copy(source, target).put == 1
    assert_equal(source, target)


def test_a_key_whose_lease_ends_during_a_run_does_not_stay_without_one():
    source, target = Store(), Store()
    source.grant({7: 5})
    source.write([[Put(b"lock", b"", 7)]])
    target.write([[Put(b"own", b"")]])
    before_change(target, 0, lambda: source.revoke(7))
    done = copy(source, target, deletes=False, parks=True)
    assert done.is_equal and done.ended_leases == 1
    assert [*target.keys] == [b"own"] and not target.ttls


def test_no_interruption_leaves_a_leased_key_without_a_lease_or_costs_a_key_of_the_target(monkeypatch):
    monkeypatch.setattr(mirror, "BATCH_KEYS", 2)
    monkeypatch.setattr(mirror, "MAX_LEASE_KEYS", 3)
    for seed in range(60):
        random, source, target = Random(seed), Store(), Store()
        target.grant({4: 9})
        target.write([[Put(b"own", b""), Put(b"own leased", b"", 4)]])
        for turn in range(4):
            lease = 1 + turn
            source.grant({lease: 5})
            source.write([[Put(b"%d/%d" % (turn, number), b"", lease)] for number in range(4)])
            before_change(target, random.randrange(8), interrupt)
            with suppress(Interrupted):
                copy(source, target, deletes=False, parks=True, prepare=random.random() < 0.5)
            source.revoke(random.randint(1, 3))
        target.before_change = lambda: None
        assert copy(source, target, deletes=False, parks=True).is_equal, seed
        for lease in {1, 2, 3} - source.leases():
            target.revoke(lease)  # nobody renews it
        assert target.keys.keys() == {b"own", b"own leased", *source.keys}, seed
        assert target.leases() == source.leases(), seed
