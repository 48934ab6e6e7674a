"""The benchmark of large stores: which rows have a goal, and what they compare."""

from bench.large.__main__ import rows_of
from bench.large.run import SHAPES

OURS = [{"restart": 10.0, "long turns": 0}, {"restart": 14.0, "long turns": 1}]


def test_means_are_compared_and_only_the_whole_store_has_goals():
    restart, turns = rows_of(SHAPES["objects"], OURS, [{"restart": 16.0}], "etcd")
    assert (restart.ratio, restart.verdict, turns.peer, turns.verdict) == (0.75, "reached", None, "missed")
    tenth = rows_of(SHAPES["objects"].scaled(0.1), OURS, [], None)
    assert [(each.name, each.verdict) for each in tenth] == [
        ("20,000 of 10 KiB: restart", ""),
        ("20,000 of 10 KiB: long turns", ""),
    ]
