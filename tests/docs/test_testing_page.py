"""docs/testing.md and CONTRIBUTING.md name only files, commands and options that exist."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from tests.mutants import registry
from tests.project.tree import ROOT

TESTING = (ROOT / "docs" / "testing.md").read_text(encoding="utf-8")
CONTRIBUTING = (ROOT / "CONTRIBUTING.md").read_text(encoding="utf-8")
BOTH = TESTING + CONTRIBUTING


def test_every_file_that_is_named_exists() -> None:
    """Written as a path, or as the name of a file that is somewhere below tests/."""
    names = set(re.findall(r"`([\w/*]+\.(?:py|txt)|tests/[\w/]+)`", BOTH))
    assert len(names) > 25
    for name in names:
        assert any(ROOT.glob(name)) or any(ROOT.glob(f"tests/**/{name}")), name


def test_every_make_target_that_is_named_exists() -> None:
    targets = set(re.findall(r"^(\w+):", (ROOT / "Makefile").read_text(encoding="utf-8"), re.MULTILINE))
    named = set(re.findall(r"(?:`|^ +)make (\w+)", BOTH, re.MULTILINE))
    assert len(named) > 8
    assert named <= targets


@pytest.mark.parametrize("module", sorted(set(re.findall(r"python -m (tests\.\w+)", TESTING))))
def test_every_option_that_is_named_exists(module: str) -> None:
    lines = " ".join(line for line in TESTING.splitlines() if module in line)
    used = set(re.findall(r"[ `](--\w+)", lines))
    if used:
        command = [sys.executable, "-m", module, "--help"]
        shown = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
        assert [option for option in sorted(used) if option not in shown] == []


def test_the_example_of_a_planted_bug_is_one() -> None:
    assert registry.__doc__ is not None
    text = "\n".join(line[4:] for line in registry.__doc__.splitlines() if line.startswith("    "))
    [example] = registry.parse("election", text)
    assert example.covers == ["A4"]
    planted = (ROOT / "tests/mutants/election.txt").read_text(encoding="utf-8")
    for part in re.split(r"(?m)^file: .*\n", text):
        assert part in planted
