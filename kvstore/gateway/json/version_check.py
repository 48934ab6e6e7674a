"""Answers a worker's request while the cluster may still have members of release 2.0.

A leader of that release would call the command malformed, which tells nobody to upgrade.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from kvstore import protocol
from kvstore.base.codes import UPGRADE_NEEDED
from kvstore.gateway.pending_requests import InternalRead, PendingFrame
from kvstore.gateway.refusals import CAUSES, Cause
from kvstore.gateway.replies.sender import Replies
from kvstore.protocol.recipes import WORKERS_VERSION
from kvstore.protocol.unpacking import error_result
from raft.actor_messages import Reason

_TOO_OLD: Final = (
    "this needs release 3.0 on all members: upgrade the nodes, and start or remove any that is down"
)


@dataclass(slots=True)
class VersionCheck(InternalRead):
    """A linearizable read. Only after it is the node's version that of the cluster."""

    replies: Replies
    cluster_version: Callable[[], int]
    asked: PendingFrame

    def read(self) -> tuple[PendingFrame, list[bytes]]:
        frame = replace(self.asked, is_write=False, kind=protocol.READ, request=self)
        too_old = error_result(UPGRADE_NEEDED, _TOO_OLD)
        return frame, [frame.caller.tag + protocol.remembered_body(0, 0, too_old)]

    def on_result(self, result: bytes) -> None:
        if self.cluster_version() < WORKERS_VERSION:
            self.replies.answer(self.asked, 0, 1, result)
        else:  # this node was behind. Later writes of the connection may have gone on, so this one must not
            self.on_refusal(CAUSES[Reason.NO_LEADER])

    def on_refusal(self, cause: Cause) -> None:
        self.replies.refuse(self.asked, cause)
