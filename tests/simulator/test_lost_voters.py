"""Voters that are lost for good among other troubles give way to spares, and nothing is lost with them."""

import pytest

from kvstore.node import repairs
from tests.simulator.run import first_failure, merged, passed

SEEDS = 6
SECONDS = 10.0


@pytest.mark.nightly
def test_spares_take_the_places_of_lost_voters_and_nothing_that_was_acknowledged_is_lost() -> None:
    counts = merged(passed(range(1, SEEDS + 1), SECONDS, "bereaved"))
    assert counts["voter lost"] == counts["lost voter replaced"] >= SEEDS


def test_a_spare_that_never_takes_over_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repairs, "is_spare", lambda address: False)
    assert "are not alike" in first_failure(range(1, 4), SECONDS, "bereaved")
