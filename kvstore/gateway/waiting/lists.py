"""What waiting requests need of the watch hub, which the gateway may not import."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol


@dataclass(slots=True)
class WaitersWoken:
    """applier to gateway: the wait list or the lines have woken some requests."""


class WaitList(Protocol):
    """See `kvstore/watch/wait_list.py`."""

    revision: Callable[[], int]
    woken: list[Any]
    may_miss_changes: bool

    def add(self, waiter: Any) -> None: ...

    def remove(self, waiter: Any) -> bool: ...

    def wake_all(self, quiet_until: int) -> None: ...


class Lines(Protocol):
    """See `kvstore/watch/locks.py`."""

    woken: dict[Any, None]

    def add(self, waiter: Any) -> None: ...

    def remove(self, waiter: Any) -> None: ...

    def wake_all(self) -> None: ...

    def sweep(self) -> None: ...
