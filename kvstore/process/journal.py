"""Gives lines on standard error their priority in the journal of systemd (sd-daemon(3)).

Knows the variable JOURNAL_STREAM. The journal takes the mark off again, so a line of JSON stays JSON.
"""

import os
import sys
from typing import Final

ERROR: Final = 3
WARNING: Final = 4
INFO: Final = 6
DEBUG: Final = 7


def reads_standard_error() -> bool:
    """A child inherits the variable also if its output goes elsewhere, so the file has to be the same."""
    try:
        found = os.fstat(sys.stderr.fileno())
    except OSError, ValueError, AttributeError:  # it is closed, or is not a real file
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{found.st_dev}:{found.st_ino}"


def marked(text: str, priority: int) -> str:
    """Marks every line, because the journal makes an entry of each."""
    return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))
