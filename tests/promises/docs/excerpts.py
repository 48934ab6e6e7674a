"""Compares what a page shows in a `console` block with the output of a real machine.

The page may leave out lines, and the ends of lines.
"""

import re
from collections.abc import Callable
from pathlib import Path

from tests.promises.docs.tour import shape, steps

# What `shape` leaves as it is: the age of an alarm, ids, and numbers inside words.
BY_CHANCE = re.compile(r"(?<= for )\d[\w. ]*(?=:)|\b[0-9a-f]{16}\b|\d+")


def type_and_compare(page: Path, words: str, run: Callable[[str], str]) -> None:
    """Gives `run` the page's first command that has these words. `run` returns what the command prints."""
    found = [step for step in steps([page]) if words in step.command]
    assert found, f"{page.name} shows no command with {words!r}"
    step = found[0]
    output = run(step.command)
    complaint = f"{step.place}: `{step.command}` shows\n{output}\nand not\n{step.shown}"
    assert step.shown.strip(), complaint
    remaining = iter(_lines(output))  # so that the order counts
    assert all(any(line.startswith(shown) for line in remaining) for shown in _lines(step.shown)), complaint


def _lines(text: str) -> list[str]:
    return [" ".join(words) for words in shape(BY_CHANCE.sub("?", text))]
