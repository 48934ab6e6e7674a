"""Keys as paths: "/a/b" has the names "a" and "b", and is below "/a".

Pure: knows keys as bytes. Slashes at the ends of a path do not matter. The root is "/" or empty. The keys
below a path are those that begin with the path and another slash.
"""

from typing import Final

SEPARATOR: Final = b"/"
AFTER: Final = b"0"  # the byte after the separator
# The ranges of the keys that no path leads to, because they lack a first slash. One zero byte means no end.
PATHLESS: Final = ((b"\0", SEPARATOR), (AFTER, b"\0"))


def normal_path(path: bytes) -> bytes:
    """Returns "/a/b" for "a/b", "/a/b" and "/a/b/", and an empty path for the root."""
    names = path.strip(SEPARATOR)
    return SEPARATOR + names if names else b""


def below(path: bytes) -> tuple[bytes, bytes]:
    """The range of all keys below a path, which is in normal form."""
    return path + SEPARATOR, path + AFTER


def tree_range(path: bytes) -> tuple[bytes, bytes]:
    """The smallest range that contains a path and all keys below it.

    It also contains neighbours: for "/a" all keys between "/a" and "/a/", such as "/a-b".
    """
    return path, path + AFTER


def is_tree_range(key: bytes, range_end: bytes) -> bool:
    """Tells whether this is the range of a tree: its path is in normal form, and is not the root."""
    return (key, range_end) == tree_range(key) and key == normal_path(key) != b""


def is_at_or_below(key: bytes, path: bytes) -> bool:
    return key == path or key.startswith(path + SEPARATOR)
