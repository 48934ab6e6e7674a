"""When the pages of a store that has shrunk are returned in steps, in place of one long malloc_trim()."""

from collections.abc import Iterator

import pytest

from kvstore.process import heap as heap_module
from kvstore.process.heap import MAX_TRIM_BYTES, Heap

PEAK_BYTES = 4 * MAX_TRIM_BYTES
STEPS = 3


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The steps that were taken. Each pass over the heap has STEPS."""
    taken: list[int] = []

    def return_pages() -> Iterator[bool]:
        for number in range(STEPS):
            taken.append(number)
            yield True

    monkeypatch.setattr(heap_module, "return_pages", return_pages)
    return taken


def full_heap() -> Heap:
    heap = Heap()
    heap.step(PEAK_BYTES, is_freeing=False)
    return heap


def test_a_little_memory_is_left_to_malloc_trim() -> None:
    assert not full_heap().takes_over(PEAK_BYTES - MAX_TRIM_BYTES)


def test_much_memory_is_returned_in_steps_while_the_store_still_frees(steps: list[int]) -> None:
    heap = full_heap()
    for count in range(STEPS + 1):
        assert heap.takes_over(0) and len(steps) == count
        heap.step(0, is_freeing=True)
    assert not heap.takes_over(0) and len(steps) == STEPS


def test_one_more_pass_follows_when_the_freeing_has_ended(steps: list[int]) -> None:
    heap = full_heap()
    heap.takes_over(0)
    for is_freeing, passes in (True, 1), (False, 2), (False, 2):
        while heap.step(0, is_freeing=is_freeing):
            pass
        assert len(steps) == passes * STEPS
