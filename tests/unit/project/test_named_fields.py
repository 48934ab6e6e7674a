"""Where a wrong index makes replicas differ, a field has a name: `record[MOD_REVISION]`, not `record[3]`."""

import ast
from collections.abc import Iterator

import pytest

from tests.unit.project.tree import python_files, source

FILES = python_files("kvstore/store", "kvstore/state_machine", "kvstore/watch")
# What the source calls its tuples with fields. Lists of them have names in the plural.
TUPLES = {"version", "record", "previous", "before", "after", "change", "event", "row", "each"}
TUPLES |= {"command", "read", "operation", "compare", "update", "lease", "session"}


def number_of(node: ast.expr | None) -> int | None:
    match node:
        case ast.Constant(value=int() as number):
            return number
        case ast.UnaryOp(op=ast.USub(), operand=ast.Constant(value=int() as number)):
            return -number
    return None


def is_unnamed(node: ast.Subscript) -> bool:
    index = number_of(node.slice)
    if isinstance(node.value, ast.Name) and node.value.id in TUPLES:
        parts = (node.slice.lower, node.slice.upper) if isinstance(node.slice, ast.Slice) else (node.slice,)
        return any(number_of(part) is not None for part in parts)
    # A number may take the first, second or last item of a list, but no field of that item.
    return index is not None and index >= (0 if isinstance(node.value, ast.Subscript) else 2)


def unnamed_fields(code: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(code)):
        if isinstance(node, ast.Subscript) and is_unnamed(node):
            yield f"line {node.lineno}: {ast.unparse(node)}"


def test_no_field_is_taken_by_its_number() -> None:
    assert len(FILES) > 50
    assert [f"{path}, {found}" for path in FILES for found in unnamed_fields(source(path))] == []


@pytest.mark.parametrize("code", ["record[0]", "command[4:]", "lease[:-1]", "rows[-1][0]", "newest[3]"])
def test_a_number_is_seen(code: str) -> None:
    assert len([*unnamed_fields(code)]) == 1


@pytest.mark.parametrize("code", ["record[KEY]", "command[OPERATION:]", "rows[0][AFTER]", "body[:2]"])
def test_names_and_items_of_lists_pass(code: str) -> None:
    assert [*unnamed_fields(code)] == []
