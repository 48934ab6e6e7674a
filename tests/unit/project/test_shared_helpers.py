"""No file imports a test file. What several tests need stands in a module of its own."""

import re
from pathlib import Path

import pytest

from tests.unit.project.tree import python_files, source

# The text is searched, and not the syntax tree, so that the scripts which tests run are seen, too.
IMPORT = re.compile(
    r"^ *(?:lazy )?(?:from (tests[\w.]*) import (\([^)]*\)|.*)|import (tests\..*))", re.MULTILINE
)


def imported_test_files(path: Path, code: str) -> set[str]:
    """A script in a test file may import that file itself, to run one of its functions in another process."""
    imports = " ".join(part for parts in IMPORT.findall(code) for part in parts)
    return set(re.findall(r"\btest_\w+", imports)) - {path.stem}


def test_no_file_imports_a_test_file() -> None:
    found = {str(path): imported_test_files(path, source(path)) for path in python_files("tests", "bench")}
    assert {path: names for path, names in found.items() if names} == {}


@pytest.mark.parametrize(
    "code",
    [
        "from tests.unit.raft.disk.test_wal import batch",
        "from tests.unit.raft import (\n    disk,\n    test_wal,\n)",
        "def late():\n    import tests.unit.raft.disk.test_wal as other",
    ],
)
def test_such_an_import_is_seen(code: str) -> None:
    assert imported_test_files(Path("tests/unit/raft/disk/test_seals.py"), code) == {"test_wal"}
