"""A command that ran out of memory or stack here. Other replicas may have had enough, so a quorum decides.

Pure: the time is passed in.
"""

from __future__ import annotations

from math import inf

from raft.core.entries import Index, NodeId
from raft.core.membership import Configuration
from raft.guard.account import Account
from raft.guard.machine import SHORTAGE


class Doubt:
    """Owned by one applier, which applies and answers nothing until the doubt is settled."""

    def __init__(self, node_id: NodeId, index: Index, command: str, answer: bytes | None) -> None:
        self.index = index
        self.command = command
        self.answer = answer
        self.has_sufficed_at: NodeId | None = None  # that replica may have told a caller of its success
        self.is_settled = False  # the failure is the command's outcome
        self._short = {node_id}
        self._quorum_at = inf

    def hear(self, node_id: NodeId, account: Account) -> None:
        mark = account.record.between(self.index, self.index)
        if mark == SHORTAGE or account.doubted_index == self.index:
            self._short.add(node_id)
        elif mark:
            self.has_sufficed_at = node_id

    def look(self, now: float, configuration: Configuration, patience_seconds: float) -> None:
        """Waits a little for the voters beyond a quorum, since one success counts for more than that."""
        if configuration.has_quorum(list(self._short & configuration.electorate)):
            has_all = configuration.electorate <= self._short
            self._quorum_at = min(self._quorum_at, -inf if has_all else now)
        self.is_settled = self.is_settled or now >= self._quorum_at + patience_seconds
