"""Keys as paths: the calls behind children(), walk() and delete_tree().

May know: calls, paths and results. If a request takes several calls, a generator yields them one by
one, and is sent their results or thrown their errors. The blocking or the asyncio client drives it.
"""

from functools import partial
from typing import Any, Final

from kvstore import errors, protocol
from kvstore.client import results
from kvstore.client.ops import kv
from kvstore.client.ops.call import Call, read_call
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.paging import Pager
from kvstore.client.results import DeleteResult, TreeDeleted
from kvstore.client.steps import Steps
from kvstore.protocol.key_paths import SEPARATOR, below, normal_path
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
lazy from kvstore.client.ops.pieces import Pieces
lazy from kvstore.client.range_results import RangeResult, decode_children

_OVERHEAD_BYTES: Final = 64
# A node without memory refuses answers of 64 KiB or more. These pages are smaller with usual keys, and any.
_SMALLER_PAGES: Final = (400, 12)


def tree_path(path: str | bytes) -> bytes:
    """Returns the path in its normal form. Raises TooLarge."""
    normal = normal_path(kv.to_bytes(path, "path"))
    if len(normal) > protocol.MAX_KEY_BYTES:
        raise errors.TooLarge(f"the path has {len(normal)} bytes, more than {protocol.MAX_KEY_BYTES}")
    return normal


def named_path(path: str | bytes) -> bytes:
    """As tree_path(), but refuses an empty last name, with which f"/users/{name}" would cover all users."""
    if (encoded := kv.to_bytes(path, "path"))[-1:] in (b"", SEPARATOR):
        shown = encoded.decode(errors="replace")
        remedy = "drop the last slash" if encoded.strip(SEPARATOR) else "use the prefix '/'"
        raise errors.EmptyKey(f"the last name of the path {shown!r} is empty. To mean all below it, {remedy}")
    return tree_path(encoded)


def spans_of(path: bytes) -> list[tuple[bytes, bytes]]:
    """Returns the range of the path's own key, if it can have one, and that of the keys below it."""
    return [(path, b""), below(path)] if path else [below(path)]


def children_call(
    path: str | bytes, consistency: Consistency, limit: int, start_after: str | bytes, revision: int
) -> Call:

    kv.check_limit(limit)
    kv.check_revision("revision", revision)
    start = kv.to_bytes(start_after, "start_after")
    body = protocol.children_body(tree_path(path), limit=limit, start_after=start, revision=revision)
    return read_call(body, decode_children, kv.read_kind(consistency))


def tree_pager(
    path: str | bytes, consistency: Consistency, *, limit: int, revision: int, keys_only: bool
) -> Pager:
    spans = spans_of(tree_path(path))
    return Pager(spans, consistency, limit=limit, revision=revision, keys_only=keys_only)


def _encode_transaction(
    operations: bytes, session_id: int, sequence: int, below_sequence: int, *_: bytes, flags: int
) -> bytes:
    assert flags == 0, f"flags {flags}"
    return transaction_body(session_id, sequence, below_sequence, b"", operations, b"")


def _decode_deletes(result: list[Any]) -> TreeDeleted:
    parts = result[3] if len(result) == 4 else None
    if type(parts) is not list or not all(type(part) is list for part in parts):
        raise protocol.MalformedFrame("a transaction has a result for each of its operations")
    deleted = sum(results.decode_delete(part).deleted for part in parts)
    return TreeDeleted(result[1], deleted, int(deleted > 0))


def _delete_at_once(spans: list[tuple[bytes, bytes]]) -> Call:
    operations = encode_list((protocol.DELETE, *span, 0) for span in spans)
    call = Call(protocol.WRITE, _decode_deletes, len(operations) + _OVERHEAD_BYTES)
    call.encode = partial(_encode_transaction, operations)
    return call


def _is_seen(span: tuple[bytes, bytes]) -> Steps[bool]:
    """Tells whether the key exists, and the user may read it."""
    try:
        found: RangeResult = yield kv.range_call(span, "linearizable", keys_only=True)
    except errors.PermissionDenied:
        return False
    return bool(found.items)


def delete_steps(spans: list[tuple[bytes, bytes]], message: str = "") -> Steps[TreeDeleted]:
    """Deletes some ranges: all in one revision if they have few enough keys, otherwise in pieces as large as
    possible."""
    return _delete_steps(spans, Pieces(message))


def _end_of_piece(start: bytes, end: bytes, limits: list[int]) -> Steps[bytes]:
    """Reads a page with the first of `limits` that the node answers, and removes those before it."""
    while True:
        call = kv.range_call((start, end), "linearizable", limit=limits[0], keys_only=True, uncounted=True)
        try:
            page: RangeResult = yield call
            return page.items[-1].key + b"\0" if page.more else end
        except errors.Overloaded as error:
            del limits[0]
            if not limits or isinstance(error, errors.Throttled):
                raise


def _delete_steps(spans: list[tuple[bytes, bytes]], pieces: Pieces) -> Steps[TreeDeleted]:
    if len(spans) > 1:
        try:
            at_once: TreeDeleted = yield from pieces.write_steps(_delete_at_once(spans), is_last=True)
            return at_once
        except errors.TooLarge:
            pass
        except errors.PermissionDenied:
            if (yield from _is_seen(spans[0])):
                raise
            spans = spans[1:]  # the user's right may be one to the prefix
    revision = deleted = 0
    limits = [protocol.MAX_DELETE_KEYS, *_SMALLER_PAGES]
    for start, end in spans:
        cut = end
        while True:
            try:
                call, is_last = kv.delete_call(start, cut, False), (start >= spans[-1][0] and cut == end)
                gone: DeleteResult = yield from pieces.write_steps(call, is_last=is_last)
            except errors.TooLarge:
                cut = yield from _end_of_piece(start, end, limits)
                continue
            revision, deleted = gone.revision, deleted + gone.deleted
            if cut == end:
                break
            start, cut = cut, end
    return TreeDeleted(revision, deleted, len(pieces.revisions))
