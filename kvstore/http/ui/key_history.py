"""The history of one key, newest first, as far back as the store or a kept path knows it.

May know: the client. Past versions are read one revision at a time, and the log tells which revision deleted
the key.
"""

from typing import Final, NamedTuple

from kvstore.client import Compacted, KeyValue
from kvstore.http.ui.past_reader import PastReader

PAGE: Final = 20


class Past(NamedTuple):
    """Past versions of a key, newest first, and how to continue further back.

    `then` is "more": there may be more at or before `go_on_at`. "absent": the key did not exist at
    `go_on_at`, and may have existed before. "compacted": earlier versions are unknown.
    """

    versions: list[KeyValue]
    then: str
    go_on_at: int


async def past_versions(reader: PastReader, key: bytes, revision: int) -> Past:
    """Returns the versions of the key at `revision` and before. Revision 0 means now."""
    found: list[KeyValue] = []
    while len(found) < PAGE:
        try:
            page = await reader.range((key, b""), revision=revision)
        except Compacted:
            return Past(found, "compacted", 0)
        if not page.items:
            return Past(found, "absent", revision or page.revision)
        found += page.items
        revision = page.items[0].mod_revision - 1
    return Past(found, "more", revision)


async def last_deletion(reader: PastReader, key: bytes, revision: int) -> int:
    """Returns the revision that deleted a key which does not exist at this one, or 0 if none is known."""
    log = await reader.history.log(key, match="key", until=revision or None, limit=1, values=False)
    return sum(each.revision for each in log.entries if each.changes[0].kind == "deleted")
