"""The page on upgrades names what the test of the released interface checks."""

import re

from tests.promises.docs.markdown import ROOT, section
from tests.promises.golden.interface import MODULES

PAGE = ROOT / "docs" / "upgrade.md"


def test_the_table_has_the_modules_whose_interface_is_recorded() -> None:
    rows = [line for line in section(PAGE, "What is public").splitlines() if line.startswith("|")]
    assert set(re.findall(r"`([\w.]+)`", "".join(rows))) == {"assentd", *MODULES}
