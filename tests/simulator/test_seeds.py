"""Two hundred seeds of the simulator: nothing wrong may happen, and all that is right must, after healing.

A seed that fails names the command that replays it with its trace. In groups, which run beside each other.
`make test` has only the first seed.
"""

import pytest

from tests.simulator.campaign import missing_coverage
from tests.simulator.run import merged, passed

GROUPS = 10
SEEDS_PER_GROUP = 20
SECONDS = 3.0
# What a single group of short runs need not have seen; `make sim` asks for all of it.
RARE = 20


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("seed", range(1, 5))
def test_a_seed_passes(seed: int) -> None:
    assert len(passed([seed], SECONDS)) == 1


@pytest.mark.nightly
@pytest.mark.parametrize("group", range(GROUPS))
def test_seeds_pass(group: int) -> None:
    first = 1 + group * SEEDS_PER_GROUP
    outcomes = passed(range(first, first + SEEDS_PER_GROUP), SECONDS)
    counts = merged(outcomes)
    counts["runs"] = len(outcomes)
    missing = missing_coverage(counts)
    assert len(missing) <= RARE, f"too little has happened, for example no {', '.join(missing)}"
