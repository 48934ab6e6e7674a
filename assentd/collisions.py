"""Tells which other package is in the way of one of Assent's, and what to do about it.

Other distributions have packages called `actors`, `raft` or `kvstore`, too. One that is installed later
replaces Assent's files, and a module of that name earlier on the path hides them. So nothing of Assent is
imported here.
"""

from __future__ import annotations

from importlib import metadata, util
from pathlib import Path

DISTRIBUTION = "assentd"
PACKAGES = ("actors", "raft", "kvstore")


def foreign_package() -> str | None:
    """Names the first package that is not Assent's, and says what to do. None if all are."""
    for package in PACKAGES:
        try:
            spec = util.find_spec(package)
        except ValueError:  # of a module without a spec
            spec = None
        place = spec.origin if spec is not None else None
        own = _own_file(package)
        if own is None or (place is not None and Path(place) == own[0] and _size(own[0]) == own[1]):
            continue  # as it was installed, or run from source
        if place is not None and Path(place) != own[0]:
            return f"{place} hides Assent's package `{package}`. Rename it, or take it off PYTHONPATH."
        others = ", ".join(_owners(f"{package}/__init__.py") - {DISTRIBUTION})
        what = (
            f"the distribution {others} has replaced"
            if others
            else "another distribution has replaced or removed"
        )
        return (
            f"{what} Assent's package `{package}`. Install Assent into a virtual environment of its own, or "
            "uninstall the other one and install Assent again: `pip install --force-reinstall` with the URL "
            "or wheel that it came from."
        )
    return None


def _own_file(package: str) -> tuple[Path, int | None] | None:
    """The `__init__.py` that Assent installed, and its size then. None if Assent runs from source."""
    try:
        files = metadata.files(DISTRIBUTION) or []
    except metadata.PackageNotFoundError:
        return None
    for file in files:
        if file.as_posix() == f"{package}/__init__.py":
            return Path(str(file.locate())), file.size
    return None


def _size(file: Path) -> int | None:
    try:
        return file.stat().st_size
    except OSError:
        return None


def _owners(file: str) -> set[str]:
    """The distributions that have installed a file of this name."""
    return {
        each.metadata["Name"]
        for each in metadata.distributions()
        if any(str(name) == file for name in each.files or ())
    }
