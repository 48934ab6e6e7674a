"""No part of the Raft paper or the dissertation is forgotten. tests/unit/paper/test_index.py finds their
tests."""

import pytest

from tests.unit.paper.dissertation_scenarios import DISSERTATION
from tests.unit.paper.scenarios import NOT_TESTED, PAPER, Scenario

# The parts of paper and dissertation that say how servers and clients behave.
PAPER_PARTS = """
    5.1|5.2|5.3|5.4.1|5.4.2|5.4.3|5.5|5.6|6|7|8|9.3
    figure 3|figure 7|figure 8|figure 9|figure 10|figure 11|figure 12|figure 13|figure 16
"""
DISSERTATION_PARTS = """
    3.7|3.8|3.10|4.1|4.2.1|4.2.2|4.2.3|4.2.4|4.3|4.4|5.1|5.1.2|5.1.3|6.1|6.2|6.3|6.4|6.4.1|8|9.6|10.2.1|10.2.2
"""


@pytest.mark.parametrize(
    ("parts", "source", "scenarios"),
    [(PAPER_PARTS, "paper ", PAPER), (DISSERTATION_PARTS, "dissertation ", DISSERTATION)],
    ids=["paper", "dissertation"],
)
def test_every_part_of_the_paper_has_a_scenario_with_tests_or_a_reason(
    parts: str, source: str, scenarios: tuple[Scenario, ...]
) -> None:
    assert all(scenario.places for scenario in scenarios)
    found = {part for scenario in scenarios for part in scenario.section.split(", ")}
    found |= {section.removeprefix(source) for section, _, _ in NOT_TESTED if section.startswith(source)}
    assert {part.strip() for part in parts.strip().replace("\n", "|").split("|")} <= found
