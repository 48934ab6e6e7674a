"""The part of an election that both clients share: the campaign, and the steps that find its leader.

May know: locks and their contenders; no clock and no event loop.
"""

from collections.abc import Callable
from typing import Any, ClassVar

from kvstore import client as on_demand  # for annotations
from kvstore.client import both
from kvstore.client.arguments import Seconds, to_seconds
from kvstore.client.both import AnyClient, OfClient
from kvstore.client.locks.contenders import find_first
from kvstore.client.locks.line import checked_name
from kvstore.client.range_results import RangeResult
from kvstore.client.results import KeyValue
from kvstore.client.steps import FOREVER, Change, Steps


class BaseElection(OfClient[AnyClient]):
    """What Election and AsyncElection have in common."""

    _leadership_type: ClassVar[Any]

    def __init__(self, client: AnyClient, name: str | bytes, ttl_seconds: Seconds) -> None:
        ttl_seconds = to_seconds("ttl_seconds", ttl_seconds)
        self._client = client
        self._name = checked_name(name)
        self._ttl_seconds = ttl_seconds

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name.decode(errors='replace')!r}>"

    @both.leading
    def campaign(
        self,
        value: str | bytes,
        *,
        wait_seconds: Seconds = float("inf"),
        on_lost: Callable[[], object] | None = None,
        reentrant: bool | None = None,
    ) -> on_demand.Leadership:
        """Waits until this client leads. Others can read its `value`. The options are those of
        Client.lock(). With an AsyncClient, use `await` or `async with`."""
        leadership: on_demand.Leadership = self._leadership_type(
            self._client,
            self._name,
            ttl_seconds=self._ttl_seconds,
            wait_seconds=wait_seconds,
            on_lost=on_lost,
            value=value,
            reentrant=reentrant,
        )
        return leadership.acquire()

    def _leader(self) -> Steps[KeyValue | None]:
        return first_of((yield from find_first(self._name, None)))

    def _next_leader(self, told: RangeResult | None) -> Steps[RangeResult]:
        """Returns a result with a leader, once that or its value differs from the one in `told`."""
        found = (yield from find_first(self._name, None)) if told is None else told
        while (leader := first_of(found)) is None or (told is not None and leader == first_of(told)):
            yield change_of_leader(self._name, leader, found.revision)
            found = yield from find_first(self._name, FOREVER)  # an outage of the cluster does not end it
        return found


def first_of(found: RangeResult) -> KeyValue | None:
    return found.items[0] if found.items else None


def change_of_leader(name: bytes, leader: KeyValue | None, revision: int) -> Change:
    """Returns a step that waits until the leader or its value may have changed. The leader was read at
    `revision`."""
    if leader is None:
        return Change(name + b"/", revision + 1, is_prefix=True, puts=True)
    return Change(leader.key, revision + 1, puts=True)
