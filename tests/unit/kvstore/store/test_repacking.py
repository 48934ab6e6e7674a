"""A store that has shrunk moves its records together, and stays the same store."""

import subprocess
import sys
from random import Random

import pytest

from kvstore.store import fast_sorted_inserts, repacking
from kvstore.store.repacking import Repacking
from kvstore.store.store import Store


def key(number):
    return b"/keys/%05d" % number


@pytest.mark.parametrize("seed", range(5))
def test_repacking_between_writes_changes_nothing(seed, monkeypatch):
    monkeypatch.setattr(repacking, "MIN_DELETED_KEYS", 100)
    monkeypatch.setattr(fast_sorted_inserts, "RUN_KEYS", 8)
    chance, stores, moving = Random(seed), (Store(), Store()), Repacking()

    def put(number):
        arguments = key(number), chance.randbytes(chance.choice([0, 9, 600, 3000])), chance.randrange(3)
        for store in stores:
            store.put(*arguments)

    def delete(first, end):
        for store in stores:
            store.delete(key(first), key(end))

    for number in range(1000):
        put(number)
    assert not moving.step(stores[0])
    delete(100, 900)
    assert not moving.step(stores[0]), "the deleted keys are still in the history"
    put(0)
    for store in stores:
        store.compact(store.revision)
        store.take_changes()
        store.sweep(10**6)
    view, expected, record = stores[0].frozen(), list(stores[1].frozen()), stores[0].get(key(999))
    while moving.step(stores[0]):
        put(chance.randrange(990))
        delete(first := chance.randrange(990), first + chance.randrange(3))
    assert stores[0].get(key(999)) == record and stores[0].get(key(999)) is not record
    assert list(view) == expected
    assert stores[0]._keys._maxes == [run[-1] for run in stores[0]._keys._lists]
    assert len({(store.digest(), store.fingerprint) for store in stores}) == 1
    assert stores[0]._leased == stores[1]._leased
    assert stores[0]._large_sums.by_key == stores[1]._large_sums.by_key


PROGRAM = """
import psutil
from kvstore.process.memory import drop_spare_objects, freeze
from kvstore.store.repacking import Repacking
from kvstore.store.store import Store

freeze()
store, moving, resident = Store(), Repacking(), lambda: psutil.Process().memory_info().rss
empty = resident()
store.put_all((b"/keys/%06d" % (n * 7919 % 120_000), b"%200d" % n, 0) for n in range(120_000))
moving.step(store)
store.delete(b"/keys/006000", b"/keys0")
store.put(b"/last", b"", 0)
store.compact(store.revision)
store.take_changes()
store.sweep(10**7)
before = resident()
while moving.step(store):
    drop_spare_objects()
print((resident() - empty) / (before - empty))
"""


@pytest.mark.nightly
def test_the_memory_of_keys_that_were_put_among_the_survivors_comes_back():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
    assert float(done.stdout) < 0.75
