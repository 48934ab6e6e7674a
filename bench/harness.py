"""What the programs of bench/ share: a clean end, a directory for data, and their output."""

import contextlib
import os
import resource
import signal
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import FrameType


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


def middle_rate(began_ns: list[int]) -> float:
    """Returns the jobs a second, without the first fifth and the last tenth of a backlog."""
    middle = sorted(began_ns)[len(began_ns) // 5 : len(began_ns) * 9 // 10]
    return (len(middle) - 1) * 1e9 / (middle[-1] - middle[0])


def print_row(*cells: object, is_head: bool = False) -> None:
    """Prints a row of a table in Markdown."""
    print("|", " | ".join(map(str, cells)), "|" + ("\n" + "|---" * len(cells) + "|") * is_head, flush=True)


def say(text: str) -> None:
    """Prints progress to stderr. Results go to stdout."""
    print(text, file=sys.stderr, flush=True)
