"""Connections that were given up for their silence, and stay open while the client searches for a leader.

A client cannot tell a slow node from a dead connection. So it gives up a silent connection early, takes its
calls back, and connects again. But a slow node answers on the old connection long before a new handshake
ends. As in any unreliable failure detector, the verdict is therefore only a suspicion, which an answer
revokes. The link then returns to the old connection, and the late answers count.

A call is pending on one link at most: it returns with the connection only if it was sent nowhere else
meanwhile. May know: links, calls, and time as it is passed in.
"""

from copy import copy
from typing import NamedTuple

from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.connection import Connection
from kvstore.client.engine.routing.link import Link, LinkState
lazy from kvstore.client.engine.routing.pool import LinkPool, Wire
lazy from kvstore.client.ops.call import Call


class Suspect(NamedTuple):
    """A connection, and what its link was like when it was given up."""

    link: Link
    connection: Connection
    state: LinkState
    calls: list[tuple[int, int, Call]]  # that were pending, each with its request id and its serial
    given_up_at: float


class SuspectedConnections:
    """Owned by the pool. A link has at most one suspected connection, and none while it is READY."""

    def __init__(self, links: LinkPool, wire: Wire) -> None:
        self._links = links
        self._wire = wire
        self.by_connection: dict[int, Suspect] = {}

    def keep(self, link: Link, now: float) -> None:
        """Lets the link's connection stay open when the link is closed next.

        An earlier connection of this link stays instead while it is young, because it would answer first.
        But one that had its handshake, and has been silent for long since, yields to a new handshake.
        """
        earlier = self._of(link)
        yields = link.is_connecting and earlier is not None and earlier.connection.connected_at is not None
        young_seconds = timeouts.BUSY_SECONDS if yields else timeouts.HANDSHAKE_SECONDS
        if earlier is None or now - earlier.given_up_at >= young_seconds:
            self.close_of(link)
            calls = [(number, call.serial, call) for number, call in link.pending.items() if not call.pinned]
            suspect = Suspect(link, copy(link.connection), link.state, calls, now)
            self.by_connection[link.connection.number] = suspect

    def restore(self, number: int, now: float) -> list[Call]:
        """Returns a link to this connection. Returns the calls that are pending there again: those that were
        sent nowhere else meanwhile. The caller takes them out of their queues."""
        link, connection, state, calls, _ = self.by_connection.pop(number)
        self._links.close(link)
        link.connection, link.state = connection, state
        self._links.by_connection[number] = link
        if connection.relay_link is not None:
            connection.relay_link.connection.channels.add(number)
        if state is LinkState.READY:
            connection.keep_longer(now - link.health.heard_at, now)
        link.health.heard_at = now  # as on a new connection: the silence has doubled the link's limit already
        self._links.counters["connections_restored"] += 1
        takes_calls = state is LinkState.READY and self._links.believed_leader in (None, link)
        for request_id, serial, call in calls:
            if (call.request_id, call.serial) != (request_id, serial):
                continue
            if call.done and call.on_late is not None:
                connection.add_expired(call)
            elif takes_calls and not call.done:
                call.link, link.pending[request_id] = link, call
        return list(link.pending.values())

    def resume_channel(self, link: Link, relay_link: Link, now: float) -> bool:
        """Opens a relayed link with its suspected channel, if that passes through `relay_link`. A new channel
        there would end the suspected one, and lose its answers. Returns whether it did."""
        suspect = self._of(link)
        if suspect is None or suspect.connection.outlet != relay_link.connection.number:
            return False
        number = suspect.connection.number
        if suspect.connection.is_resumed:  # it has had its second chance
            self.close(number)
            return False
        suspect.connection.is_resumed = True
        self.by_connection[number] = suspect._replace(state=LinkState.OPENING)
        self.restore(number, now)
        suspect.connection.opened_at = suspect.connection.connected_at = now
        return True

    def is_answered(self, channel: int, link: Link, frame: bytes) -> bool:
        """Tells whether a frame that `link` has carried is an answer in a suspected channel.

        An empty frame ends the channel instead. Its node would drop all further frames of it.
        """
        suspect = self.by_connection.get(channel)
        is_inside = suspect is not None and suspect.connection.outlet == link.connection.number != channel
        if is_inside and not frame:
            self.close(channel)
        return is_inside and bool(frame)

    def close_if_overtaken(self, number: int) -> None:
        """Closes a suspected connection that has finished its handshake later than its successor."""
        suspect = self.by_connection.get(number)
        if suspect is not None and suspect.link.connection.connected_at is not None:
            self.close(number)

    def close(self, number: int) -> None:
        suspect = self.by_connection.pop(number, None)
        if suspect is None:
            return
        outlet = suspect.connection.outlet
        if outlet == number:
            self._wire.close(number)
        elif outlet in self._links.by_connection or outlet in self.by_connection:
            self._wire.send(outlet, suspect.connection.head)  # an empty frame ends a channel

    def close_of(self, link: Link) -> None:
        if (suspect := self._of(link)) is not None:
            self.close(suspect.connection.number)

    def close_unawaited(self) -> None:
        """Closes all but the handshakes that pinned calls wait for: a leader is of no use to those."""
        for number, suspect in list(self.by_connection.items()):
            if not (suspect.connection.connected_at is None and suspect.link.waiting):
                self.close(number)

    def close_all(self) -> None:
        for number in list(self.by_connection):
            self.close(number)

    def _of(self, link: Link) -> Suspect | None:
        return next((each for each in self.by_connection.values() if each.link is link), None)
