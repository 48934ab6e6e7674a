"""Replicas of the library take calls in any role under all faults, and the judge of these calls can fail."""

import re

import pytest

from tests.simulator import planted
from tests.simulator.run import first_failure, merged, passed
from tests.simulator.shapes import LIBRARY

ONE_LIFE_SECONDS = 4.0


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("seeds", [range(1, 4), pytest.param(range(4, 25), marks=pytest.mark.nightly)])
def test_forwarded_commands_are_linearizable_and_applied_once(seeds):
    counts = merged(passed(seeds, ONE_LIFE_SECONDS, LIBRARY))
    assert counts["sent Forward"] and counts["command answered"] and counts["command applied after its error"]


@pytest.mark.parametrize("plant", planted.OF_LIBRARY)
def test_a_broken_promise_is_seen(plant, monkeypatch):
    plant(monkeypatch)
    found = first_failure(range(1, 200), ONE_LIFE_SECONDS, LIBRARY)
    assert re.search(planted.PLANTS[plant], found), found or "no seed failed"
