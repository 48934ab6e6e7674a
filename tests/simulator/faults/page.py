"""The fault matrix as tables to read, and the file that holds what is promised for each cell."""

from pathlib import Path

from tests.simulator.faults.damage import DAMAGES
from tests.simulator.faults.matrix import COLUMNS, NODE_COLUMNS, Row, table, words_of
from tests.simulator.faults.promises import FAULTS

PROMISES = Path(__file__).with_name("promises.txt")
LETTERS = {
    "whole": "W",
    "ended": "E",
    "ended, whole": "e",
    "refused": "R",
    "refused, whole": "r",
    "cut": "C",
    "cut, whole": "c",
    "cut, refused": "x",
    "cut, refused, whole": "X",
    "–": "-",
}

AT_WORK = [fault.name for fault in FAULTS]
DECAY = [column.name for column in DAMAGES if column.name.startswith(("flip", "zeroed"))]
LOSS = [column.name for column in DAMAGES if column.name not in DECAY]


def tables(rows: dict[str, Row], *, counted: bool = False) -> str:
    """All of them, with words alone, or with how often each came."""
    parts = [
        ("### Faults at work", AT_WORK),
        ("### Decay, found at the next start", DECAY),
        ("### Lost files, found at the next start", LOSS),
        ("### Faults at a whole node that serves clients", NODE_COLUMNS),
    ]
    return (
        "\n\n".join(f"{title}\n\n{table(rows, columns, counted=counted)}" for title, columns in parts) + "\n"
    )


def record(rows: dict[str, Row]) -> str:
    """The words of all cells as one letter each, a line for each point."""
    lines = [
        "# The promise for each cell of the matrix, written by `python -m tests.simulator.faults --write`.",
        "# " + "; ".join(f"{letter}: {word}" for word, letter in LETTERS.items()),
        "# Columns: " + "; ".join(COLUMNS + NODE_COLUMNS),
    ]
    for point, row in rows.items():
        letters = [LETTERS[words_of(row.cells[column])] for column in COLUMNS + NODE_COLUMNS]
        lines.append(f"{''.join(letters)} {point}")
    return "\n".join(lines) + "\n"


def cells() -> dict[tuple[str, str], str]:
    """What the file promises for each cell, by point and column."""
    words = {letter: word for word, letter in LETTERS.items()}
    found: dict[tuple[str, str], str] = {}
    for line in PROMISES.read_text(encoding="utf-8").splitlines():
        if not line.startswith("#"):
            letters, _, point = line.partition(" ")
            row = zip(COLUMNS + NODE_COLUMNS, letters, strict=True)
            found |= {(point, column): words[letter] for column, letter in row}
    return found
