"""The compare that is_held() returns. Its name reads like a question, so it must never say yes in vain.

May know: compares. It is never false either: `filter(None, compares)` would drop it, and the transaction
would be committed without its guard.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from kvstore.client.errors import NotHeld
from kvstore.client.ops.txn import Compare, is_true_with_warning


class _NoTruth(NotHeld, TypeError):
    """TypeError is what Python raises for an object that is neither true nor false."""

    __slots__ = ()


class HeldCompare(Compare):
    """In an `if`, it warns and is true while its holder has the lock, and raises NotHeld afterwards."""

    _holds: Callable[[], bool]

    def __bool__(self) -> bool:
        if not self._holds():
            raise _NoTruth(
                self.key,
                "is not held (any more). is_held() is a compare for when(): to ask, use `remaining() > 0`",
            )
        return is_true_with_warning()

    def __reduce__(self) -> tuple[Any, ...]:
        return Compare, tuple(self)  # another process knows nothing of the holder

    def _replace(self, **fields: Any) -> Compare:  # type: ignore[override]
        return Compare(*self)._replace(**fields)


def held_compare(compare: Compare, holds: Callable[[], bool]) -> Compare:
    made = HeldCompare(*compare)
    made._holds = holds
    return made
