"""Calls that only one node may answer, while they wait for a link to it.

A node's status, its metrics or a page of its history mean nothing if another node answers. So such a call has
node affinity, and no failover: it fails with its connection. It is *pinned* to a link, or *names* a node to
which a link has yet to be found.

These calls wait apart from the core's queues, so a node that is down delays no call to another. May know:
calls, links, and time as it is passed in.
"""

from collections.abc import Callable, Iterator

from kvstore.client.engine.calls.pending import PendingCalls
from kvstore.client.engine.routing.pool import Link, LinkPool, LinkState
from kvstore.client.ops.call import Call


class PinnedCalls:
    """Owned by the core, which passes `check_soon` to have the links looked at again."""

    def __init__(self, links: LinkPool, pending: PendingCalls, check_soon: Callable[[float], None]) -> None:
        self._links = links
        self._pending = pending
        self._check_soon = check_soon
        self.named: list[Call] = []
        self.may_wait = False  # a call may be waiting, here or in its link

    def add(self, call: Call, now: float) -> None:
        if call.node:
            self._pending.queue(call, self.named)
            self.may_wait = True
        elif call.pinned is not None:
            self._pin(call, call.pinned, now)

    def _pin(self, call: Call, link: Link, now: float) -> None:
        if link.is_connecting and link.connection.refused:
            self._links.close(link)  # the refusal may be hours old, so a new attempt decides
        self._pending.queue(call, link.waiting)
        self.may_wait = True
        if link.state is LinkState.CLOSED:
            self._links.open(link, now)
        if link.state is LinkState.OPENING:
            self._check_soon(now)

    def place_named(self, now: float) -> Iterator[tuple[Call, Exception]]:
        """Pins the calls that name their node, as far as there is a link. Yields those that have to fail."""
        named, self.named = self.named, []
        for call in [each for each in named if not each.done]:
            way = self._links.relayed.route_for(call, now)
            if way is None:
                self.named.append(call)
            elif isinstance(way, Link):
                call.pinned = way
                self._pin(call, way, now)
            else:
                yield call, way
        if self.named:
            self._check_soon(now)

    def take_ready(self) -> Iterator[tuple[Link, Call]]:
        """Yields the calls that can be sent now, each with its link."""
        for link in self._links.all:
            if link.state is LinkState.READY:
                yield from ((link, call) for call in link.take_waiting() if not call.done)
        self.may_wait = bool(self.named) or any(link.waiting for link in self._links.all)
