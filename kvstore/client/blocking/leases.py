"""Leases that the blocking client keeps alive in the background.

May know: the client, threads and the clock. Which lease to renew when is decided in `engine/keepalive.py`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Self

from kvstore.client.arguments import Seconds
from kvstore.client.callbacks import call_back
from kvstore.client.engine.keepalive import BaseLease, Held, Keeper, LeaseRenewal, last_calls, report_lost
from kvstore.client.logger import client_log
from kvstore.client.ops.call import Call
from kvstore.client.ops.leases import keep_alive_call
from kvstore.client.results import LeaseGranted, LeaseRevoked, LeasesRenewed
from kvstore.client_lease_clock import lease_now, seconds_to_wait
from kvstore.errors import AssentError, ClientClosed

if TYPE_CHECKING:
    from kvstore.client.blocking.client import Client


class Lease(BaseLease):
    """A lease that its client renews until it is revoked, released or lost.

    `lost` is set as soon as the lease may have ended: no renewal was answered in time, or the cluster does
    not have it any more. A `with` block revokes it at its end.
    """

    lost: threading.Event

    def __init__(
        self,
        client: Client,
        keeper: LeaseKeeper,
        granted: LeaseGranted,
        asked_at: float,
        on_lost: Callable[[], object] | None,
    ) -> None:
        super().__init__(keeper, on_lost)
        self.lost = threading.Event()
        self._client = client
        self._hold(granted, asked_at)

    def revoke(self, *, timeout_seconds: Seconds | None = None) -> LeaseRevoked:
        """Ends the lease now, and deletes its keys. Raises LeaseNotFound if it had already ended."""
        return self._client.lowlevel.run(self._revoke(), timeout_seconds)

    def _call_on_lost(self) -> None:
        call_back(f"event=lease_listener_failed lease={self.id}", self._on_lost)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(AssentError):  # the lease expires anyway
            self.revoke()


class LeaseKeeper(Keeper):
    """Renews the leases of one client. It has a thread while any lease is held."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._renewal = LeaseRenewal()
        self._changed = threading.Condition()  # guards _renewal
        self._thread: threading.Thread | None = None
        self._is_closed = False

    def hold(self, held: Held) -> None:
        with self._changed:
            if self._is_closed:
                raise ClientClosed
            if self._thread is None:
                thread = threading.Thread(target=self._run, name="assent-client-leases", daemon=True)
                thread.start()  # if this fails, nothing has changed
                self._thread = thread
            self._renewal.hold(held)
            self._changed.notify_all()

    def release(self, held: Held) -> None:
        with self._changed:
            self._renewal.release(held)
            self._changed.notify_all()

    def close(self) -> list[Call]:
        """Stops all renewals. Returns the last calls to send to the cluster."""
        with self._changed:
            self._is_closed = True
            lost = self._renewal.overdue(float("inf"))
            self._changed.notify_all()
        return last_calls(lost)

    def _run(self) -> None:
        while True:
            with self._changed:
                now = lease_now()
                lost, batch = self._renewal.overdue(now), self._renewal.due(now)
                if not lost and not batch:
                    next_at = self._renewal.next_at()
                    if next_at is None:
                        self._thread = None
                        return
                    self._changed.wait(seconds_to_wait(next_at))
                    continue
                timeout_seconds = self._renewal.answer_seconds(now)
            report_lost(lost)
            if batch:
                self._renew(batch, now, timeout_seconds)

    def _renew(self, batch: list[Held], asked_at: float, timeout_seconds: float) -> None:
        answer: LeasesRenewed | None = None
        try:
            answer = self._client._ask(keep_alive_call([held.id for held in batch]), timeout_seconds)
        except AssentError as error:
            client_log().debug("event=keepalive_failed leases=%d error=%r", len(batch), error)
        with self._changed:
            lost = self._renewal.on_answer(batch, answer, asked_at, lease_now())
        report_lost(lost)
