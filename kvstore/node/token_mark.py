"""The mark of a node's --cluster-token: an empty file `token-HASH` beside the log.

The id that `assent cluster init` gives to a list of nodes is random, so it cannot show the token. Knows only
the data directory.
"""

import hashlib
from typing import Final

from kvstore.backup.encrypted_mark import put_mark
from raft.disk.data_directory import LOG_NAME, DataDirectory
from raft.disk.file_system import FailStop, names_in
from raft.storage import WrongDirectory

_BEGINNING: Final = "token-"


def mark_token(directory: DataDirectory, token: str) -> None:
    put_mark(directory.path, _name_of(token), directory.files)


def check_token(directory: DataDirectory, token: str) -> None:
    """Raises WrongDirectory if the directory was made with another token."""
    folder = directory.path / LOG_NAME
    for name in names_in(FailStop(directory.files), folder):
        if name.startswith(_BEGINNING) and name != _name_of(token):
            remedy = f"Check --cluster-token and the disk. To change the token, delete {folder / name}"
            raise WrongDirectory(
                directory.path,
                "content",
                expected="data of this token",
                found="that of another",
                remedy=remedy,
            )


def _name_of(token: str) -> str:
    return _BEGINNING + hashlib.sha256(token.encode(errors="backslashreplace")).hexdigest()[:16]
