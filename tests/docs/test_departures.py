"""Each addition to Raft in the table of docs/departures.md names files and a test that are there."""

from __future__ import annotations

import re

from tests.docs.markdown import ROOT


def test_the_files_and_tests_of_the_additions_are_there() -> None:
    lines = (ROOT / "docs/departures.md").read_text().splitlines()
    rows = [line.split(" | ")[-2:] for line in lines if line.startswith("|") and ".py" in line]
    assert len(rows) > 10
    for files, test in rows:
        for name in re.findall("`(.+?)`", files):
            assert (ROOT / "raft" / name).is_file(), name
        path, _, function = test.strip("` |").partition("::")
        assert f"def {function or 'test_'}" in (ROOT / "tests/raft" / path).read_text(), test
