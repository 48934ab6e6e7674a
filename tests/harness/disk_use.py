"""The room that files take on a disk."""

from contextlib import suppress
from pathlib import Path

BLOCK_BYTES = 512  # the unit of st_blocks, on every file system


def disk_bytes(directory: Path) -> int:
    """Returns the disk space of all files below a directory, with preallocated parts and without holes."""
    total = 0
    for folder, _, names in directory.walk():
        for name in names:
            with suppress(FileNotFoundError):  # a node has deleted it since the listing
                total += (folder / name).stat().st_blocks * BLOCK_BYTES
    return total
