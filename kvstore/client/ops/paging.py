"""Reads a long range page by page, all of it as of one revision.

May know: calls and their results. The blocking or the asyncio client makes the calls.
"""

from collections import deque
from typing import Final, Unpack

from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import Consistency, Selection, check_limit, range_call
from kvstore.errors import PermissionDenied
from kvstore.protocol.key_paths import below
lazy from kvstore.client.range_results import RangeResult

PAGE_KEYS: Final = 10_000  # at most; a node also cuts a page at 4 MiB


class Pager:
    """The next page of one or more ranges, as of the first page's revision. Owned by one reader.

    Pages can only be continued in the order of the keys. In any other order there is one page, which a node
    may have cut.
    """

    def __init__(
        self,
        spans: list[tuple[bytes, bytes]],
        consistency: Consistency,
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        **selection: Unpack[Selection],
    ) -> None:
        check_limit(limit)
        self._spans = deque(spans)  # that are still to be read
        self._consistency = consistency
        self._left = limit  # how many keys are still wanted; 0: no limit
        self._revision = revision
        self._is_first = True
        self._keys_only = keys_only
        self._selection = selection

    def next_call(self) -> Call | None:
        """Returns the call for the next page, or None if everything was read."""
        if not self._spans:
            return None
        limit = self._left
        if self._selection.get("sort_by", "key") == "key":
            limit = min(limit or PAGE_KEYS, PAGE_KEYS)
        return range_call(
            self._spans[0],
            self._consistency,
            limit=limit,
            revision=self._revision,
            keys_only=self._keys_only,
            uncounted=not self._is_first,
            **self._selection,
        )

    def skip(self, refusal: PermissionDenied) -> None:
        """Takes the refusal of next_call(). Leaves out the own key of a path, which a right to the keys
        below it does not cover. Raises any other refusal."""
        key, end = self._spans.popleft()
        if end or list(self._spans) != [below(key)]:
            raise refusal

    def took(self, page: RangeResult) -> None:
        """Takes the answer to next_call(), and makes it name the revision that it shows."""
        assert self._spans, "a page after the last one"
        self._is_first = False
        # A node names the store's present revision, also in its answer about an earlier one.
        page.revision = self._revision = self._revision or page.revision
        key, end = self._spans.popleft()
        if self._left:
            self._left -= len(page.items)
            if not self._left:
                self._spans.clear()
                return
        if not page.more or not page.items:
            return
        last = page.items[-1].key
        if self._selection.get("sort_by", "key") != "key":
            page._mark_as_cut()
            return
        if not self._selection.get("descending", False):
            self._spans.appendleft((last + b"\0", end))
        elif last > key:
            self._spans.appendleft((key, last))
