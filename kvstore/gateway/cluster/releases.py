"""Finds the members whose release is too old to share a cluster with this one.

Knows the messages between gateways, and nothing of requests. The peer messages of 1.2 are those of 1.1, so a
member whose label names no later release is asked for its STATUS, through a channel as a client would.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvstore import protocol
from kvstore.errors import AssentError
from kvstore.gateway.connections import Forwarded, Returned
from raft import Configuration
from raft.core.label import decode_label

log = logging.getLogger("assent.peers")

CHANNEL: Final = (1 << 63) - 1  # the relay's numbers never get this far
# Releases before 0.6 label no frame, and some have no channels. Later ones may send their first without one.
_MOST_UNLABELLED: Final = 2
_STATUS: Final = protocol.encode_request(protocol.STATUS, 1, 10_000, [])
_REMEDY: Final = (
    "upgrade all nodes to 1.2 first, or stop all nodes and start them with this release. No data is lost"
)


class ClusterTooOld(AssentError):
    """The cluster has no majority without members that this node refuses."""

    __slots__ = ()


class Releases:
    """Owned by the gateway."""

    def __init__(self, send: Callable[[str, object], None], root_key: bytes) -> None:
        """`root_key` is how a channel names root."""
        self._send = send
        self._root_key = root_key
        self._supported: set[str] = set()
        self._unlabelled: Counter[str] = Counter()
        self.too_old: dict[str, str] = {}  # by member: why it is refused

    def forget(self, node: str) -> None:
        """The node may have been restarted with another release."""
        self._supported.discard(node)
        self._unlabelled.pop(node, None)
        self.too_old.pop(node, None)

    def hear_announcement(self, member: str, label_text: str) -> None:
        label = decode_label(label_text)
        if label is None:
            self._unlabelled[member] += 1
            if self._unlabelled[member] > _MOST_UNLABELLED:
                self._refuse(member, "a release before 0.6")
        elif label.is_recent:
            self.forget(member)
        elif member not in self._supported and member not in self.too_old:
            self._send(member, Forwarded(CHANNEL, 0, self._root_key, "", _STATUS))

    def hear_answer(self, member: str, answer: Returned) -> None:
        """After anything but a status, the member is asked again at its next announcement."""
        if not answer.frame:
            return
        self._send(member, Forwarded(CHANNEL, 1, self._root_key, "", b""))
        with suppress(protocol.MalformedFrame):
            reply = protocol.decode_reply(answer.frame)
            match protocol.split_results(reply.blob, 1) if isinstance(reply, protocol.Results) else None:
                case [[protocol.OK, {"waits_for_turns": True}]]:
                    self._supported.add(member)
                case [[protocol.OK, {"version": str(release)}]]:
                    self._refuse(member, f"release {release[:20]}")

    def _refuse(self, member: str, release: str) -> None:
        if member not in self.too_old:
            self.too_old[member] = f"{member} runs {release}, and members need 1.2 or later"
            log.error("event=member_too_old reason=%r remedy=%r", self.too_old[member], _REMEDY)

    def judge(self, configuration: Configuration) -> None:
        """Raises ClusterTooOld. A minority is only ignored, so that one stray node cannot end all others."""
        for node in self.too_old.keys() - configuration.members:
            self.forget(node)
        if self.too_old and not configuration.has_quorum(configuration.electorate - self.too_old.keys()):
            raise ClusterTooOld(f"{'; '.join(sorted(self.too_old.values()))}: {_REMEDY}")
