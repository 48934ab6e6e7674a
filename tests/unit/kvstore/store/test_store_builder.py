"""A store is the same again in whatever parts its versions come."""

from random import Random

import pytest

from kvstore.protocol import KeyValue
from kvstore.store.build_from_snapshot import ImpossibleStore, StoreBuilder
from kvstore.store.checksums import LARGE_VALUE_BYTES
from kvstore.store.store import Store
from tests.harness.counted_calls import calls_of


def any_store(chance: Random) -> Store:
    """Some keys are put once, some over and over, some are gone; some have a lease, some are large."""
    store = Store()
    for _ in range(400):
        key = b"k%03d" % chance.choice([chance.randrange(10), chance.randrange(300)])
        luck = chance.random()
        if luck < 0.75:
            value = bytes(chance.choice([0, 5, 5, 5, LARGE_VALUE_BYTES + 1]))
            store.put(key, value, chance.choice([0, 0, 0, 7]))
        elif luck < 0.9:
            store.delete(key, b"")
        elif luck < 0.95:
            store.delete(key, key + b"\xff")
        elif store.compact_revision < store.revision - 50:
            store.compact(store.revision - 50)
    return store


def leased(store: Store) -> dict[int, set[bytes]]:
    return {lease: set(keys) for shard in store._leased.values() for lease, keys in shard.items()}


def built(store: Store, parts: list[list[KeyValue]]) -> Store:
    builder = StoreBuilder(store.revision, store.compact_revision)
    for part in parts:
        builder.add(part)
    return builder.finish()


@pytest.mark.parametrize("seed", range(20))
def test_parts_that_are_cut_anywhere_make_the_same_store(seed: int) -> None:
    chance = Random(seed)
    store = any_store(chance)
    versions, parts = list(store.frozen()), []
    while versions:
        size = chance.choice([1, 2, 3, 20, 200])
        parts.append(versions[:size])
        del versions[:size]
    again = built(store, parts)
    assert again.digest() == store.digest() and again.fingerprint == store.fingerprint
    assert again.data_bytes == store.data_bytes
    assert leased(again) == leased(store)
    for _ in range(100):  # what follows has the same effect
        key, value = b"k%03d" % chance.randrange(300), b"later"
        assert again.put(key, value, 0) == store.put(key, value, 0)
        assert again.delete(b"k05", b"k07") == store.delete(b"k05", b"k07")
    assert again.fingerprint == store.fingerprint and again.data_bytes == store.data_bytes


def test_versions_out_of_order_are_refused_within_a_part_and_between_two() -> None:
    store = Store()
    for key in (b"a", b"b", b"b", b"c"):
        store.put(key, b"v", 0)
    first, second, third, fourth = store.frozen()
    for wrong in ([first, third, second, fourth], [second, third, first, fourth], [first, first]):
        for parts in ([wrong], [wrong[:1], wrong[1:]], [[version] for version in wrong]):
            with pytest.raises(ImpossibleStore):
                built(store, parts)


def test_a_key_that_was_put_once_takes_hardly_a_call_of_python() -> None:
    store = Store()
    for number in range(5000):
        store.put(b"%05d" % number, b"v", 0)
    store.compact(store.revision)
    versions = list(store.frozen())
    parts = [versions[at : at + 500] for at in range(0, len(versions), 500)]
    assert calls_of(lambda: built(store, parts)) < len(versions) / 10
