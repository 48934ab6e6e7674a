"""The golden directories of nodes, and what each is said to contain."""

import json
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent


def numbered(kind: str) -> list[str]:
    """Returns the names of the files of a kind, the oldest first."""
    return sorted((path.stem for path in HERE.glob(f"{kind}-*.json")), key=lambda name: (len(name), name))


NODES = numbered("node")
RESTORED = numbered("restored")


def described(name: str) -> dict[str, Any]:
    content: dict[str, Any] = json.loads((HERE / f"{name}.json").read_text())
    return content
