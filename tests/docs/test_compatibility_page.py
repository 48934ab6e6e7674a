"""The page on compatibility names what the tests of released interfaces and upgrades check."""

from __future__ import annotations

import re

from tests.docs.markdown import ROOT, section
from tests.golden.interface import MODULES
from tests.golden.releases import UPGRADABLE

PAGE = ROOT / "docs" / "compatibility.md"


def test_the_table_has_the_modules_whose_interface_is_recorded() -> None:
    rows = [line for line in section(PAGE, "What is public").splitlines() if line.startswith("|")]
    assert set(re.findall(r"`([\w.]+)`", "".join(rows))) == {"assentd", *MODULES}


def test_the_releases_to_upgrade_from_are_those_that_are_tested() -> None:
    named = set(re.findall(r"\b\d\.\d+\b", section(PAGE, "Upgrades").partition(" from ")[2]))
    assert named == {version.removesuffix(".0") for version in UPGRADABLE}
