"""Whether the suite has a test, by the name under which pytest would run it."""

import ast
import functools
from pathlib import Path

from tests.unit.project.tree import python_files, source


def is_known_test(test_id: str) -> bool:
    """Takes a file, or a function or class as file::name; without parameters."""
    return test_id in _test_ids(Path(test_id.partition("::")[0]))


@functools.cache
def _test_ids(path: Path) -> set[str]:
    if not path.name.startswith("test_") or path not in python_files("tests"):
        return set()
    return {path.as_posix()} | {
        f"{path.as_posix()}::{node.name}"
        for node in ast.parse(source(path)).body
        if isinstance(node, (ast.FunctionDef, ast.ClassDef)) and node.name.startswith(("test_", "Test"))
    }
