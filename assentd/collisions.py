"""Tells which other package is in the way of one of Assent's, and what to do about it.

Other distributions have packages called `actors`, `raft` or `kvstore`, too. One that is installed later
replaces Assent's files, and a `kvstore` earlier on the path hides Assent's. So nothing of Assent is imported
here. An `actors` or `raft` elsewhere on the path does no harm: see `namesakes`.
"""

import csv
from importlib import metadata, util
from pathlib import Path

DISTRIBUTION = "assentd"
PACKAGES = ("actors", "raft", "kvstore")


def foreign_package() -> str | None:
    """Names the first package that is not Assent's, and says what to do. None if all are."""
    if hiding := _hiding_kvstore():
        return f"{hiding} hides Assent's package `kvstore`. Rename it, or take it off the module search path."
    for package in PACKAGES:
        own = _own_file(package)
        if own is None or _size(own[0]) == own[1]:
            continue  # as it was installed, or run from source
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


def _hiding_kvstore() -> str | None:
    try:
        spec = util.find_spec("kvstore")
    except ValueError:  # of a module without a spec
        return None
    if spec is None or spec.origin is None:
        return None
    own = Path(__file__).parents[1] / "kvstore" / "__init__.py"
    return None if Path(spec.origin).resolve() == own.resolve() else spec.origin


def _own_file(package: str) -> tuple[Path, int] | None:
    """The `__init__.py` that Assent installed, and its size then. None if Assent runs from source."""
    try:
        own = metadata.distribution(DISTRIBUTION)
    except metadata.PackageNotFoundError:
        return None
    # `files` leaves out those that are missing. A clone has no RECORD.
    for name, _, size in csv.reader((own.read_text("RECORD") or "").splitlines()):
        if name == f"{package}/__init__.py" and size:
            return Path(str(own.locate_file(name))), int(size)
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
