"""What a leader measures of its peers: the time from an append to its answer."""

from raft.core.entries import EntryBatch, EntryKind
from raft.core.messages import AppendEntries
from raft.replication.measurements import LOST_SECONDS, Measurements


def append(last_index: int, count: int = 1) -> tuple[str, AppendEntries]:
    entries = [(1, int(EntryKind.COMMAND), b"")] * count
    first_index = last_index - count + 1
    return "b", AppendEntries(1, first_index - 1, 1, 0, EntryBatch(first_index, entries))


def times_of(measured: Measurements) -> list[float]:
    """The number of answers, and the sum of their times."""
    numbers = measured._round_trips["b"].numbers()
    return [sum(numbers[:-1]), numbers[-1]]


def test_of_appends_on_their_way_the_oldest_is_measured() -> None:
    measured = Measurements()
    measured.note_appends([append(5, 2)], 10.0)
    measured.note_appends([append(6)], 10.5)
    measured.note_answer("b", 4, 10.75)  # to an earlier one
    assert measured._round_trips == {}
    measured.note_answer("b", 5, 11.0)
    measured.note_answer("b", 6, 11.5)
    assert times_of(measured) == [1, 1.0]


def test_an_empty_append_is_not_measured_as_an_earlier_answer_could_be_its_own() -> None:
    measured = Measurements()
    measured.note_appends([append(5, 0)], 10.0)
    measured.note_answer("b", 5, 10.5)
    assert measured._round_trips == {}


def test_a_peer_that_comes_back_was_not_slow_for_all_that_time() -> None:
    measured = Measurements()
    measured.note_appends([append(5)], 10.0)
    measured.note_appends([append(6)], 11.0 + LOST_SECONDS)
    measured.note_answer("b", 6, 11.25 + LOST_SECONDS)
    assert times_of(measured) == [1, 0.25]


def test_the_recent_syncs_forget_a_good_past_and_a_bad_one() -> None:
    syncs = Measurements().syncs
    for first, end, seconds in ((0, 30_000, 0.001), (30_000, 30_005, 0.3), (30_005, 30_130, 0.001)):
        for now in range(first, end):
            syncs.observe_span(now - seconds, now)
        assert 500 * seconds < syncs.recent_milliseconds(end) < 2000 * seconds
    assert syncs.recent_milliseconds(30_260) == 0 and sum(syncs.counts) == 30_130
