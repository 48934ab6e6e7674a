"""More connections to a distant node, for the slices of a snapshot.

May know: links; nothing of what the calls say. In one round trip, a TCP connection carries no more than the
sender's buffer holds, which on Linux is under 4 MiB. So a distant node sends a snapshot faster over several.
A side link gets calls only while it works and leads to the same node. The search for the leader ignores it.
"""

from __future__ import annotations

from typing import Final

from kvstore.client.engine.links import BARRED_SECONDS, Link, Links, LinkState

SIDE_LINKS: Final = 2  # beside one link
DISTANT_SECONDS: Final = 0.01  # a node that takes this long to answer is worth side links
# Side links get calls only while the main link has this many pending. On a slow network few are pending, and
# parallel slices would only delay each other.
OWN_CALLS: Final = 3
# Side links that are unused for this long are closed. A blocking client does that during its next call.
IDLE_SECONDS: Final = 5.0


class SideLinks:
    """The side links of a client. Owned by the core."""

    def __init__(self, links: Links) -> None:
        self.all: list[Link] = []
        self._links = links
        self._wanted_at = 0.0

    def choose(self, link: Link, now: float) -> Link:
        """Returns the link with the fewest calls: this one, which is READY, or one of its side links."""
        if link.greeting_seconds < DISTANT_SECONDS or not link.pending:
            return link
        self._wanted_at = now
        ready = [
            side for side in self._open(link, now) if side.state is LinkState.READY and side.node == link.node
        ]
        if len(link.pending) < OWN_CALLS:
            return link
        return min([link, *ready], key=lambda each: len(each.pending))

    def _open(self, link: Link, now: float) -> list[Link]:
        """Returns the side links of a link. Opens those that are closed, unless that was tried just now."""
        sides = [side for side in self.all if side.endpoint == link.endpoint]
        if not sides:
            sides = [Link(link.endpoint, is_side=True) for _ in range(SIDE_LINKS)]
            self.all += sides
        for side in sides:
            if side.state is LinkState.CLOSED and now >= side.barred_until:
                side.barred_until = now + BARRED_SECONDS
                self._links.open(side, now)
        return sides

    def close_if_idle(self, now: float) -> None:
        if now - self._wanted_at >= IDLE_SECONDS and not any(side.pending for side in self.all):
            while self.all:
                self._links.close(self.all.pop())
