"""Plays the files of `recorded/` and compares.

Below a command stands what etcd 3.5.1 answered, as a program recorded it. Where Assent answers otherwise on
purpose, its answer follows, each line after "Assent: ".
"""

import difflib
from collections.abc import Callable
from pathlib import Path

from tests.unit.interaction.script import Script, Step, parse

RECORDED = Path(__file__).with_name("recorded")
OURS = "Assent: "
ALL = sorted(RECORDED.glob("*.txt"))
ETCDCTL = sorted(RECORDED.glob("etcdctl*.txt"))  # these need that program
# Those that a store in the test's own process can answer without it.
WITHOUT_NODES = [path for path in ALL if path not in ETCDCTL and path.stem != "members"]

Play = Callable[[str], list[str]]  # carries out a command


def expected_of_etcd(step: Step) -> list[str]:
    return [line for line in step.output if not line.startswith(OURS)]


def expected_of_assent(step: Step) -> list[str]:
    own = [line.removeprefix(OURS) for line in step.output if line.startswith(OURS)]
    return own or step.output


def difference(path: Path, expected: Callable[[Step], list[str]], play: Play) -> str:
    """Returns what has another answer than expected. Nothing if all is alike."""
    script = parse(path.read_text())
    wanted = script.played(expected).text().splitlines()
    found = script.played(lambda step: play(step.command)).text().splitlines()
    return "\n".join(difflib.unified_diff(wanted, found, "expected", "found", lineterm="", n=2))


def record(path: Path, play: Play) -> bool:
    """Writes what etcd answers into the file. Returns whether that is new."""

    def played(step: Step) -> list[str]:
        return play(step.command) + [line for line in step.output if line.startswith(OURS)]

    former = path.read_text()
    script: Script = parse(former).played(played)
    path.write_text(script.text())
    return script.text() != former
