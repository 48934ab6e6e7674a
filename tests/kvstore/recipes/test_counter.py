"""A number that many change: no change is lost, and each attempt that failed is made again."""

from __future__ import annotations

import pytest

from kvstore.client import Operation
from kvstore.client.ops.txn import Tree
from kvstore.client.steps import Ask
from kvstore.recipes import Counter
from tests.kvstore.client.lock_contenders import Store
from tests.kvstore.recipes.at_once import carry_out
from tests.kvstore.recipes.faces import NoClient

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


def test_a_change_in_between_costs_one_more_request():
    """What the key is now comes with the refusal."""
    store, asked = Store(), []
    steps = Counter(NoClient(), "/n")._add(1)
    step = next(steps)
    with pytest.raises(StopIteration) as end:
        while True:
            answer = None
            if isinstance(step, Ask):
                asked.append(step)
                if len(asked) in (2, 3):  # somebody else was faster, twice
                    store.commit(Tree((), (Operation.put("/n", str(10 * len(asked))),)))
                answer = store.answer(step)
            step = steps.send(answer)
    assert (end.value.value, len(asked)) == (31, 4)


@pytest.mark.parametrize(("clients", "most_requests"), [(20, 7), (200, 13)])
def test_those_that_add_at_once_need_few_requests(clients, most_requests, monkeypatch):
    counter, sums = Counter(NoClient(), "/n"), []

    def add():
        sums.append((yield from counter._add(1)))

    requests = carry_out([add() for _ in range(clients)], monkeypatch)
    assert sorted(sums) == list(range(1, clients + 1))
    assert requests / clients < most_requests


def test_one_that_adds_all_the_time_leaves_room_for_others(monkeypatch):
    counter, added = Counter(NoClient(), "/n"), [0, 0]

    def add_all_the_time(number):
        while True:
            yield from counter._add(1)
            added[number] += 1

    carry_out([add_all_the_time(number) for number in range(2)], monkeypatch, seconds=10)
    assert min(added) > max(added) / 4


def test_an_addition_that_interrupts_another_of_its_thread_does_not_wait_for_it():
    """As that of a signal handler."""
    counter = Counter(NoClient(), "/n")
    interrupted, handler = Counter.add.__wrapped__(counter), Counter.add.__wrapped__(counter)
    assert isinstance(next(interrupted), Ask) and isinstance(next(handler), Ask)
