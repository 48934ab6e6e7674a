"""What one command wrote: a revision, with the other pieces of its change.

May know: the log, and the marks of pieces. No node has an index of them, so they are sought in the log of
their author: first near the keys of the known piece, and then in ever wider prefixes.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from kvstore.client.history.log import Revision, page_steps, revision_page_steps, revision_rows_steps
from kvstore.client.history.spans import Keys
from kvstore.client.history_results import Piece, Stamp
from kvstore.client.steps import Steps
from kvstore.errors import Compacted, PermissionDenied
from kvstore.protocol import history
from kvstore.protocol_codes import KEYS_ONLY

# The pieces of release 0.6 have no mark. These are the sizes of full ones: of a delete, a plan and an import.
_FULL_KEYS: Final = (20_000, 2700, 8104)
_FULL_BYTES: Final = 1_200_000
_AFTER_MOST_KEYS: Final = b"\xff"


def whole_change_steps(revision: int) -> Steps[tuple[dict[int, Revision], str]]:
    """Returns all pieces by revision, the oldest first, and a warning if there may be more.

    Raises Compacted if a piece is missing for certain.
    """
    known = yield from revision_rows_steps(revision)
    if known.stamp is None or known.stamp.piece is None or not known.rows:
        return {revision: known}, (yield from _unmarked_steps(revision, known))
    found = {revision: known.stamp.piece}
    near, last = known.rows[0][1].key, known.rows[-1][1].key
    while not last.startswith(near):
        near = near[:-1]
    for end in reversed(range(len(near) + 1)):
        if end in (0, len(near)) or near[:end].endswith(b"/"):
            with suppress(PermissionDenied):
                yield from _seek_steps(near[:end], known.stamp, found)
    pieces = {}
    for each in sorted(found):
        with suppress(Compacted):
            pieces[each] = known if each == revision else (yield from revision_rows_steps(each))
    newest = found[max(found)]
    if missing := newest.number - len(pieces):
        raise Compacted(
            f"revision {revision} is one piece of a change, and {missing} of its pieces are compacted, or "
            f"you may not read them, so nothing was undone. `assent revert PATH --to {min(pieces) - 1}` "
            "takes back the pieces that are left",
            min(pieces) - 1,
        )
    unfinished = (
        f"the last piece of this change is not found, so the undo ends with revision {max(found)}. Either "
        "its command did not finish, or `assent log` shows what it wrote later"
    )
    return pieces, "" if newest.is_last else unfinished


def _seek_steps(prefix: bytes, stamp: Stamp, found: dict[int, Piece]) -> Steps[None]:
    """Adds the pieces that changed a key with this prefix, unless all are there."""
    own, newest = found[stamp.revision], found[max(found)]
    cursor: tuple[int, bytes] | None = (max(found) if newest.is_last else 0, b"")
    oldest = min(found) if found[min(found)].number == 1 else 0
    while cursor is not None and not (newest.is_last and newest.number == len(found)):
        span, author = Keys(prefix, "prefix").spans[0], stamp.user or stamp.client
        page = yield from page_steps(
            history.log_body(*span, KEYS_ONLY, newest=cursor[0], oldest=oldest, author=author)
        )
        for other in page.stamps.values():
            if other.piece and (other.piece.change, other.user) == (own.change, stamp.user):
                found[other.revision] = other.piece
                oldest = other.revision if other.piece.number == 1 else oldest
        cursor, newest = page.next, found[max(found)]
        if cursor is not None and page.rows and cursor[0] == page.rows[-1][0]:
            cursor = cursor[0] - 1, b""  # one row of a revision tells its stamp


def _unmarked_steps(revision: int, known: Revision) -> Steps[str]:
    """Warns of a revision that is full, or that follows a full one of the same author."""
    is_suspect = _is_full(known)
    if not is_suspect and known.stamp is not None:
        with suppress(Compacted, PermissionDenied):
            earlier = (yield from revision_page_steps(revision - 1, _AFTER_MOST_KEYS)).stamp
            if earlier is not None and earlier[2:] == known.stamp[2:] and earlier.piece is None:
                is_suspect = _is_full((yield from revision_rows_steps(revision - 1)))
    if not is_suspect:
        return ""
    return (
        f"revision {revision} may be only one piece of a larger command, which has not marked its pieces. "
        "Look for the others with `assent log`, and take all back with `assent revert PATH --to REV`"
    )


def _is_full(known: Revision) -> bool:
    written_bytes = sum(len(change.key) + len(change.after.value) for _, change in known.rows if change.after)
    return known.total in _FULL_KEYS or written_bytes >= _FULL_BYTES
