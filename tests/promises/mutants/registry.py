"""The planted bugs, read from the text files beside this one. Knows nothing of how they are run.

A file has one section for each bug:

    ## the vote is erased when a leader or candidate steps down
    It stays in its term and votes a second time in it.
    check: tests/unit/raft/core/test_election.py::test_the_vote_outlives_the_role_within_a_term
    seeds: yes
    file: raft/core/core.py
                 self.term = term
    -            self.voted_for = None  # only a new term takes a vote back
    +        self.voted_for = None

The lines below the heading say what goes wrong. Each `check` is a test that must catch the bug, the narrowest
first. With `seeds: yes` the simulator is measured against it, too. In place of `yes`, name a shape.

The lines behind `file:` are a patch without numbers. A line with `-` goes, one with `+` comes, and one with a
space stays. What stays and goes must be there exactly once. Comments count on neither side.

A bug is planted only for safety, durability or rights: a wrong answer, a lost write, or a right that a user
must not have.
"""

from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]


class BadBug(Exception):
    """A section that does not say what it must, or does not fit the tree."""


@dataclass(slots=True)
class Edit:
    """Whole lines of one file and what stands in their place."""

    file: str
    old: list[str] = field(default_factory=list)
    new: list[str] = field(default_factory=list)

    def apply(self, text: str) -> str:
        """The text with the bug and without comments; BadBug unless the lines are there exactly once."""
        # With a line break on both sides, so that lines match as a whole.
        text, old = "\n" + _code_of_file(text), "\n" + without_comments(self.old)
        new, found = "\n" + without_comments(self.new), text.count(old)
        if found != 1 or old == new:
            raise BadBug(f"{self.file}: these lines are there {found} times: {self.old}")
        return text.replace(old, new)[1:]


def without_comments(lines: list[str]) -> str:
    """Leaves out comments, and lines that have nothing else. ruff puts two spaces before a comment."""
    return "".join(f"{line.partition('  # ')[0]}\n" for line in lines if not line.lstrip().startswith("#"))


@cache
def _code_of_file(text: str) -> str:
    return without_comments(text.splitlines())


@dataclass(slots=True)
class Bug:
    """One planted bug. Owned by whoever read it."""

    section: str  # name of the file that it is in
    name: str
    harm: str = ""
    checks: list[str] = field(default_factory=list)
    edits: list[Edit] = field(default_factory=list)
    shape: str = ""  # of the simulator's runs that are measured against it; empty: none are

    def mutate(self, root: Path) -> dict[str, str]:
        """What each file of the tree becomes."""
        changed: dict[str, str] = {}
        for edit in self.edits:
            text = changed.get(edit.file)
            if text is None:
                text = (root / edit.file).read_text(encoding="utf-8")
            changed[edit.file] = edit.apply(text)
        return changed


def parse(section: str, text: str) -> list[Bug]:
    bugs: list[Bug] = []
    for line in text.splitlines():
        if line.startswith("## "):
            bugs.append(Bug(section, line[3:].strip()))
        elif bugs and not line.startswith("# "):
            _take(bugs[-1], line)
    for bug in bugs:
        if not (bug.harm and bug.checks and bug.edits):
            raise BadBug(f"{section}: {bug.name!r} lacks its harm, its checks or its edits")
    return bugs


def _take(bug: Bug, line: str) -> None:
    word, _, rest = line.partition(": ")
    if word == "check":
        bug.checks.append(rest)
    elif word == "seeds":
        bug.shape = "drawn" if rest == "yes" else rest
    elif word == "file":
        bug.edits.append(Edit(rest))
    elif bug.edits and line:
        mark, content = line[0], line[1:]
        if mark not in " -+":
            raise BadBug(f"{bug.section}: {bug.name!r}: no line of a patch: {line}")
        if mark != "+":
            bug.edits[-1].old.append(content)
        if mark != "-":
            bug.edits[-1].new.append(content)
    elif line:
        bug.harm = f"{bug.harm} {line}".strip()


def all_bugs() -> list[Bug]:
    """Section by section, each in the order of its file."""
    return [
        bug
        for path in sorted(HERE.glob("*.txt"))
        for bug in parse(path.stem, path.read_text(encoding="utf-8"))
    ]
