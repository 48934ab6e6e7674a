"""What the programs of bench/ share: a clean end, a directory for data, and rows of figures with goals."""

import contextlib
import json
import os
import resource
import signal
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from datetime import date
from pathlib import Path
from types import FrameType

from bench.machine_description import cores_and_processor


@dataclass(slots=True)
class Row:
    """One figure, perhaps with a peer's beside it. High rates are good, and low values of all other figures.

    `target` is a limit for the ratio, `limit` one for the figure itself. A row has at most one of them.
    """

    name: str
    value: float
    unit: str
    peer: str | None = None
    peer_value: float | None = None
    ratio: float | None = None  # value / peer_value
    target: float | None = None
    limit: float | None = None  # in `unit`

    @property
    def is_rate(self) -> bool:
        return self.unit.endswith("/s")

    @property
    def verdict(self) -> str:
        """ "reached" or "missed". Empty without a goal, or if the goal needs a peer that was not measured."""
        asked, found = (self.target, self.ratio) if self.limit is None else (self.limit, self.value)
        if asked is None or found is None:
            return ""
        return "reached" if (found >= asked if self.is_rate else found <= asked) else "missed"

    @property
    def goal(self) -> str:
        """The goal and the verdict, such as "at most 500 ms  reached". Empty without a goal."""
        bound = "at least" if self.is_rate else "at most"
        if self.limit is not None:
            return f"{bound} {self.limit:g} {self.unit}  {self.verdict}"
        return f"{bound} {self.target:g}  {self.verdict}".rstrip() if self.target is not None else ""


def row(
    name: str,
    value: float,
    unit: str,
    *,
    peer: str | None = None,
    peer_value: float | None = None,
    target: float | None = None,
    limit: float | None = None,
) -> Row:
    ratio = value / peer_value if peer_value else None
    return Row(
        name,
        round(value, 3),
        unit,
        peer,
        peer_value and round(peer_value, 3),
        ratio and round(ratio, 3),
        target,
        limit,
    )


def exit_code(rows: Sequence[Row]) -> int:
    """Returns 1 if a goal is missed. Goals that need a peer do not count if none was measured."""
    return int(any(row.verdict == "missed" for row in rows))


def write_rows(rows: Sequence[Row], path: Path) -> None:
    """Replaces the rows with the same names and keeps the others, so that a run may measure only some.

    Each row says when and where it was measured.
    """
    kept: list[dict[str, object]] = []
    with contextlib.suppress(OSError, ValueError):
        kept = [old for old in json.loads(path.read_text()) if old["name"] not in {row.name for row in rows}]
    path.parent.mkdir(parents=True, exist_ok=True)
    written = path.with_suffix(".new")
    measured = {"measured": f"{date.today()}, {cores_and_processor()}"}
    written.write_text(
        json.dumps([*kept, *(asdict(row) | measured for row in rows)], indent=1, ensure_ascii=False) + "\n"
    )
    os.replace(written, path)


@contextlib.contextmanager
def data_directory(below: Path | None) -> Iterator[Path]:
    """Makes a directory for this run, and deletes it at the end. `below` chooses the disk."""
    with tempfile.TemporaryDirectory(prefix="assent-bench-", dir=below) as directory:
        yield Path(directory)


def end_orderly() -> None:
    """Makes SIGTERM unwind the stack, as Ctrl-C does. So every process that was started here is ended."""

    def leave(number: int, _frame: FrameType | None) -> None:
        sys.exit(128 + number)

    signal.signal(signal.SIGTERM, leave)


def keep_bytecode() -> None:
    """Lets nodes keep their compiled modules for the next start, as in an installation.

    Otherwise an environment that forbids it would add seconds to each start.
    """
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)


def raise_descriptor_limit() -> int:
    """Raises the soft limit to the hard one, here and in all child processes. Returns the limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard


def say(text: str) -> None:
    """Prints progress to stderr. Results go to stdout."""
    print(text, file=sys.stderr, flush=True)
