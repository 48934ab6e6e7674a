"""The packages that only `assent http` needs: the extra `http` of the distribution."""

from importlib.util import find_spec
from typing import Final

PACKAGES: Final = {"starlette": "starlette", "uvicorn": "uvicorn", "prometheus_client": "prometheus-client"}


def remedy_if_missing() -> str:
    """Returns the command that installs the packages, or an empty string if none is missing."""
    if all(find_spec(module) for module in PACKAGES):
        return ""
    return f"pip install {' '.join(PACKAGES.values())}"
