"""Prints a table with the figures of the single programs that have a goal.

`python -m bench.summary` prints it in Markdown, and the campaign `figures` ends with it. Rows of another day
or machine have a table of their own, because only ratios can be compared between them.
"""

import json
import sys
from collections.abc import Iterator, Sequence
from dataclasses import fields
from pathlib import Path

from bench.harness import LATEST, Row

_HEADER = ("figure", "Assent", "beside it", "ratio")


def read_rows(path: Path) -> list[tuple[Row, str]]:
    """Reads the rows. Each says when and where it was measured."""
    names = [field.name for field in fields(Row)]
    found = json.loads(path.read_text())
    return [(Row(**{name: each.get(name) for name in names}), each.get("measured", "")) for each in found]


def table(rows: Sequence[Row]) -> Iterator[str]:
    """Returns a Markdown table. Its columns are padded, to be readable in a terminal, too."""
    cells = [_HEADER, *map(_cells, rows)]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    for number, line in enumerate(cells):
        yield f"| {' | '.join(map(str.ljust, line, widths))} |"
        if number == 0:
            yield f"|{'---|' * len(widths)}"


def _cells(row: Row) -> tuple[str, ...]:
    peers = "" if row.peer is None or row.peer_value is None else f"{_short(row.peer_value)} {row.peer}"
    ratio = f"{row.value / row.peer_value:.2f}" if row.peer_value else ""
    return row.name, f"{_short(row.value)} {row.unit}", peers, ratio


def _short(value: float) -> str:
    """Rounds to a whole number from 100 on, and to two places below."""
    return f"{value:,.0f}" if value >= 100 or value == int(value) else f"{value:.2f}"


def main(arguments: Sequence[str]) -> None:
    """The only argument, if any, is another file of rows."""
    found = sorted(read_rows(Path(arguments[0]) if arguments else LATEST), key=lambda each: each[0].name)
    for measured in sorted({measured for _, measured in found}):
        rows = [row for row, when in found if row.goal and when == measured]
        if rows:
            print(f"{measured}:\n", *table(rows), "", sep="\n")
        for row in rows:
            if row.verdict == "missed":
                print(f"{row.name} misses its goal of {row.goal.removesuffix(row.verdict).rstrip()}")


if __name__ == "__main__":
    main(sys.argv[1:])
