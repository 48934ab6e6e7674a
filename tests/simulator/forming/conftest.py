"""A simulated world in which only the test makes trouble."""

import pytest

from tests.simulator.forming.simulated import SimulatedWorld


@pytest.fixture
def world() -> SimulatedWorld:
    return SimulatedWorld(1, is_calm=True)
