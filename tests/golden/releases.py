"""The programs of releases, for tests that run them beside the present code.

The nodes of `UPGRADABLE` run in one cluster with this version. Of older releases, only the clients must work.
"""

from __future__ import annotations

from pathlib import Path
from shutil import unpack_archive

LAST = "0.9.0"
UPGRADABLE = "0.6.0", "0.7.0", "0.8.0", LAST
LAST_CLUSTER_VERSION = 5  # the newest that they know
PROGRAM = Path(__file__).with_name(f"program-{LAST}.zip")


def unpack_program(directory: Path, version: str = LAST) -> Path:
    """Returns `directory`. With it as PYTHONPATH, `python -P` imports the packages of the release."""
    unpack_archive(PROGRAM.with_name(f"program-{version}.zip"), directory)
    return directory
