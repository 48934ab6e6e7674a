"""The guide for users of the library: its code is run from top to bottom, its table is that of the code."""

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from kvstore import errors, protocol
from kvstore.gateway.refusals import CAUSES
from kvstore.testing.ports import free_ports
from raft.actor_messages import Reason
from raft.proposer.commands_in_flight import Abandonment
from tests.promises.docs.markdown import ROOT, blocks_below, table

GUIDE = ROOT / "docs" / "library.md"
REFERENCE = ROOT / "docs" / "reference" / "raft.md"


def test_every_snippet_runs_after_those_before_it(tmp_path: Path) -> None:
    ports = iter(free_ports(3))
    first, *others = blocks_below(GUIDE, "A class in three", "Rules for", "Test it")
    program = re.sub(r"127\.0\.0\.1:\d+", lambda _: f"127.0.0.1:{next(ports)}", first.text)
    (tmp_path / "stock.py").write_text(program, encoding="utf-8")
    assert typed_into_three_processes(tmp_path, "tea") == ["1\n", "2\n", "3\n"]
    assert run_blocks(others, tmp_path) == ""


def test_the_snippets_of_the_reference_run(tmp_path: Path) -> None:
    assert run_blocks(blocks_below(REFERENCE, "A state machine", "A storage or transport"), tmp_path) == ""


def test_the_snippets_on_deploying_run(tmp_path: Path) -> None:
    ports = iter(free_ports(2))
    [stock] = blocks_below(GUIDE, "A class in three")
    (tmp_path / "stock.py").write_text(stock.text, encoding="utf-8")
    code = "\n".join(block.text for block in blocks_below(GUIDE, "Deploy"))
    code = re.sub(r"127\.0\.0\.1:\d+", lambda _: f"127.0.0.1:{next(ports)}", code)
    (tmp_path / "deploy.py").write_text(f"from stock import Stock\n{code}", encoding="utf-8")
    run(tmp_path / "deploy.py")
    assert list(tmp_path.glob("n1/before-recovery-*"))


def run_blocks(snippets, folder: Path) -> str:
    lines = [""] * snippets[-1].line  # so that an error has the line of the page
    for block in snippets:
        code = block.text.splitlines()
        lines[block.line : block.line + len(code)] = code
    script = folder / "library.py"
    script.write_text("\n".join(lines), encoding="utf-8")
    return run(script)


def test_the_section_on_releases_is_a_file_whose_tests_pass(tmp_path: Path) -> None:
    code = "\n\n".join(block.text for block in blocks_below(GUIDE, "Change the class"))
    (tmp_path / "seats.py").write_text(code, encoding="utf-8")
    tests = re.findall(r"^def (test_\w+)", code, re.MULTILINE)
    (tmp_path / "run.py").write_text("import seats\n" + "".join(f"print(seats.{name}())\n" for name in tests))
    assert run(tmp_path / "run.py") == "None\nNone\n"
    (tmp_path / "counter.py").write_text(NEW_COUNTER)  # its rehearsal catches a release without a switch
    assert run(tmp_path / "counter.py") == ""


NEW_COUNTER = """
import pytest
from seats import *
from raft.rehearsal import NotDeterministic

class Counting(Seats1):
    def __init__(self):
        super().__init__()
        self.revenue = 0

    @command
    def sell(self, seat, buyer):
        super().sell(seat, buyer)
        self.revenue += 10

world = Rehearsal(Seats1, seed=1)
world.at("n1").sell("1A", "Ann")
with pytest.raises(NotDeterministic, match="self.revenue"):
    roll_out(world, Counting)
"""


def typed_into_three_processes(directory: Path, line: str) -> list[str]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    start = partial(subprocess.Popen, cwd=directory, env={**os.environ, "PYTHONPATH": str(ROOT)}, **pipes)
    with ExitStack() as stack:
        shells = [stack.enter_context(start([sys.executable, "stock.py", f"n{n}"])) for n in (1, 2, 3)]
        return [print(line, file=shell.stdin, flush=True) or shell.stdout.readline() for shell in shells]


def run(script: Path) -> str:
    done = subprocess.run(
        [sys.executable, str(script)],
        cwd=script.parent,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=90,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_the_table_of_ends_is_that_of_the_code() -> None:
    rows = re.findall(r"^\| `(\w+)` \| .* \| `(\w+)[^|]*\|$", table(REFERENCE, "reason"), re.MULTILINE)
    assert {reason for reason, _ in rows} == {reason.value for reason in Reason}
    codes = {name: code for code, name in protocol.CODE_NAMES.items()}
    for text, error in rows:
        reason = Reason(text)
        is_unknown = error in ("OutcomeUnknown", "ConflictWithLeader")
        assert type(Abandonment(reason, is_unknown).error()).__name__ == error
        is_late = reason is Reason.SHUTTING_DOWN and is_unknown
        code = protocol.OUTCOME_UNKNOWN if is_late else codes[text]
        refusal = errors.error_of_refusal(protocol.Refusal(1, 1, code, "why", None, None))
        assert type(refusal).__name__ == ("NoLeader" if reason is Reason.NO_LEADER else error)
        assert isinstance(refusal, errors.MaybeApplied if is_unknown else errors.NotApplied)
        if not is_late:
            assert CAUSES[reason][0] == code
