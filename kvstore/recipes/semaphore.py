"""A semaphore: a lock that several clients hold at once.

May know: the queue of the client's locks. A contender's key is `<name>/<lease>`, with the lease in
hexadecimal digits. The `size` contenders whose keys have the lowest create_revision hold a slot. The value
names the size.

A holder puts its key once more when it has its slot. The contender after it waits for that put, or for the
key's deletion. Only the first contender without a slot waits for any key to be deleted. So each deletion
wakes two contenders, however many wait.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from kvstore.client.arguments import Seconds, wrong
from kvstore.client.errors import NotHeld
from kvstore.client.faces import Face
from kvstore.client.locks.queue import KeptLease, Place, PlaceMaker
from kvstore.client.ops.txn import Compare, Operation, Tree, TxnResult, transaction_call
from kvstore.client.results import KeyValue
from kvstore.client.steps import Ask, Change, Steps
from kvstore.recipes.lease_holding_base import Holding
from kvstore.recipes.sizes import SizesDiffer, size_of, size_value

MAX_SLOTS = 10_000


class Semaphore(Holding[Face]):
    """`size` slots. Each holder gets one, first come, first served.

    All clients must pass the same size: entering raises SizesDiffer while a holder has another one.

    Give it a name that no lock has, because it counts the holder of a lock as one of its own.
    """

    _kind = "slot"

    def __init__(
        self,
        client: Face,
        name: str | bytes,
        size: int,
        *,
        ttl_seconds: Seconds = 10.0,
        wait_seconds: Seconds = float("inf"),
        on_lost: Callable[[], object] | None = None,
        reentrant: bool | None = None,
    ) -> None:
        super().__init__(
            client,
            name,
            ttl_seconds=ttl_seconds,
            wait_seconds=wait_seconds,
            on_lost=on_lost,
            reentrant=reentrant,
        )
        if type(size) is not int or not 0 < size <= MAX_SLOTS:
            raise ValueError(wrong("size", size, f"a whole number from 1 to {MAX_SLOTS}"))
        self._size = size

    def _places(self) -> tuple[bytes, PlaceMaker]:
        return self._name, partial(Slot, size=self._size)


class Slot(Place):
    """A contender's place. It has its turn when fewer than `size` others are before it."""

    _needs_values = True

    def __init__(
        self, name: bytes, value: bytes, lease: KeptLease, timeout_seconds: float, *, size: int
    ) -> None:
        super().__init__(name, size_value(size), lease, timeout_seconds)
        self._most = size + 1
        self._size = size

    def wait_for_turn(self, seconds_left: Callable[[], float]) -> Steps[None]:
        yield from super().wait_for_turn(seconds_left)
        again = Operation.put(self.key, b"", ignore_value=True, ignore_lease=True)
        told: TxnResult = yield Ask(
            transaction_call(Tree((Compare.is_held(self.key, self.token),), (again,))),
            self._answer_seconds(seconds_left()),
        )
        if not told.succeeded:
            raise NotHeld(self.key)

    def _who_is_ahead(self, before: list[KeyValue]) -> Change | None:
        strangers = [each for each in before if size_of(each, self._size) != self._size]
        for stranger in strangers:
            if stranger.version > 1:  # it has a slot
                raise SizesDiffer(self._rivals, self._size, size_of(stranger, self._size))
        if strangers:  # it will get a slot, or be refused and leave
            return Change(strangers[0].key, self.revision + 1, puts=True)
        if len(before) < self._size:
            return None
        if len(before) == self._size:
            return Change(self._rivals + b"/", self.revision + 1, is_prefix=True)
        return Change(before[0].key, self.revision + 1, puts=True)
