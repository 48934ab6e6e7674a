"""Times, authors and kept paths while dates jump and leaders change; and that their oracles can fail."""

import re

import pytest

from kvstore.state_machine.chores import Chores
from kvstore.state_machine.history.history import History
from tests.simulator.run import first_failure, merged, passed

SEEDS = range(1, 4)
MORE_SEEDS = range(4, 40)  # only until something has happened: any change of timing makes other runs
SECONDS = 4.0


def test_replicas_agree_and_a_jump_of_the_date_expires_nothing() -> None:
    wanted = ("date jump", "time of a leader is behind", "stamps with a message", "kept changes expired")
    counts = merged(passed(SEEDS, SECONDS, "keeping"))
    for seed in MORE_SEEDS:
        if not all(counts[name] for name in wanted):
            counts += merged(passed([seed], SECONDS, "keeping"))
    assert [name for name in wanted if not counts[name]] == []


def test_a_time_that_runs_backwards_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        History, "tell_time", lambda self, time_ms: setattr(self.stamps, "counted_ms", time_ms)
    )
    assert re.search(
        "runs backwards|has stamp|begins after its end", first_failure(MORE_SEEDS, SECONDS, "keeping")
    )


def test_a_path_that_ages_with_the_date_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    ageing = Chores._ageing
    monkeypatch.setattr(
        Chores, "_ageing", lambda self, _: ageing(self, self._machine.history.stamps.time_ms / 1000)
    )
    assert "drops kept revision" in first_failure(range(28, 120), SECONDS, "keeping")
