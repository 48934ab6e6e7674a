"""Programs of other projects that tests need: found in the PATH, or taken from Debian's packages.

Nothing is installed. A program is downloaded once, and then lies below `build/`.
"""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.unit.project.tree import ROOT

PROGRAMS = ROOT / "build" / "programs"
DOWNLOAD_SECONDS = 300


def program(name: str, package: str) -> str | None:
    """The path of a program that is in this package of Debian. None: it cannot be had on this machine."""
    found, kept = shutil.which(name), PROGRAMS / name
    if found is None and not kept.exists() and not (shutil.which("apt-get") and _fetch(package, kept)):
        return None
    return found or str(kept)


def _fetch(package: str, program: Path) -> bool:
    program.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=program.parent) as scratch:
        download = ["apt-get", "download", package]
        if not _runs(download, scratch) and not (
            _runs(["apt-get", "update"], scratch) and _runs(download, scratch)
        ):
            return False
        [archive] = Path(scratch).glob("*.deb")
        assert _runs(["dpkg-deb", "--extract", archive.name, "."], scratch)
        fetched = Path(scratch, "usr", "bin", program.name)
        if not fetched.exists():  # other distributions split their packages in other ways
            return False
        # Another test may fetch it at this moment, so it gets its place when it is whole.
        os.rename(fetched, program)
    return True


def _runs(command: list[str], directory: str) -> bool:
    try:
        done = subprocess.run(command, cwd=directory, stdout=subprocess.DEVNULL, timeout=DOWNLOAD_SECONDS)
    except subprocess.TimeoutExpired:
        return False
    return done.returncode == 0
