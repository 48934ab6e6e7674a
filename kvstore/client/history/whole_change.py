"""What one command wrote: a revision, with the other pieces of its change.

May know: the log, and the marks of pieces. No node has an index of them, so they are sought in the log of
their author: first near the keys of the known piece, and then in ever wider prefixes. What those do not show,
because of the user's rights or for lack of a mark, is sought in the neighbouring revisions.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from kvstore.base.codes import KEYS_ONLY
from kvstore.client.history.log import Revision, page_steps, revision_page_steps, revision_rows_steps
from kvstore.client.history.spans import Keys, common_prefix
from kvstore.client.history_results import Piece, Stamp
from kvstore.client.ops.pieces import (
    GUARDED_PARTS,
    IMPORT_KEYS,
    PLAN_KEYS,
    TRANSACTION_KEYS,
    has_room_for_mark,
)
from kvstore.client.steps import Steps
from kvstore.errors import Compacted, FutureRevision, PermissionDenied
from kvstore.protocol import MAX_DELETE_KEYS, history

# The sizes of full pieces, for those that have no mark.
_FULL_KEYS: Final = (
    MAX_DELETE_KEYS,
    PLAN_KEYS,
    IMPORT_KEYS,
    TRANSACTION_KEYS,
    TRANSACTION_KEYS // GUARDED_PARTS,
)
_FULL_BYTES: Final = 1_200_000
_AFTER_MOST_KEYS: Final = b"\xff"
_NEAR_REVISIONS: Final = 1000  # each costs a request
_EARLIER_REVISIONS: Final = 10_000  # how far the log is searched for an interrupted attempt


def whole_change_steps(revision: int) -> Steps[tuple[dict[int, Revision], str]]:
    """Returns all pieces by revision, the oldest first, and a warning if there may be more.

    Raises Compacted if a piece is missing for certain.
    """
    known = yield from revision_rows_steps(revision)
    if known.stamp is None or known.stamp.piece is None or not known.rows:
        warning = yield from _unmarked_steps(revision, known)
        return {revision: known}, warning or (yield from _interrupted_steps(known))
    found = yield from _marked_steps(known.stamp, _prefixes(known))
    yield from _fill_steps(known.stamp, found)
    pieces = {}
    for each in sorted(found):
        with suppress(Compacted):
            pieces[each] = known if each == revision else (yield from revision_rows_steps(each))
    newest, oldest = found[max(found)], min(pieces)
    if missing := newest.number - len(pieces):
        earlier = f", but not those before revision {oldest}" if found[oldest].number > 1 else ""
        raise Compacted(
            f"revision {revision} is one piece of a change, and {missing} of its pieces are compacted, or "
            f"cannot be found with your rights, so nothing was undone. "
            f"`assent revert PATH --to {oldest - 1}` takes back the pieces that are left{earlier}",
            oldest - 1,
        )
    if newest.is_last:
        return pieces, (yield from _interrupted_steps(pieces[oldest]))
    return pieces, (
        f"the last piece of this change is not found, so the undo ends with revision {max(found)}. Either "
        "its command did not finish, or `assent log` shows what it wrote later. "
        f"`assent revert PATH --to {oldest - 1}` takes back all of it"
    )


def _prefixes(known: Revision) -> list[bytes]:
    """Returns what the keys of a revision begin with, and then ever wider prefixes."""
    near = common_prefix(known.rows[0][1].key, known.rows[-1][1].key)
    ends = reversed(range(len(near) + 1))
    return [near[:end] for end in ends if end in (0, len(near)) or near[:end].endswith(b"/")]


def _marked_steps(stamp: Stamp, prefixes: list[bytes]) -> Steps[dict[int, Piece]]:
    assert stamp.piece is not None
    found, is_refused = {stamp.revision: stamp.piece}, False
    for prefix in prefixes:
        try:
            yield from _seek_steps(prefix, stamp, found)
        except PermissionDenied:
            is_refused = True
    for step in (-1, 1) if is_refused else ():
        # Goes from piece to piece, for as long as one is missing on this side.
        revision, piece = stamp.revision, stamp.piece
        while not (piece.is_last if step > 0 else piece.number == 1):
            known = [each for each in found if found[each].number == piece.number + step]
            if not known:
                other = yield from _neighbour_steps(revision, step, partial(_is_piece_of, stamp))
                if other is None or other.piece is None:
                    break
                found[other.revision], known = other.piece, [other.revision]
            revision, piece = known[0], found[known[0]]
    return found


def _is_piece_of(stamp: Stamp, other: Stamp) -> bool:
    own, piece = stamp.piece, other.piece
    return bool(own and piece and (piece.change, other.user) == (own.change, stamp.user))


def _is_same_writer(stamp: Stamp, other: Stamp) -> bool:
    return (stamp.user, stamp.key, stamp.client, stamp.host) == (
        other.user,
        other.key,
        other.client,
        other.host,
    )


def _says_the_same(stamp: Stamp, other: Stamp) -> bool:
    return _is_same_writer(stamp, other) and (stamp.message, stamp.cause) == (other.message, other.cause)


def _neighbour_steps(revision: int, step: int, is_wanted: Callable[[Stamp], bool]) -> Steps[Stamp | None]:
    """Returns the nearest stamp that is wanted, before the revision if `step` is -1, and else after it."""
    with suppress(Compacted, FutureRevision):
        for each in range(revision + step, max(0, revision + step * (_NEAR_REVISIONS + 1)), step):
            with suppress(PermissionDenied):
                stamp = (yield from revision_page_steps(each, _AFTER_MOST_KEYS)).stamp
                if stamp is not None and is_wanted(stamp):
                    return stamp
    return None


def _fill_steps(stamp: Stamp, found: dict[int, Piece]) -> Steps[None]:
    """Adds the pieces whose one value left no room for a mark. The number of the next piece counts them."""
    for revision, piece in sorted(found.items()):
        while piece.number > 1 and all(each.number != piece.number - 1 for each in found.values()):
            other = yield from _neighbour_steps(revision, -1, partial(_is_same_writer, stamp))
            if other is None or other.piece or other.message:
                return
            written = yield from revision_rows_steps(other.revision)
            if written.total != 1 or not _is_full(written):
                return
            revision, piece = other.revision, Piece(piece.change, piece.number - 1, False)
            found[revision] = piece


def _seek_steps(prefix: bytes, stamp: Stamp, found: dict[int, Piece]) -> Steps[None]:
    """Adds the pieces that changed a key with this prefix, unless all are there."""
    newest = found[max(found)]
    cursor: tuple[int, bytes] | None = (max(found) if newest.is_last else 0, b"")
    oldest = min(found) if found[min(found)].number == 1 else 0
    while cursor is not None and not (newest.is_last and newest.number == len(found)):
        span, author = Keys(prefix, "prefix").spans[0], stamp.user or stamp.client
        page = yield from page_steps(
            history.log_body(*span, KEYS_ONLY, newest=cursor[0], oldest=oldest, author=author)
        )
        for other in page.stamps.values():
            if other.piece and _is_piece_of(stamp, other):
                found[other.revision] = other.piece
                oldest = other.revision if other.piece.number == 1 else oldest
        cursor, newest = page.next, found[max(found)]
        if cursor is not None and page.rows and cursor[0] == page.rows[-1][0]:
            cursor = cursor[0] - 1, b""  # one row of a revision tells its stamp


def _interrupted_steps(first: Revision) -> Steps[str]:
    """Warns if the writer's revision before the `first` of a change belongs to one that did not finish."""
    if first.stamp is None or not first.rows:
        return ""
    prefixes = _prefixes(first)
    earlier = yield from _previous_steps(first.stamp, prefixes)
    if earlier is None or earlier.piece is None or earlier.piece.is_last:
        return ""
    if any(each.is_last for each in (yield from _marked_steps(earlier, prefixes)).values()):
        return ""
    return (
        f"just before this change, its author began one that did not finish. If this one repeated it, "
        f"`assent undo {earlier.revision}` takes back the rest"
    )


def _previous_steps(stamp: Stamp, prefixes: list[bytes]) -> Steps[Stamp | None]:
    """Returns the stamp of the writer's previous revision, in the widest prefix that the user may read."""
    oldest, author = max(0, stamp.revision - _EARLIER_REVISIONS), stamp.user or stamp.client
    for prefix in reversed(prefixes) if stamp.revision > 1 else ():
        span = Keys(prefix, "prefix").spans[0]
        cursor: tuple[int, bytes] | None = (stamp.revision - 1, b"")
        with suppress(PermissionDenied):
            while cursor is not None:
                body = history.log_body(
                    *span,
                    KEYS_ONLY,
                    newest=cursor[0],
                    from_key=cursor[1],
                    oldest=oldest,
                    author=author,
                    limit=1,
                )
                page = yield from page_steps(body)
                if page.stamps:
                    other = page.stamps[max(page.stamps)]
                    return other if _is_same_writer(stamp, other) else None
                cursor = page.next
            break
    return None


def _unmarked_steps(revision: int, known: Revision) -> Steps[str]:
    """Warns of a revision that is full, follows a full one, or shares a message too long for marks."""
    stamp, is_suspect = known.stamp, _is_full(known)
    if not is_suspect and stamp is not None:
        with suppress(Compacted, PermissionDenied):
            earlier = (yield from revision_page_steps(revision - 1, _AFTER_MOST_KEYS)).stamp
            if earlier is not None and _says_the_same(stamp, earlier) and earlier.piece is None:
                is_suspect = _is_full((yield from revision_rows_steps(revision - 1)))
        for step in () if has_room_for_mark(stamp.message) else (-1, 1):
            is_suspect = is_suspect or bool(
                (yield from _neighbour_steps(revision, step, partial(_says_the_same, stamp)))
            )
    if not is_suspect:
        return ""
    return (
        f"revision {revision} may be only one piece of a larger command, which has not marked its pieces. "
        "Look for the others with `assent log`, and take all back with `assent revert PATH --to REV`"
    )


def _is_full(known: Revision) -> bool:
    written_bytes = sum(len(change.key) + len(change.after.value) for _, change in known.rows if change.after)
    return known.total in _FULL_KEYS or written_bytes >= _FULL_BYTES
