"""The timeline of a lone put: which notes make its parts, and that real nodes take them."""

from bench import timeline
from bench.timeline_node import ANSWERS, SYNCED, TOLD, WOKE, WRITES

NOTES = {
    "n1": [(1, WOKE), (3, TOLD + "n2"), (4, TOLD + "n3"), (16, WOKE), (25, WOKE), (32, ANSWERS)],
    "n2": [(9, WOKE), (20, WRITES), (30, SYNCED), (31, TOLD + "n1")],
    "n3": [(5, WOKE), (7, WRITES), (12, SYNCED), (18, TOLD + "n1")],
}


def test_the_path_leads_over_the_follower_that_answered_first():
    assert timeline.parts_of(0, 40, "n1", NOTES) == [1, 3, 1, 2, 5, 6, 7, 7, 8]


def test_a_put_whose_notes_are_missing_is_left_out():
    assert timeline.parts_of(33, 40, "n1", NOTES) is None


def test_real_nodes_note_every_part(tmp_path, monkeypatch):
    monkeypatch.setenv(timeline.DIRECTORY, "")  # restored after the test
    whole, parts = timeline.measure(tmp_path / "run", 50)
    assert len(whole) == 50
    assert {len(each) for each in parts} == {len(timeline.PARTS)}
