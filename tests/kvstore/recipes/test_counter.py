"""A number that many change: no change is lost."""

from __future__ import annotations

import pytest

from kvstore.errors import TooLarge
from kvstore.recipes import Counter

CLIENTS = 4
TIMES = 10


def test_it_counts_from_0_up_and_down(face):
    counter = Counter(face.client(), "/n")
    assert face.do(counter.value) == 0
    assert [face.do(counter.add), face.do(counter.add, 10), face.do(counter.add, -12)] == [1, 11, -1]
    assert face.do(counter.value) == -1
    assert face.do(face.client().get, "/n").value == b"-1"


def test_only_whole_numbers_are_counted(face):
    client = face.client()
    for number in (1.5, "1", True, None):
        with pytest.raises(TypeError, match="number"):
            face.do(Counter(client, "/n").add, number)
    assert face.do(client.get, "/n") is None
    face.do(client.put, "/n", "abc")
    with pytest.raises(ValueError, match=r"/n is not of this recipe: its value is b'abc'"):
        face.do(Counter(client, "/n").add)


def test_no_change_of_several_clients_is_lost(face):
    counters = [Counter(face.client(), "/n") for _ in range(CLIENTS)]
    counted = [face.begin(counter.add) for _ in range(TIMES) for counter in counters]
    assert sorted(each.result() for each in counted) == list(range(1, CLIENTS * TIMES + 1))


def test_it_has_600_digits_at_most(face):
    counter = Counter(face.client(), "/n")
    with pytest.raises(ValueError, match="600 digits"):
        face.do(counter.add, 10**600)
    assert face.do(counter.add, 10**600 - 1) == 10**600 - 1
    with pytest.raises(TooLarge, match="600 digits"):
        face.do(counter.add)
