"""The timeline of a lone call: which notes make its parts, and that real nodes take them."""

import pytest

from bench import timeline
from bench.timeline import WORKS, parts_of
from bench.timeline_node import ANSWERS, PUBLISHES, SYNCED, TOLD, WOKE, WRITES

NOTES = {
    "n1": [
        *((1, WOKE), (3, TOLD + "n2"), (4, TOLD + "n3"), (16, WOKE)),
        *((25, WOKE), (27, TOLD + "n3"), (32, ANSWERS), (34, PUBLISHES)),
    ],
    "n2": [(9, WOKE), (20, WRITES), (30, SYNCED), (31, TOLD + "n1")],
    "n3": [(5, WOKE), (7, WRITES), (12, SYNCED), (18, TOLD + "n1"), (30, WOKE), (36, PUBLISHES)],
}


def test_the_path_leads_over_the_follower_that_answered_first():
    assert parts_of((0, 40, "n1"), "n1", NOTES, WORKS["put"]) == [1, 3, 1, 2, 5, 6, 7, 7, 8]


def test_a_read_goes_over_the_only_follower_that_was_asked():
    notes = {
        "n1": [(1, WOKE), (3, TOLD + "n2"), (16, WOKE), (22, ANSWERS)],
        "n2": [(6, WOKE), (10, TOLD + "n1")],
        "n3": [],
    }
    assert parts_of((0, 30, "n1"), "n1", notes, WORKS["get"]) == [1, 2, 3, 4, 6, 6, 8]


def test_an_event_ends_at_the_node_that_publishes_it():
    assert parts_of((0, 40, "n1"), "n1", NOTES, WORKS["leader-event"])[6:] == [7, 9, 6]
    assert parts_of((0, 40, "n3"), "n1", NOTES, WORKS["follower-event"])[6:] == [7, 2, 3, 6, 4]


def test_a_put_whose_notes_are_missing_is_left_out():
    assert parts_of((33, 40, "n1"), "n1", NOTES, WORKS["put"]) is None


@pytest.mark.parametrize("work", WORKS)
def test_real_nodes_note_every_part(work, tmp_path, monkeypatch):
    monkeypatch.setenv(timeline.DIRECTORY, "")  # restored after the test
    whole, parts = timeline.measure(tmp_path / "run", work, 50)
    assert len(whole) == 50
    assert {len(each) for each in parts} == {len(WORKS[work].parts)}
