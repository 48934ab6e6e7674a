"""A number that many change: no change is lost."""

import pytest

from kvstore.errors import TooLarge
from kvstore.recipes import Counter

CLIENTS = 4
TIMES = 10


def test_it_counts_from_0_up_and_down(either):
    counter = Counter(either.client(), "/n")
    assert either.do(counter.value) == 0
    assert [either.do(counter.add), either.do(counter.add, 10), either.do(counter.add, -12)] == [1, 11, -1]
    assert either.do(counter.value) == -1
    assert either.do(either.client().get, "/n").value == b"-1"


def test_only_whole_numbers_are_counted(either):
    client = either.client()
    for number in (1.5, "1", True, None):
        with pytest.raises(TypeError, match="number"):
            either.do(Counter(client, "/n").add, number)
    assert either.do(client.get, "/n") is None
    either.do(client.put, "/n", "abc")
    with pytest.raises(ValueError, match=r"/n is not of this recipe: its value is b'abc'"):
        either.do(Counter(client, "/n").add)


def test_no_change_of_several_clients_is_lost(either):
    counters = [Counter(either.client(), "/n") for _ in range(CLIENTS)]
    counted = [either.begin(counter.add) for _ in range(TIMES) for counter in counters]
    assert sorted(each.result() for each in counted) == list(range(1, CLIENTS * TIMES + 1))


def test_it_has_600_digits_at_most(either):
    counter = Counter(either.client(), "/n")
    with pytest.raises(ValueError, match="600 digits"):
        either.do(counter.add, 10**600)
    assert either.do(counter.add, 10**600 - 1) == 10**600 - 1
    with pytest.raises(TooLarge, match="600 digits"):
        either.do(counter.add)
