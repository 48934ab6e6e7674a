"""Answers a recipe at a node whose cluster seems too old for it.

An older leader would call the command malformed, or let a semaphore work until it first has to wait.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from kvstore import protocol
from kvstore.base.codes import UPGRADE_NEEDED
from kvstore.gateway.pending_requests import Look, PendingFrame
from kvstore.gateway.refusals import CAUSES, Cause
from kvstore.gateway.replies import Replies
from kvstore.protocol.recipes import RECIPES_VERSION, WORKERS_VERSION
from kvstore.protocol.unpacking import error_result
from raft.actor_messages import Reason

_RELEASES: Final = {RECIPES_VERSION: "2.0", WORKERS_VERSION: "3.0"}
_TOO_OLD: Final = (
    "this needs release %s on all members: upgrade the nodes, and start or remove any that is down"
)


@dataclass(slots=True)
class VersionCheck(Look):
    """A linearizable read. Only after it is the node's version that of the cluster."""

    replies: Replies
    cluster_version: Callable[[], int]
    asked: PendingFrame
    since: int  # the cluster version that the request needs

    def read(self) -> tuple[PendingFrame, list[bytes]]:
        frame = replace(self.asked, is_write=False, kind=protocol.READ, request=self)
        too_old = error_result(UPGRADE_NEEDED, _TOO_OLD % _RELEASES[self.since])
        return frame, [frame.caller.tag + protocol.remembered_body(0, 0, too_old)]

    def on_result(self, result: bytes) -> None:
        if self.cluster_version() < self.since:
            self.replies.answer(self.asked, 0, 1, result)
        else:  # this node was behind. Later writes of the connection may have gone on, so this one must not
            self.on_refusal(CAUSES[Reason.NO_LEADER])

    def on_refusal(self, cause: Cause) -> None:
        self.replies.refuse(self.asked, cause)
