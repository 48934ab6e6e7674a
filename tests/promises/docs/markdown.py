"""The parts of a Markdown page that tests read: fenced blocks, sections and tables. Sentences are free."""

import re
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[3]
PAGES = [*ROOT.glob("*.md"), ROOT / "bench" / "README.md", *(ROOT / "docs").rglob("*.md")]


class Block(NamedTuple):
    info: str
    text: str
    line: int


def blocks(path: Path) -> list[Block]:
    """All fenced blocks, in order; `info` is what stands after the opening fence."""
    found: list[Block] = []
    opened: tuple[str, int] | None = None
    lines: list[str] = []
    for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), start=1):
        if not line.startswith("```"):
            lines.append(line)
        elif opened is None:
            opened, lines = (line[3:].strip(), number), []
        else:
            found.append(Block(opened[0], "\n".join(lines), opened[1]))
            opened = None
    assert opened is None, f"{path}:{opened}: a block that does not end"
    return found


def section(path: Path, heading: str) -> str:
    """The section whose `##` heading begins with these words."""
    text = path.read_text(encoding="utf-8")
    [found] = re.findall(rf"^## {re.escape(heading)}.*?(?=^## |\Z)", text, re.MULTILINE | re.DOTALL)
    return found


def blocks_below(path: Path, *headings: str) -> list[Block]:
    """The fenced blocks of the sections whose `##` headings begin with these words."""
    text = "".join(section(path, heading) for heading in headings)
    return [block for block in blocks(path) if f"```{block.info}\n{block.text}\n```" in text]


def table(path: Path, first_column: str) -> str:
    """The table whose first column has this title."""
    text = path.read_text(encoding="utf-8")
    [found] = re.findall(rf"^\| {re.escape(first_column)} \|.*\n(?:\|.*\n)+", text, re.MULTILINE)
    return found


def anchors(page: Path) -> set[str]:
    """Headings as GitHub names them in links, and the anchors that renamed headings have kept."""
    text = re.sub(r"^```.*?^```", "", page.read_text(encoding="utf-8"), flags=re.MULTILINE | re.DOTALL)
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    kept = set(re.findall(r'<a id="([\w-]+)">', text))
    return kept | {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}
