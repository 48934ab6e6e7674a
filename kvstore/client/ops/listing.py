"""A listing that is whole, although a node cuts each answer at 4 MiB: the rest is read in further pages.

May know: calls, their results and steps. `begun` is the future of the first call, if the client has sent it.
"""

from operator import attrgetter
from typing import Any, Final
lazy from dataclasses import replace

from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.paging import Pager
from kvstore.client.ops.tree import children_call
from kvstore.client.results import KeyValue
from kvstore.client.steps import Finish, Steps
lazy from kvstore.client.range_results import ChildrenResult, RangeResult

_SORTED_FIELDS: Final = {"create": "create_revision", "mod": "mod_revision"}  # the others have their own name


def range_steps(
    first: Call, span: tuple[bytes, bytes], consistency: Consistency, options: dict[str, Any], begun: Any
) -> Steps[RangeResult]:
    found: RangeResult = yield first if begun is None else Finish(begun)
    limit = options["limit"]
    if not found.more or not found.items or len(found.items) == limit:
        return found
    asked: dict[str, Any] = options | {"revision": options["revision"] or found.revision}
    del asked["count_only"]
    if (sort_by := asked.pop("sort_by", "key")) == "key":
        pager = Pager([span], consistency, **asked)
        pager.took(replace(found))
        found.more = yield from _read_on(pager, found.items)
        return found
    # Only the order of the keys can be continued, so the client has to sort.
    keys_only, is_descending = asked.pop("keys_only", False), asked.pop("descending", False)
    asked.update(limit=0, keys_only=keys_only and sort_by != "value")
    pager = Pager([span], consistency, **asked)
    field, items, count = attrgetter(_SORTED_FIELDS.get(sort_by, sort_by)), list[KeyValue](), 0
    while (call := pager.next_call()) is not None:
        pager.took(page := (yield call))
        count += len(page.items)
        items = sorted(items + page.items, key=field, reverse=is_descending)[: limit or None]
    found.more = len(items) < count
    found.items = [each._replace(value=b"") if keys_only else each for each in items]
    return found


def _read_on(pager: Pager, items: list[KeyValue]) -> Steps[bool]:
    """Adds the remaining pages to `items`. Returns whether the limit has left keys out."""
    more = False
    while (call := pager.next_call()) is not None:
        page: RangeResult = yield call
        pager.took(page)
        items += page.items
        more = page.more
    return more


def children_steps(
    first: Call, path: str | bytes, consistency: Consistency, limit: int, revision: int, begun: Any
) -> Steps[ChildrenResult]:
    found: ChildrenResult = yield first if begun is None else Finish(begun)
    while found.more and found.items and len(found.items) != limit:
        left, last = limit and limit - len(found.items), found.items[-1].name
        page: ChildrenResult = yield children_call(path, consistency, left, last, revision or found.revision)
        found.items += page.items
        found.more = page.more
    return found
