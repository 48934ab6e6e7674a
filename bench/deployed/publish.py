"""Makes the figures of the last run those that the pages show: `python -m bench.deployed.publish`.

A page marks each table with two comments. A part that the last run did not measure keeps its figures.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Final

from bench.deployed.programs import ROOT
from bench.deployed.results import LAST_RUN, PUBLISHED, Part, read_parts, write_parts
from bench.deployed.rows import ROWS
from bench.deployed.tables import headline, table

PAGES: Final = (ROOT / "README.md", ROOT / "bench" / "README.md", ROOT / "docs" / "performance.md")
MARKED: Final = re.compile(r"(<!-- figures: (\w+) -->\n).*?(<!-- end of figures -->)", re.DOTALL)


def with_figures(page: str, parts: dict[str, Part]) -> str:
    def replace(found: re.Match[str]) -> str:
        opening, name, closing = found.groups()
        return (
            f"{opening}\n{headline(parts) if name == 'headline' else table(name, parts[name])}\n\n{closing}"
        )

    return MARKED.sub(replace, page)


def objections(parts: dict[str, Part]) -> list[str]:
    """Returns why these figures must not stand for what a user with three machines gets."""
    found = []
    for name, part in parts.items():
        found += part.left_out
        found += [f"{row.name}: {failure}" for row in part.rows for failure in row.failures]
        if [row.name for row in part.rows] != [row.name for row in ROWS if row.part == name]:
            found.append(f"the part `{name}` lacks rows")
    return list(dict.fromkeys(found))


def main(run: Path) -> str | None:
    if not run.exists():
        return f"{run} does not exist: run `make bench` first"
    parts = read_parts(run)
    if found := objections(parts):
        return f"this run cannot be published: {'; '.join(found)}"
    parts = (read_parts(PUBLISHED) if PUBLISHED.exists() else {}) | parts
    write_parts(parts, PUBLISHED)
    for page in PAGES:
        page.write_text(with_figures(page.read_text(encoding="utf-8"), parts), encoding="utf-8")
    return None


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]) if sys.argv[1:] else LAST_RUN))
