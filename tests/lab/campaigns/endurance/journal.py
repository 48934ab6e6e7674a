"""What the clients of a campaign write down, a line for each fact, and how the campaign reads it meanwhile.

A call is written down before it begins. So the campaign sees it hang, even if its whole process is frozen.
"""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

BEGUN: Final = "begun"
SUCCEEDED: Final = "succeeded"
FAILED: Final = "failed"
OWED: Final = "owed"  # a job was put into the queue
DONE: Final = "done"  # something that may happen only once


class Record(NamedTuple):
    who: str  # a thread, which makes one call at a time
    kind: str
    text: str = ""


class Journal:
    """Of one thread. All of them append to the same file."""

    def __init__(self, path: Path, who: str) -> None:
        self.who = who
        self._descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)

    def note(self, kind: str, text: str = "") -> None:
        os.write(self._descriptor, json.dumps(Record(self.who, kind, text)).encode() + b"\n")

    @contextmanager
    def call(self, what: str) -> Iterator[None]:
        """Writes down a call and its end. An exception ends here, so that the client goes on."""
        self.note(BEGUN, what)
        try:
            yield
        except Exception as error:
            self.note(FAILED, repr(error))
        else:
            self.note(SUCCEEDED)


class Reader:
    def __init__(self, path: Path) -> None:
        path.touch()
        self._path = path
        self._read_bytes = 0

    def news(self) -> list[Record]:
        with self._path.open("rb") as file:
            file.seek(self._read_bytes)
            lines, end, _ = file.read().rpartition(b"\n")
        self._read_bytes += len(lines) + len(end)
        return [Record(*json.loads(line)) for line in lines.splitlines()]
