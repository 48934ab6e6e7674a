"""A guard's talk with its peers: it asks for their accounts, answers them, and knows their programs. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from raft.core.entries import NodeId
from raft.core.messages import StateReport
from raft.guard.account import Account
from raft.guard.doubt import Doubt
from raft.guard.probation import Probation
from raft.guard.record import Record

ASK_SECONDS: Final = 5.0  # between two questions to a silent member, once nothing waits for it
TOLD_MARKS: Final = 1 << 18  # the latest; so an account has about a megabyte at most


class Peers:
    """Owned by one applier. `question` returns what that wants to know now."""

    def __init__(self, question: Callable[[], Account], send: Callable[[NodeId, StateReport], None]) -> None:
        self._question, self._send = question, send
        self.places: dict[NodeId, frozenset[str] | None] = {}  # of each other member, as it last told them
        self.answered: set[NodeId] = set()
        self._ask_at = 0.0

    def follow(self, members: list[NodeId]) -> None:
        before, self.places = self.places, {node: self.places.get(node) for node in members}
        self.answered.intersection_update(members)
        self.ask(node for node in members if node not in before)

    def ask(self, nodes: Iterable[NodeId]) -> None:
        """Only a doubt asks those that have answered."""
        question = self._question()
        for node in nodes if question.wanted_index else ():
            if node in self.places and (question.doubted_index or node not in self.answered):
                self._send(node, question.report())

    def tick(self, now: float, *, is_urgent: bool) -> None:
        if is_urgent or now >= self._ask_at:
            self._ask_at = now + ASK_SECONDS
            self.ask(self.places)

    def answer(self, node: NodeId, asked: Account, record: Record) -> None:
        first_index = max(asked.wanted_index, record.last_index + 1 - TOLD_MARKS)
        if asked.is_old and not asked.doubted_index:  # only the mark of a shortage is the same in 0.7
            first_index = record.last_index + 1
        told = record.since(first_index)
        if asked.is_old and told.marks:
            told.put(told.first_index + 1, b"")
        self._send(node, self._question()._replace(wanted_index=0, record=told, is_old=asked.is_old).report())

    def hear(self, node: NodeId, account: Account, probation: Probation | None, doubt: Doubt | None) -> None:
        self.places[node], record = account.places, account.record
        if doubt is not None:
            doubt.hear(node, account)
        if not account.wanted_index:
            self.answered.add(node)
            if probation is not None:
                probation.hear(node, record.since(record.last_index + 1) if account.is_old else record)
        elif node not in self.answered:
            self.ask([node])
            if probation is not None:
                probation.expected.add(node)
