"""Finds a Python interpreter that has a peer's package. The project's own environment has none of them."""

from __future__ import annotations

import contextlib
import os
import subprocess
from pathlib import Path
from typing import Final

from bench.process_cluster import ROOT

_LOOK_SECONDS: Final = 20.0


def version_in(python: Path, module: str, package: str) -> str | None:
    """Returns the version of the package in this interpreter, or None if it cannot import the package."""
    look = f"import {module}, importlib.metadata; print(importlib.metadata.version('{package}'))"
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        looked = subprocess.run([python, "-c", look], capture_output=True, text=True, timeout=_LOOK_SECONDS)
        if looked.returncode == 0:
            return looked.stdout.strip()
    return None


def find_interpreter(module: str, package: str) -> tuple[Path, str] | None:
    """Returns an interpreter with the package, and the version. Looks at `$PACKAGE_PYTHON`, then `.venv*`."""
    named = os.environ.get(f"{package.upper()}_PYTHON")
    places = [Path(named)] if named else sorted(ROOT.glob(".venv*/bin/python"))
    found = ((python, version_in(python, module, package)) for python in places)
    return next(((python, version) for python, version in found if version), None)
