"""How Assent starts another Python: with the same Assent, and without the files of the working directory."""

import os
import sys
import sysconfig
from collections.abc import Mapping
from itertools import takewhile
from pathlib import Path

# `assent up` and the Procfile give it to their nodes at the very first start. It is no setting.
FIRST_START_VARIABLE = "ASSENTD_FIRST_START"


def python_command(*words: str) -> list[str]:
    """Without -P, a `secrets.py` in the working directory would be run in the place of Python's own."""
    return [sys.executable, "-P", *words]


def python_environment(variables: Mapping[str, str]) -> dict[str, str]:
    """Adds Assent's place to PYTHONPATH if that is no installation, but a clone or a zip file.

    An installation lies behind the standard library on the path, and must stay there.
    """
    home, library = os.path.abspath(Path(__file__).parents[2]), sysconfig.get_path("stdlib")
    if home not in map(os.path.abspath, takewhile(lambda folder: folder != library, sys.path)):
        return dict(variables)
    return {**variables, "PYTHONPATH": os.pathsep.join(filter(None, [home, variables.get("PYTHONPATH")]))}
