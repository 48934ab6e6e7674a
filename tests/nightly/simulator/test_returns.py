"""Runs that judge the return pass, and find their planted faults. `--shape returns` runs many more."""

import re

import pytest

from tests.simulator.campaign import EXPECTED_OF_RETURNS
from tests.simulator.returns.planted import OF_RETURNS
from tests.simulator.run import first_failure, merged, passed
from tests.simulator.shapes import RETURNS

SECONDS = 30.0


def test_outages_and_restarts_harm_no_holder_subscriber_or_reader():
    counts = merged(passed([1, 2], SECONDS, RETURNS))
    assert [name for name in EXPECTED_OF_RETURNS if not counts[name]] == []


@pytest.mark.parametrize("plant", OF_RETURNS)
def test_a_planted_fault_is_found(monkeypatch, plant):
    plant(monkeypatch)
    seeds = range(7 if "rebuilt" in plant.__name__ else 1, 20)  # the first six lose no disk behind a long log
    assert re.search(OF_RETURNS[plant], first_failure(seeds, SECONDS, RETURNS))
