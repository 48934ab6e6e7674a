"""The files, tests and states that docs/architecture.md and docs/decisions.md name are there."""

import re

import pytest

from kvstore.client.engine.routing.link import LinkState
from kvstore.client.engine.watching.watch import WatchPhase
from tests.promises.docs.markdown import ROOT, section, table

PAGE = ROOT / "docs/architecture.md"


@pytest.mark.parametrize("page", [PAGE, PAGE.with_name("decisions.md")], ids=lambda page: page.name)
def test_the_named_files_are_there(page):
    text = page.read_text(encoding="utf-8")
    paths = re.findall(r"(?<![\w/])(?:actors|assentd|kvstore|raft|tests|docs)/[\w/]*(?:\.py|\.md)?", text)
    assert len(paths) > 3
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_the_files_and_tests_of_the_additions_to_raft_are_there():
    rows = [line.split(" | ")[-2:] for line in table(PAGE, "addition").splitlines() if ".py" in line]
    assert len(rows) > 10
    for file, test in rows:
        assert (ROOT / "raft" / file.strip("`")).is_file(), file
        path, _, function = test.strip("` |").partition("::")
        assert f"def {function or 'test_'}" in (ROOT / "tests/unit/raft" / path).read_text(), test


def test_each_state_of_the_client_is_explained():
    text = section(PAGE, "Inside the client")
    assert [state.name for state in (*LinkState, *WatchPhase) if state.name not in text] == []
