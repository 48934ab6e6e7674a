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
    """Owned by one applier, which applies and answers nothing until the doubt is settled.

    `is_replay`: the log had the command at the start. It then goes unchecked if no voter can tell.
    """

    def __init__(
        self, node_id: NodeId, index: Index, command: str, answer: bytes | None, *, is_replay: bool
    ) -> None:
        self.index = index
        self.command = command
        self.answer = answer
        self.has_sufficed_at: NodeId | None = None  # that replica may have told a caller of its success
        self._is_replay = is_replay
        self._short = {node_id}
        self._beyond: set[NodeId] = set()  # their records begin later, so they will never tell
        self._quorum_at = inf

    def hear(self, node_id: NodeId, account: Account) -> None:
        mark = account.record.between(self.index, self.index)
        if mark == SHORTAGE or account.doubted_index == self.index:
            self._short.add(node_id)
        elif mark:
            self.has_sufficed_at = node_id
        elif account.record.first_index > self.index:
            self._beyond.add(node_id)

    def is_settled(self, now: float, configuration: Configuration, patience_seconds: float) -> bool:
        """Waits a little for the voters beyond a quorum, since one success counts for more than that."""
        if configuration.has_quorum(list(self._short & configuration.electorate)):
            has_all = configuration.electorate <= self._short
            self._quorum_at = min(self._quorum_at, -inf if has_all else now)
        is_forgotten = self._beyond and configuration.electorate <= self._short | self._beyond
        return bool(self._is_replay and is_forgotten) or now >= self._quorum_at + patience_seconds
