"""The program of the last release, for tests that run it beside the present code."""

from __future__ import annotations

from pathlib import Path
from shutil import unpack_archive

[PROGRAM] = Path(__file__).parent.glob("program-*.zip")


def unpack_program(directory: Path) -> Path:
    """Returns `directory`. With it as PYTHONPATH, `python -P` imports the packages of the release."""
    unpack_archive(PROGRAM, directory)
    return directory
