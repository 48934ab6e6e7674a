"""Which keys contend for a lock, and how to find them among the other keys below its name.

May know: calls and their results. A generator yields the reads one by one, and is sent their results.

The contenders for NAME are the keys `NAME/LEASE`, `NAME/read/LEASE` and `NAME/write/LEASE`, where LEASE is
the id of the key's own lease. Elections, semaphores, parties and barriers have the same keys. All other keys
below the name are of no concern: settings, or the contenders for a longer name.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from operator import attrgetter
from typing import Final

from kvstore.client.ops.kv import Consistency, range_call
from kvstore.client.range_results import RangeResult
from kvstore.client.results import KeyValue
from kvstore.client.steps import Ask, Steps
from kvstore.errors import AssentError, Compacted
from kvstore.protocol.key_paths import AFTER, below
from kvstore.protocol.leases import line_of_key
lazy from kvstore.client.history.stamps import stamps_call

READERS: Final = b"/read"
WRITERS: Final = b"/write"
NAMING_SECONDS: Final = 0.25  # the error that names the holder is due already
PAGE_KEYS: Final = 1000

type Span = tuple[bytes, bytes]


def contender_key(name: bytes, lease: int) -> bytes:
    """Returns the key of the contender that has this lease."""
    return b"%s/%x" % (name, lease)


def lock_of(key: bytes, lease: int) -> bytes:
    """Returns the name of the lock or election for which the key of this lease contends. Empty: for none."""
    return lock_of_line(line_of_key(key, lease) or b"")


def lock_of_line(line: bytes) -> bytes:
    """Returns the name that the readers, the writers and the plain contenders of a lock have in common."""
    return line.removesuffix(READERS if line.endswith(READERS) else WRITERS) or line


def contends(name: bytes, item: KeyValue) -> bool:
    """Tells whether a key is that of a contender for `name`."""
    return line_of_key(item.key, item.lease) in (name, name + READERS, name + WRITERS)


def is_directly_in(name: bytes, item: KeyValue) -> bool:
    """Tells whether a key is NAME/LEASE, and so no reader's or writer's."""
    return line_of_key(item.key, item.lease) == name


def find_all(
    name: bytes,
    timeout_seconds: float | None = None,
    *,
    revision: int = 0,
    spans: Sequence[Span] = (),
    keys_only: bool = False,
    consistency: Consistency = "linearizable",
) -> Steps[RangeResult]:
    """Returns all contenders as of one revision, the oldest first. `spans` narrow the search.

    Raises Compacted only if a `revision` was given.
    """
    found: list[KeyValue] = []
    page: RangeResult
    at, left = revision, [*(spans or [below(name)])]
    while left:
        start, end = left.pop()
        call = range_call(
            (start, end), consistency, limit=PAGE_KEYS, revision=at, keys_only=keys_only, uncounted=True
        )
        try:
            page = yield Ask(call, timeout_seconds)
        except Compacted:
            if revision:
                raise
            found, at, left = [], 0, [*(spans or [below(name)])]
            continue
        at = at or page.revision
        found += [item for item in page.items if contends(name, item)]
        if page.more and (following := _following(name, page.items[-1].key)) < end:
            left.append((following, end))
    found.sort(key=attrgetter("create_revision"))
    return replace(page, revision=at, items=found, count=len(found), more=False)


def _following(name: bytes, key: bytes) -> bytes:
    """Returns where the search goes on after a key. It skips a tree that can have no contenders."""
    child, slash, _ = key[len(name) + 1 :].partition(b"/")
    is_foreign_tree = slash and b"/" + child not in (READERS, WRITERS)
    return name + b"/" + child + AFTER if is_foreign_tree else key + b"\0"


def find_first(name: bytes, timeout_seconds: float | None = None) -> Steps[RangeResult]:
    """Returns a result whose only item is the oldest contender: the holder or leader. It may have none."""
    oldest: RangeResult = yield Ask(
        range_call(below(name), "linearizable", limit=1, sort_by="create"), timeout_seconds
    )
    if all(contends(name, item) for item in oldest.items):
        return oldest
    found = yield from find_all(name, timeout_seconds)
    return replace(found, items=found.items[:1], more=found.count > 1)


def name_holder(name: bytes) -> Steps[str]:
    """Describes the holder of a lock. The text is empty if the lookup is refused or times out."""
    words = ""
    with suppress(AssentError):
        for first in (yield from find_first(name, NAMING_SECONDS)).items:
            words = f"key {first.key.decode(errors='replace')}, token {first.create_revision}"
            [stamp] = yield Ask(stamps_call([(first.key, first.mod_revision)]), NAMING_SECONDS)
            if stamp is not None and stamp.author:
                words = f"{stamp.author} ({words})"
    return "".join(each if each.isprintable() else "?" for each in words)
