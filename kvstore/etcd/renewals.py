"""Renews the leases of all clients of one user in one request.

May know: calls and futures. A renewal whose caller is probably blocked waits for nothing, here or at the
leader. Such a caller opens a stream for each renewal, or asks right after an answer. Any other renewal waits
while its user has one at the cluster, and leaves with all that have come by the answer. So a fleet costs a
few requests a second.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Final

from kvstore.base.codes import MAX_KEEPALIVES
from kvstore.client import AssentError, AsyncClient, OutcomeUnknown, PermissionDenied
from kvstore.client.ops.leases import background_renewal_call, keep_alive_call
from kvstore.client.results import LeasesRenewed

MAX_WAIT_SECONDS: Final = 0.2  # for an earlier request: a tenth of the shortest TTL
IN_TURN_SECONDS: Final = 0.1  # a connection that asks this soon after an answer has waited for it

Renewed = asyncio.Future[tuple[int, int]]
"""The revision of the store, and the TTL, which is 0 if there is no such lease."""
_Batch = list[tuple[int, Renewed]]


class Renewals:
    """Owned by the proxy. Its streams bound how many renewals are open."""

    def __init__(self, timeout_seconds: Callable[[], float | None]) -> None:
        """`timeout_seconds` gives the timeout of a request while the cluster is slow, and None otherwise."""
        self._timeout_seconds = timeout_seconds
        self._by_user: dict[int, _OfUser] = {}  # those with a request at the cluster
        self._answered_at: OrderedDict[str, float] = OrderedDict()  # by connection, the oldest first

    def note_answer(self, connection: str) -> None:
        self._answered_at[connection] = now = monotonic()
        self._answered_at.move_to_end(connection)
        while next(iter(self._answered_at.values())) < now - IN_TURN_SECONDS:
            self._answered_at.popitem(last=False)

    def is_in_turn(self, connection: str) -> bool:
        answered_at = self._answered_at.get(connection)
        return answered_at is not None and monotonic() - answered_at < IN_TURN_SECONDS

    def renew(self, lease: int, user: int, client: AsyncClient, *, is_awaited: bool = False) -> Renewed:
        """`client` acts for the user."""
        if (own := self._by_user.get(user)) is None:
            on_idle = partial(self._by_user.pop, user)
            own = self._by_user[user] = _OfUser(client, self._timeout_seconds, on_idle)
        return own.renew(lease, is_awaited)


class _OfUser:
    def __init__(
        self, client: AsyncClient, timeout_seconds: Callable[[], float | None], on_idle: Callable[[], object]
    ) -> None:
        self._timeout_seconds = timeout_seconds
        self._client = client
        self._on_idle = on_idle
        self._loop = asyncio.get_running_loop()
        self._waiting: _Batch = []
        self._timer: asyncio.Handle | None = None  # exactly while some wait
        self._is_awaited = False  # a caller is blocked for one of those
        self._asked = 0  # requests without an answer

    def renew(self, lease: int, is_awaited: bool) -> Renewed:
        renewed: Renewed = self._loop.create_future()
        self._waiting.append((lease, renewed))
        if is_awaited and not self._is_awaited:
            if self._timer is not None:
                self._timer.cancel()
            # Those that arrive in this turn of the loop still share a request, as at the start of a fleet.
            self._is_awaited, self._timer = True, self._loop.call_soon(self._send_waiting)
        if not self._asked or len(self._waiting) == MAX_KEEPALIVES:
            self._send_waiting()
        elif self._timer is None:
            self._timer = self._loop.call_later(MAX_WAIT_SECONDS, self._send_waiting)
        return renewed

    def _send_waiting(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        batch, self._waiting, self._timer = self._waiting, [], None
        self._send(batch, self._is_awaited)
        self._is_awaited = False

    def _send(self, batch: _Batch, is_awaited: bool) -> None:
        call = keep_alive_call if is_awaited else background_renewal_call
        if batch := [each for each in batch if not each[1].done()]:  # the others' streams have ended
            seconds = self._timeout_seconds()
            try:
                asked = self._client.lowlevel.ask(call([lease for lease, _ in batch]), seconds)
            except AssentError as error:
                (asked := self._loop.create_future()).set_exception(error)
            self._asked += 1
            asked.add_done_callback(partial(self._on_answer, batch, seconds))

    def _on_answer(self, batch: _Batch, seconds: float | None, asked: asyncio.Future[LeasesRenewed]) -> None:
        self._asked -= 1
        error = asked.exception()
        if isinstance(error, PermissionDenied) and len(batch) > 1:  # one lease of another user refuses all
            for each in batch:
                self._send([each], is_awaited=True)
        elif isinstance(error, OutcomeUnknown) and seconds is None and self._timeout_seconds() is not None:
            self._send(batch, is_awaited=True)  # the cluster has turned out to be slow, and not gone
        else:
            for position, (_, renewed) in enumerate(batch):
                if renewed.done():
                    continue
                if error is None:
                    renewed.set_result((asked.result().revision, asked.result().ttls[position]))
                else:
                    renewed.set_exception(error)
        self._send_waiting()
        if not self._asked:
            self._on_idle()
