"""Decides the outcome of a command that ran out of memory or stack at this replica (a doubt).

Other replicas may have had enough of both, so the failure counts only if a quorum had it too. Pure: the time
is passed in.
"""

from math import inf

from raft.core.entries import Index, NodeId
from raft.core.membership import Configuration
from raft.guard.account import Account
from raft.guard.machine import SHORTAGE


class Doubt:
    """Collects what the peers say about one command that ran out of memory or stack here.

    Owned by one applier, which applies and answers nothing until the doubt is settled. `is_replay` says that
    the command was already in the log at the start. Such a failure is accepted unchecked if the voters'
    records of outcomes no longer reach back to the command.
    """

    def __init__(
        self, node_id: NodeId, index: Index, command: str, answer: bytes | None, *, is_replay: bool
    ) -> None:
        self.index = index
        self.command = command
        self.answer = answer
        # A replica at which the command did not run out of memory. It may already have answered a caller.
        self.has_sufficed_at: NodeId | None = None
        self._is_replay = is_replay
        self._short = {node_id}
        self._beyond: set[NodeId] = set()  # peers whose records begin after the command, so they cannot say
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
        """Whether the failure can be accepted as the command's outcome.

        After a quorum has failed too, this still waits `patience_seconds` for the other voters, because a
        single success overrules the quorum.
        """
        if configuration.has_quorum(list(self._short & configuration.electorate)):
            has_all = configuration.electorate <= self._short
            self._quorum_at = min(self._quorum_at, -inf if has_all else now)
        is_forgotten = self._beyond and configuration.electorate <= self._short | self._beyond
        return bool(self._is_replay and is_forgotten) or now >= self._quorum_at + patience_seconds
