"""Renews the leases of all clients of one user in one request.

May know: calls and futures. A renewal leaves at once if its user has none at the cluster. Otherwise it leaves
with all others that have come by the answer. So a lone client never waits, and a crowd costs a few requests
a second.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from kvstore.client import AssentError, AsyncClient, PermissionDenied
from kvstore.client.ops.leases import keep_alive_call
from kvstore.client.results import LeasesRenewed
from kvstore.protocol_codes import MAX_KEEPALIVES

MAX_WAIT_SECONDS: Final = 0.2  # for an earlier request: a tenth of the shortest TTL

Renewed = asyncio.Future[tuple[int, int]]
"""The revision of the store, and the TTL, which is 0 if there is no such lease."""
_Batch = list[tuple[int, Renewed]]


class Renewals:
    """Owned by the proxy. Its streams bound how many renewals are open."""

    def __init__(self) -> None:
        self._by_user: dict[int, _OfUser] = {}  # those with a request at the cluster

    def renew(self, lease: int, user: int, client: AsyncClient) -> Renewed:
        """`client` acts for the user."""
        if (own := self._by_user.get(user)) is None:
            own = self._by_user[user] = _OfUser(client, partial(self._by_user.pop, user))
        return own.renew(lease)


class _OfUser:
    def __init__(self, client: AsyncClient, on_idle: Callable[[], object]) -> None:
        self._client = client
        self._on_idle = on_idle
        self._loop = asyncio.get_running_loop()
        self._waiting: _Batch = []
        self._timer: asyncio.TimerHandle | None = None  # exactly while some wait
        self._asked = 0  # requests without an answer

    def renew(self, lease: int) -> Renewed:
        renewed: Renewed = self._loop.create_future()
        self._waiting.append((lease, renewed))
        if not self._asked or len(self._waiting) == MAX_KEEPALIVES:
            self._send_waiting()
        elif self._timer is None:
            self._timer = self._loop.call_later(MAX_WAIT_SECONDS, self._send_waiting)
        return renewed

    def _send_waiting(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        batch, self._waiting, self._timer = self._waiting, [], None
        self._send(batch)

    def _send(self, batch: _Batch) -> None:
        if batch := [each for each in batch if not each[1].done()]:  # the others' streams have ended
            try:
                asked = self._client.lowlevel.ask(keep_alive_call([lease for lease, _ in batch]), None)
            except AssentError as error:
                (asked := self._loop.create_future()).set_exception(error)
            self._asked += 1
            asked.add_done_callback(partial(self._on_answer, batch))

    def _on_answer(self, batch: _Batch, asked: asyncio.Future[LeasesRenewed]) -> None:
        self._asked -= 1
        error = asked.exception()
        if isinstance(error, PermissionDenied) and len(batch) > 1:  # one lease of another user refuses all
            for each in batch:
                self._send([each])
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
