"""The examples do what they say, with few lines: they are what somebody reads first who builds on `raft`."""

import ast
import gc
import os
import subprocess
import sys
import warnings
from collections.abc import Callable
from pathlib import Path

import pytest

from examples import replicated_log
from examples.counter import Counter
from examples.sqlite_storage import SqliteStorage
from raft.replica import Replica
from raft.storage import BaseStorage
from raft.storage_contract import CHECKS, Opener
from tests.unit.project.tree import ROOT, python_files, source

MAX_LINES = 60
LONGER = {
    "udp_transport.py": 130,  # a transport has many members
    "plain_zeromq.py": 365,  # a whole client with its lock
}
DEADLINE_SECONDS = 20.0
ENVIRONMENT = {**os.environ, "PYTHONPATH": str(ROOT)}


def lines_of_code(code: str) -> int:
    """Lines that a user would have to write: neither blank, nor comment, nor docstring."""
    tree = ast.parse(code)
    found: set[int] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.stmt) and not _is_docstring(node):
            is_block = isinstance(
                node, ast.FunctionDef | ast.ClassDef | ast.If | ast.For | ast.While | ast.With
            )
            last = node.body[0].lineno - 1 if is_block else node.end_lineno  # type: ignore[attr-defined]
            found.update(range(node.lineno, max(node.lineno, last or 0) + 1))
    texts = code.splitlines()
    return sum(1 for line in found if texts[line - 1].strip() and not texts[line - 1].strip().startswith("#"))


def _is_docstring(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


@pytest.mark.parametrize("path", python_files("examples"), ids=str)
def test_an_example_is_short(path: Path) -> None:
    assert lines_of_code(source(path)) < LONGER.get(path.name, MAX_LINES)


def test_lines_are_counted() -> None:
    code = '"""Doc."""\n\nX = [\n    1,\n]\n# why\ndef f(\n    a,\n):\n    """Doc."""\n    return a\n'
    assert lines_of_code(code) == 7


def run(name: str, *arguments: str) -> str:
    command = [sys.executable, f"examples/{name}.py", *arguments]
    done = subprocess.run(
        command, cwd=ROOT, env=ENVIRONMENT, capture_output=True, text=True, timeout=DEADLINE_SECONDS
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_the_counter() -> None:
    assert run("counter").splitlines() == [
        "sum: 5",
        "sum: 12",
        "n1 says 12",
        "n2 says 12",
        "n3 says 12",
        "a follower does not take commands, and names the leader: True",
    ]


def test_the_replicated_log_tells_the_life_of_each_line(capsys: pytest.CaptureFixture[str]) -> None:
    logs = replicated_log.main(seed=1)
    told = capsys.readouterr().out.splitlines()
    assert {f"'line {number}'" for number in range(1, 6)} <= {line.split(" at")[0] for line in told}
    assert "'line 1' at 2: queued" in told
    assert "'line 1' at 2: applied" in told
    assert any("abandoned (outcome_unknown)" in line for line in told)
    assert told[-1] == "all alike: True"
    assert [line for line in logs[0].lines if line.startswith("line")] == [f"line {n}" for n in range(1, 6)]


@pytest.mark.parametrize("seed", range(2, 8))
def test_the_replicated_log_is_alike_everywhere_whatever_the_network_does(seed: int) -> None:
    logs = replicated_log.main(seed)
    assert logs[0].lines == logs[1].lines == logs[2].lines


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_the_storage_in_sqlite(check: Callable[[Opener], None], tmp_path: Path) -> None:
    with warnings.catch_warnings(action="ignore", category=ResourceWarning):  # a kill closes nothing
        check(lambda: SqliteStorage(tmp_path / "storage.sqlite"))
        gc.collect()


def without_base(storage_class: type) -> type:
    """The same class as programs wrote it before there was BaseStorage."""
    members = {name: value for name, value in vars(storage_class).items() if name != "__dict__"}
    return type(storage_class.__name__, (), members)


@pytest.mark.parametrize("has_base", [True, False])
def test_a_replica_comes_back_from_sqlite(has_base: bool, tmp_path: Path) -> None:
    storage_class = SqliteStorage if has_base else without_base(SqliteStorage)
    assert issubclass(storage_class, BaseStorage) == has_base
    for run_number in range(1, 4):
        storage = storage_class(tmp_path / "n1.sqlite")
        members = {"n1": f"ipc://{tmp_path}/n1"}
        with Replica("n1", Counter(), members=members, storage=storage) as replica:
            replica.wait_for_leader(timeout_seconds=10)
            assert replica.apply(b"1") == str(run_number).encode()
