"""Elections of nodes with different timeouts, and of nodes that are far apart: safe, and with an end."""

import pytest

from tests.simulator.run import merged, passed

SEEDS = range(1, 9)
SECONDS = 4.0


@pytest.mark.parametrize("shape", ["distant", "upgrading"])
def test_a_healed_cluster_has_a_leader_in_time(shape: str) -> None:
    counts = merged(passed(SEEDS, SECONDS, shape))
    assert counts["killed"] and counts["sent RequestPreVote"] and counts["leader"] > len(SEEDS)
