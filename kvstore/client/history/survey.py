"""A look at the range around many keys, which spares a read of each that is absent.

May know: calls and steps. A key costs a tenth as much in a range as in a read of its own.
"""

from contextlib import suppress
from typing import Final

from kvstore.client.ops.kv import range_call
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import PermissionDenied

SURVEYED_KEYS: Final = 3600  # at once
_FEW_KEYS: Final = 60  # are not worth two more requests


def survey_steps(start: bytes, end: bytes, sought: int) -> Steps[list[KeyValue] | None]:
    """Lists a range without its values. `sought` is the number of keys that the caller wants from it.

    Returns None if the user may not read all of it, or if it mostly has other keys.
    """
    if sought <= _FEW_KEYS:
        return None
    with suppress(PermissionDenied):
        count = (yield range_call((start, end), "linearizable", count_only=True)).count
        if not count:
            return []
        if count <= 2 * sought:
            page = yield range_call((start, end), "linearizable", limit=2 * sought, keys_only=True)
            return None if page.more else page.items
    return None
