"""Files that survive a loss of power: keys, plans, the files of archives and of caches.

May know: the file system, and nothing of what the files mean. Each function raises OSError.

Nodes and single backups take the same steps through `raft.disk`, where tests can make each step fail. Clients
do not load that package.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final

from kvstore.system.this_system import create_file, sync_file, sync_folder

type Place = str | os.PathLike[str]

DRAFT_SUFFIX: Final = ".partial"  # a draft's name begins with that of its file
_MAX_STEM_BYTES: Final = 200  # so that a draft's name is never too long


@contextmanager
def durable_file(
    path: Place,
    *,
    mode: int = 0o600,
    overwrite: bool = True,
    keeps_readers: bool = False,
    before_naming: Callable[[int], None] = lambda descriptor: None,
) -> Iterator[BinaryIO]:
    """Yields a draft to write to. After the block, it is on the disk under its name.

    `path` never has a part of the content. `before_naming` is called when the draft is on the disk,
    and may still stop it by raising. With `keeps_readers`, `path` exists, and keeps its owner and readers.
    """
    folder, name = os.path.split(path)
    stem = os.fsencode(name)[:_MAX_STEM_BYTES].decode(errors="ignore")
    draft = os.path.join(folder, f"{stem}.{os.urandom(6).hex()}{DRAFT_SUFFIX}")
    descriptor = create_file(draft, mode, os.fspath(path) if keeps_readers else "")
    try:
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            sync_file(descriptor)
            before_naming(descriptor)
        if overwrite:
            os.replace(draft, path)
        else:
            os.link(draft, path)  # unlike a rename, it fails if there is a file
    finally:
        with suppress(OSError):
            os.unlink(draft)
    sync_name(path)


def rename_durably(source: Place, target: Place) -> None:
    """Gives a durable file another name in the same directory."""
    os.replace(source, target)
    sync_name(target)


def is_missing(path: Place) -> bool:
    """Raises OSError if that is unknown, as below a forbidden directory. Path.exists() hides such errors."""
    try:
        os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return True
    return False


def make_durable_directory(path: Place, mode: int = 0o777) -> None:
    """Also makes those above it, since a file is lost with any of them. `mode` is for the last one."""
    if path and not os.path.isdir(path):
        make_durable_directory(os.path.dirname(path))
        os.makedirs(path, mode, exist_ok=True)  # another process may have been quicker
        sync_name(path)


def sync_name(path: Place) -> None:
    """Makes the entry of `path` in its directory durable."""
    sync_folder(os.path.dirname(path) or ".")
