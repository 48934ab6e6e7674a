"""Each scenario of the paper and the dissertation has its place, and each test here its section."""

import ast
import re
from pathlib import Path

import pytest

from tests.unit.paper.dissertation_scenarios import DISSERTATION
from tests.unit.paper.scenarios import NOT_TESTED, PAPER, Scenario

HERE = Path(__file__).parent
TESTS = HERE.parents[1]
SECTION = re.compile(r"^(Raft (§\d|figure \d)|Dissertation \d)")


def functions_of(path: Path) -> dict[str, ast.FunctionDef]:
    tree = ast.parse(path.read_text(encoding="utf-8"))
    return {node.name: node for node in tree.body if isinstance(node, ast.FunctionDef)}


def sections_named(place: str) -> set[str]:
    """By the docstring of a test or a file, before its colon: "Raft §7, figure 12: …"."""
    path, _, name = place.partition("::")
    if not path.endswith(".py"):
        return set()
    node = functions_of(TESTS / path)[name] if name else ast.parse((TESTS / path).read_text(encoding="utf-8"))
    head = (ast.get_docstring(node) or "").partition(":")[0]
    return set(re.sub("Raft |dissertation ", "", head, flags=re.IGNORECASE).split(", "))


FILES = sorted(path for path in HERE.glob("test_*.py") if path.name != Path(__file__).name)


@pytest.mark.parametrize(
    "place", sorted({place for each in (*PAPER, *DISSERTATION) for place in each.places})
)
def test_every_place_exists(place: str) -> None:
    path, _, name = place.partition("::")
    assert (TESTS / path).is_file()
    assert not name or name in functions_of(TESTS / path)


@pytest.mark.parametrize(
    ("mark", "scenario"),
    [*(("§", each) for each in PAPER), *(("", each) for each in DISSERTATION)],
    ids=lambda value: value.what_must_hold if isinstance(value, Scenario) else value,
)
def test_a_place_of_every_scenario_names_its_section(mark: str, scenario: Scenario) -> None:
    parts = scenario.section.split(", ")
    wanted = {part if part.startswith("figure") else mark + part for part in parts}
    assert any(wanted & sections_named(place) for place in scenario.places)


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_every_test_here_says_its_section_and_what_must_hold(path: Path) -> None:
    for name, function in functions_of(path).items():
        if name.startswith("test_"):
            docstring = ast.get_docstring(function) or ""
            assert SECTION.match(docstring), f"{name}: {docstring}"
            assert len(docstring.partition(":")[2]) > 20, f"{name} does not say what must hold"


def test_every_file_here_is_in_the_index() -> None:
    places = {place.partition("::")[0] for each in (*PAPER, *DISSERTATION) for place in each.places}
    assert {f"unit/paper/{path.name}" for path in FILES} <= places


def test_what_is_not_tested_says_why() -> None:
    assert all(section and what and len(why) > 20 for section, what, why in NOT_TESTED)
