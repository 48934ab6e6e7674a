"""Makes the figures of three runs those that the pages show: `python -m bench.deployed.publish FILE…`.

The speed of a virtual machine can change between the two trials of a ratio, so each run counts with the
median of its rounds. It also drifts, so the runs must be ten minutes apart. A page marks each table with two
comments. A part that the runs did not measure keeps its figures.
"""

import re
import sys
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Final

from bench.deployed.programs import ROOT
from bench.deployed.results import PUBLISHED, Part, read_parts, write_parts
from bench.deployed.rows import ROWS
from bench.deployed.tables import headline, table

PAGES: Final = (ROOT / "README.md", ROOT / "bench" / "README.md")
MARKED: Final = re.compile(r"(<!-- figures: (\w+) -->\n).*?(<!-- end of figures -->)", re.DOTALL)
MIN_RUNS: Final = 3
MIN_APART_SECONDS: Final = 600


def with_figures(page: str, parts: dict[str, Part]) -> str:
    last_about = None

    def filled(found: re.Match[str]) -> str:
        nonlocal last_about
        opening, name, closing = found.groups()
        if name == "headline":
            text = headline(parts)
        else:
            about = parts[name].circumstances
            said = "Measured in the same runs as the table above." if about == last_about else about
            text, last_about = table(name, replace(parts[name], circumstances=said)), about
        return f"{opening}\n{text}\n\n{closing}"

    return MARKED.sub(filled, page)


def merged(runs: list[Part]) -> Part:
    """Returns one part with the median round of each run."""
    first = runs[0]
    rows = [
        replace(
            same[0],
            ours=[one for row in same for one in row.middle.ours],
            base=[one for row in same for one in row.middle.base],
        )
        for same in zip(*(run.rows for run in runs), strict=True)
    ]
    rounds, _, about = first.circumstances.partition(" on ")
    return Part(
        first.peer,
        f"{rounds} in each of {len(runs)} runs, at least ten minutes apart, on {about}",
        rows,
        [reason for run in runs for reason in run.left_out],
        sorted(at for run in runs for at in run.began_at),
    )


def objections(parts: dict[str, Part]) -> list[str]:
    """Returns why these figures must not stand for what a user with three machines gets."""
    found = []
    for name, part in parts.items():
        found += part.left_out
        found += [f"{row.name}: {failure}" for row in part.rows for failure in row.failures]
        if [row.name for row in part.rows] != [row.name for row in ROWS if row.part == name]:
            found.append(f"the part `{name}` lacks rows")
        pauses = [later - earlier for earlier, later in pairwise(part.began_at)]
        if len(part.began_at) < MIN_RUNS or min(pauses) < MIN_APART_SECONDS:
            found.append(f"it takes {MIN_RUNS} runs that begin at least ten minutes apart")
    return list(dict.fromkeys(found))


def main(files: list[Path]) -> str | None:
    if not files or not all(file.is_file() for file in files):
        return "name the files that `python -m bench.deployed` has written with --output"
    runs: dict[str, list[Part]] = {}
    for file in files:
        for name, part in read_parts(file).items():
            runs.setdefault(name, []).append(part)
    if any(len({tuple(row.name for row in run.rows) for run in same}) > 1 for same in runs.values()):
        return "these runs have different rows: give each the same --rows"
    parts = {name: merged(same) for name, same in runs.items()}
    all_rows = [row for same in runs.values() for run in same for row in run.rows]
    failures = [f"{row.name}: {failure}" for row in all_rows for failure in row.failures]  # of any round
    if found := objections(parts) or failures:
        return f"these runs cannot be published: {'; '.join(found)}"
    parts = (read_parts(PUBLISHED) if PUBLISHED.exists() else {}) | parts
    write_parts(parts, PUBLISHED)
    for page in PAGES:
        page.write_text(with_figures(page.read_text(encoding="utf-8"), parts), encoding="utf-8")
    return None


if __name__ == "__main__":
    sys.exit(main([*map(Path, sys.argv[1:])]))
