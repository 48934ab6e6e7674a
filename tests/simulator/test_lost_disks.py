"""Nodes that lose their disks among other troubles come back under their names, and harm nobody."""

import pytest

from tests.simulator.run import first_failure, merged, passed

GROUPS = 3
SEEDS_PER_GROUP = 6
SECONDS = 10.0


@pytest.mark.nightly
@pytest.mark.parametrize("group", range(GROUPS))
def test_lost_disks_are_replaced_and_nothing_that_was_acknowledged_is_lost(group: int) -> None:
    first = 1 + group * SEEDS_PER_GROUP
    outcomes = passed(range(first, first + SEEDS_PER_GROUP), SECONDS, "wiped")
    counts = merged(outcomes)
    assert counts["disk lost"] == counts["disk replaced"] >= SEEDS_PER_GROUP // 2


def test_a_node_that_takes_part_before_it_is_asked_to_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.core.core.blank_of", lambda _: None)
    monkeypatch.setattr("raft.core.storages.Storages.is_denied_by", lambda *_: False)
    assert first_failure(range(1, 10), SECONDS, "wiped"), "no seed failed"
