"""Gives the node's user what root has made in a data directory. Knows only paths and their owners."""

import os
from pathlib import Path

from raft.disk.data_directory import LOG_NAME


def owner_of(path: Path) -> tuple[int, int] | None:
    """Return the user and group that new files must be given to, None if they may stay this process's.

    The top of a volume may belong to root, while the node's files in it belong to another user.
    """
    if os.geteuid() != 0:
        return None
    found = (each.stat() for each in (path, path / LOG_NAME) if each.exists())
    return next(((each.st_uid, each.st_gid) for each in found if each.st_uid != 0), None)


def hand_over(made: Path, owner: tuple[int, int] | None) -> None:
    """Change the owner, durably."""
    if owner is None:
        return
    descriptor = os.open(made, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        os.fchown(descriptor, *owner)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
