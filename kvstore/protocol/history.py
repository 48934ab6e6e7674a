"""The protocol for times, authors and kept paths: the bodies of requests, and the parts of their results.

Knows msgpack and the numbers of the protocol; nothing of the state. Encoders trust their caller.

A *row* is one key's part in a revision: `[before, after]`. `after` is a record, or a tombstone, which has
version 0. `before` is the record that it replaced. It is None if the key was new, and then `after` has
version 1. Otherwise None means that the record is no longer known. A *stamp* is `[revision, time, *author]`,
with the time in milliseconds since 1970. Revisions from before the cluster began to record have no stamp.
"""

from collections.abc import Callable, Iterable, Mapping
from itertools import chain
from typing import Any, Final, NamedTuple

import msgpack

from kvstore.base import codes
from kvstore.base.codes import INTERNAL_BYTE

DEFAULT_KEPT_BYTES: Final = 64 << 20
# The value of a version whose true value was purged. Such a version has create_revision 0, unlike all others.
PURGED_VALUE: Final = b"(purged)"

# What caused a revision.
BY_WRITE: Final = 0
BY_EXPIRY: Final = 1  # a lease ran out, or a leader before release 0.7 ended a removed user's lease
BY_REVOKE: Final = 2  # a client revoked a lease
BY_ADDITION: Final = 3  # a client added to a counter
ADDITIONS_VERSION: Final = 7  # in earlier cluster versions, an addition is BY_WRITE

_pack: Callable[[Any], bytes] = msgpack.Packer().pack
_STEP: Final = INTERNAL_BYTE + _pack((codes.CLOCK_STEPPED, 0, 0, 0))[:2]

LOST_TEXT: Final = "a restore has lost"  # follows DOUBT_TEXT if the time is between backup and restore


class Author(NamedTuple):
    """Who made a revision, and why. Nobody checks `client`, `host` and `message`."""

    cause: int = BY_WRITE
    user: str = ""  # "root" for root's key; empty in a cluster without keys
    key: str = ""  # the label of the user's key; empty behind an etcd proxy
    client: str = ""  # the program's name and its host, only for root and in a cluster without keys
    host: str = ""
    message: str = ""

    def is_called(self, name: str) -> bool:
        """Whether `name` matches this author.

        One word of the client's name is enough, since the command line has the name "assent del by alice".
        """
        # The history shows expiries under this name. A user with the same name can be found as USER/KEY.
        if name == "lease expired":
            return self.cause == BY_EXPIRY
        return name in (self.user, self.client, f"{self.user}/{self.key}", *self.client.split())


def is_purged(version: Any) -> bool:
    return bool(version[4] and not version[2])


def wrong_clocks(offsets_ms: Mapping[str, int]) -> list[str]:
    """Returns the nodes whose clocks agree with no majority. If there are two and they differ, both."""

    def agreeing(own_ms: int) -> int:
        return sum(abs(other_ms - own_ms) <= codes.MAX_SKEW_MS for other_ms in offsets_ms.values())

    return sorted(node for node, own_ms in offsets_ms.items() if 2 * agreeing(own_ms) <= len(offsets_ms))


def _wrapped(body: bytes, items_before: int, *inserted: Any) -> bytes:
    """Inserts items into an encoded array of at most 13 items."""
    unpacker = msgpack.Unpacker()
    unpacker.feed(body[:32])
    count = unpacker.read_array_header()
    for _ in range(items_before):
        unpacker.skip()
    head = bytes((0x90 + count + len(inserted),)) + body[1 : unpacker.tell()]
    return b"".join((head, *map(_pack, inserted), body[unpacker.tell() :]))


# ---------------------------------------------------------------- writes


def with_message(body: bytes, message: str) -> bytes:
    """Wraps an encoded PUT, DELETE or TXN. The result is that of the wrapped command."""
    return _wrapped(body, 3, codes.WITH_MESSAGE, message)


# ---------------------------------------------------------------- reads


def log_body(
    key: bytes,
    range_end: bytes,
    flags: int = 0,
    *,
    newest: int = 0,
    from_key: bytes = b"",
    oldest: int = 0,
    since_ms: int = 0,
    limit: int = 0,
    author: str = "",
) -> bytes:
    """Asks for the rows of the revisions from `newest` (0: the current one) down to `oldest`, in key order.

    In revision `newest`, they begin at `from_key`. `limit` counts revisions. The result is `[OK, revision,
    floor, next, rows, stamps]`. All rows of revisions after `floor` are known; of older ones only those of
    kept paths, and the last one of each key that still existed. `next` is None at the end, and otherwise
    `[newest, from_key]` of the next page. A page may be short or empty, and end within a revision.
    """
    return _pack((codes.LOG, key, range_end, flags, newest, from_key, oldest, since_ms, limit, author))


def change_body(revision: int, from_key: bytes = b"") -> bytes:
    """Asks for one revision's changes of keys (rows), as far as they are known and the user may read them.

    The result is `[OK, revision, total, more, rows, stamp or None]`. `total` counts all keys that it changed.
    """
    return _pack((codes.CHANGE, revision, from_key))


def moment_body(path: bytes, time_ms: int) -> bytes:
    """Asks for a revision at which the tree of `path` was as at that time.

    The result is `[OK, revision, found, floor, oldest time]`. `floor` is the oldest revision as of which the
    tree can be read. `found` is 0 if the time is before the oldest time, which is 0 while nothing is
    recorded. A time at which a clock may have been wrong is refused: see DOUBT_TEXT.
    """
    return _pack((codes.MOMENT, path, time_ms))


def stamps_body(versions: Iterable[tuple[bytes, int]]) -> bytes:
    """Asks for the time and author (stamp) of versions, each given by key and revision.

    The result is `[OK, revision, [stamp or None, …]]`.
    """
    return _pack((codes.STAMPS, *chain.from_iterable(versions)))


def kept_paths_body() -> bytes:
    """Asks for the paths that keep a history of their own, which compaction does not free.

    The result is `[OK, revision, time at which recording began or 0, paths]`.

    Each path is `[path, seconds, max_bytes, size_bytes, revisions, floor, oldest time]`. If a reduction of
    its limits is pending, the new `seconds`, `max_bytes` and the seconds until they take effect follow.
    """
    return _pack((codes.KEPT_PATHS,))


def would_drop_body(path: bytes, seconds: int, max_bytes: int) -> bytes:
    """Asks what KEEP_HISTORY with these arguments would discard.

    The result is `[OK, revision, kept revisions, discarded revisions, discarded bytes]`.
    """
    return _pack((codes.WOULD_DROP, path, seconds, max_bytes))


def from_kept(body: bytes) -> bytes:
    """Wraps an encoded short RANGE or CHILDREN, so that it can read a compacted revision.

    The revision is then read from the separate history of a path (a kept path) that contains the whole range.
    """
    return _wrapped(body, 0, codes.FROM_KEPT)


# ---------------------------------------------------------------- what only a leader proposes


def time_body(time_ms: int) -> bytes:
    return INTERNAL_BYTE + _pack((codes.TELL_TIME, time_ms))


def step_body(before_ms: int, after_ms: int, since_ms: int) -> bytes:
    """Encodes that the leader's clock has jumped from `before_ms` to `after_ms`.

    `since_ms` equals `before_ms`, unless this jump reverses an earlier one. Then it is the time before the
    earlier jump.
    """
    return INTERNAL_BYTE + _pack((codes.CLOCK_STEPPED, before_ms, after_ms, since_ms))


def is_step(body: bytes) -> bool:
    return body.startswith(_STEP)


def version_body(version: int, time_ms: int) -> bytes:
    """Encodes the command that raises the cluster version, and starts recording times and authors."""
    return INTERNAL_BYTE + _pack((codes.RAISE_VERSION, version, time_ms))


def name_body(session_id: int, user: str, client: str, host: str) -> bytes:
    return INTERNAL_BYTE + _pack((codes.NAME_SESSION, session_id, user, client, host))


def age_body(from_ms: int, to_ms: int) -> bytes:
    """Encodes the command that sets the expiry clock of retained history forward to `to_ms`.

    It has no effect unless that clock is at `from_ms`.
    """
    return INTERNAL_BYTE + _pack((codes.AGE_KEPT, from_ms, to_ms))
