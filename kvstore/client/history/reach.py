"""Whether a change is too large to be undone for long, which a command says before it writes.

May know: the status of a node, kept paths, and how both count the bytes of the history.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from kvstore.client.history_results import KeptPath
from kvstore.errors import BadRequest, PermissionDenied
from kvstore.protocol.key_paths import is_at_or_below, normal_path
lazy from kvstore.client import Client

_VERSION_BYTES: Final = 200  # of a version in the store's history, beside its key and value
_ROW_BYTES: Final = 500  # the same in a kept path


def why_short_lived(client: Client, replaced: Iterable[tuple[bytes, bytes | None]]) -> str:
    """Returns a warning if neither the store's history nor a kept path has room for a change, or nothing.

    `replaced` has each key that the change writes, with its present value or None. It is read only as far as
    needed.
    """
    bound = 0
    kept: list[KeptPath] = []
    with suppress(BadRequest, PermissionDenied):
        bound = client.status().history_limit_bytes
        kept = client.history.kept()
    return why_too_large(bound, kept, replaced)


def why_too_large(bound: int, kept: list[KeptPath], replaced: Iterable[tuple[bytes, bytes | None]]) -> str:
    """The same for a history of `bound` bytes, where 0 is no bound."""
    if not bound:
        return ""
    room = {normal_path(each.path): each.max_bytes for each in kept}  # of those that hold all keys so far
    size_bytes = 0
    for key, value in replaced:
        size_bytes += 0 if value is None else len(value) + 2 * (len(key) + _VERSION_BYTES)
        row_bytes = len(key) + len(value or b"") + _ROW_BYTES
        room = {
            path: left - row_bytes
            for path, left in room.items()
            if left >= row_bytes and is_at_or_below(key, path)
        }
        if size_bytes > bound and not room:
            return (
                f"this change is larger than the history, which holds {bound / (1 << 20):g} MiB, so an undo "
                "may fail within seconds. For a way back, first run `assent snapshot save FILE`, or give the "
                "path room with `assent history keep PATH 30d --bytes SIZE`"
            )
    return ""
