"""What `assent up` shows of the log files of its nodes. A user may delete these files at any time."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

_LAST_LINES = 5
_READ_BYTES = 1 << 20  # at one look
_LEVELS = (b"WARNING", b"ERROR", b"CRITICAL")


def end_of(file: Path) -> str:
    try:
        lines = file.read_text("utf-8", "replace").splitlines()[-_LAST_LINES:]
    except OSError as error:
        return f"{file} cannot be read: {error.strerror}."
    return "\n  ".join([f"The end of {file}:", *lines])


class Warnings:
    """Follows log files from their present ends."""

    def __init__(self, files: Iterable[Path]) -> None:
        self._places = {file: file.stat().st_size if file.exists() else 0 for file in files}

    def new(self) -> Iterator[str]:
        """Yields each whole line that warns, once."""
        for file, place in self._places.items():
            with suppress(OSError), file.open("rb") as log:
                place = log.seek(place if place <= file.stat().st_size else 0)
                for line in log.readlines(_READ_BYTES):
                    if line.endswith(b"\n"):
                        place += len(line)
                        if line.partition(b" ")[2].startswith(_LEVELS):
                            yield line.decode("utf-8", "replace").rstrip()
                self._places[file] = place
