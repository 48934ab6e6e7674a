"""The mark on data whose successor a node has served: an empty file `replaced-by-CLUSTER-ID` beside the log.

The successor has given out higher revisions, so this data serves again only through a bump. The mark lies in
the folder of the log, and so it goes wherever the data is moved, and stays behind at a recovery.
"""

from pathlib import Path
from typing import Final

from raft.disk.data_directory import LOG_NAME, DataDirectory
from raft.disk.file_system import FailStop, names_in
from raft.storage import WrongDirectory

PREFIX: Final = "replaced-by-"


def marked_successor(directory: DataDirectory) -> str:
    """Returns the id in the mark, or nothing."""
    names = names_in(FailStop(directory.files), directory.path / LOG_NAME)
    return max((name.removeprefix(PREFIX) for name in names if name.startswith(PREFIX)), default="")


def mark_successor(directory: DataDirectory, successor: str) -> None:
    disk, mark = FailStop(directory.files), directory.path / LOG_NAME / f"{PREFIX}{successor}"
    disk.close(disk.call(mark, disk.files.create, mark))
    disk.call(mark.parent, disk.files.fsync_directory, mark.parent)


def refuse_marked(directory: DataDirectory) -> None:
    """Raises WrongDirectory. A node without seeds has no phase in which it could wait."""
    if successor := marked_successor(directory):
        found = f"data that cluster {successor} has replaced"
        raise WrongDirectory(
            directory.path, "content", expected="current data", found=found, remedy=way_back(directory.path)
        )


def way_back(path: Path) -> str:
    return (
        "To go back to this data, and lose what was written since the restore, stop the nodes of both "
        f"clusters, and run `assent cluster recover {path}` on one of them. That bumps the revision, so "
        "that no lock token is given out twice. Then start the others on empty directories, and use a new "
        "archive"
    )
