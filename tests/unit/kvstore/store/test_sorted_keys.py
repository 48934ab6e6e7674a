"""Keys that come in order are laid out as the library lays them out itself."""

from random import Random
from typing import Any

import pytest
from sortedcontainers import SortedList

from kvstore.store.fast_sorted_inserts import RUN_KEYS, add_keys, extend_in_order, remove_keys
from tests.harness.draws import draws


@pytest.mark.parametrize("seed", range(10))
def test_parts_of_any_size_make_the_list_that_the_library_makes_and_checks(seed: int) -> None:
    chance = Random(seed)
    keys = [b"%06d" % number for number in range(0, 30_000, 3)]
    index: Any = SortedList()
    at = 0
    while at < len(keys):
        part = keys[at : at + chance.choice([0, 1, 7, RUN_KEYS - 1, RUN_KEYS, 2 * RUN_KEYS + 1])]
        extend_in_order(index, part)
        at += len(part)
        index._check()
        assert len(index) == at
    assert index == SortedList(keys) and index[4711] == keys[4711]
    for _ in range(3000):
        key = b"%06d" % chance.randrange(30_000)
        if key in index:
            index.remove(key)
        else:
            index.add(key)
    index._check()
    extend_in_order(index, [b"1", b"2"])
    index._check()


def test_the_positions_that_were_counted_before_are_counted_again() -> None:
    index: Any = SortedList()
    extend_in_order(index, [b"a", b"b"])
    assert index.bisect_left(b"c") == 2
    extend_in_order(index, [b"c%04d" % number for number in range(2500)])
    assert index.bisect_left(b"d") == len(index) == 2502 and index[2501] == b"c2499"


def test_what_does_not_follow_is_refused() -> None:
    index: Any = SortedList()
    extend_in_order(index, [b"b"])
    for key in (b"a", b"b"):
        with pytest.raises(AssertionError, match="does not follow"):
            extend_in_order(index, [key])


@pytest.mark.parametrize("seed", draws(range(10)))
def test_runs_of_keys_are_added_and_removed_as_the_library_would(seed):
    chance, index, model = Random(seed), SortedList(), set()
    for _ in range(25):
        first = chance.randrange(20_000)
        numbers = range(first, first + chance.choice([1, 100, 6000]), chance.choice([1, 1, 7, 900]))
        new = [key for number in numbers if (key := b"%05d" % number) not in model]
        add_keys(index, new)
        model.update(new)
        ordered = sorted(model)
        assert index[len(model) // 2] == ordered[len(model) // 2]  # this makes the table of positions
        gone = ordered[chance.randrange(len(ordered)) :][: chance.choice([1, 70, 3000])]
        remove_keys(index, gone[0], gone[-1])
        model.difference_update(gone)
        index._check()
        assert list(index) == sorted(model)
