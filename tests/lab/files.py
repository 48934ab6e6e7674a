"""Files by which the processes of a lab talk. Knows no content."""

import json
from pathlib import Path
from typing import Any


def write_whole(path: Path, document: dict[str, Any]) -> None:
    """Replaces a file at once, so that nobody reads half of it."""
    beside = path.with_name(path.name + ".new")
    beside.write_text(json.dumps(document))
    beside.replace(path)


def read_whole(path: Path) -> dict[str, Any]:
    """What was last written there; nothing if the file does not exist yet."""
    try:
        found: dict[str, Any] = json.loads(path.read_text())
    except FileNotFoundError:
        return {}
    return found
