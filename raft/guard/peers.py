"""What a guard knows of the other members' programs, and whom it still has to ask. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from raft.core.entries import NodeId

ASK_SECONDS: Final = 5.0  # between two questions to a silent member, once nothing waits for it


class Peers:
    """Owned by one applier."""

    def __init__(self, places: frozenset[str]) -> None:
        self._own = places
        self._places: dict[NodeId, frozenset[str]] = {}  # as each member last told them
        self._answered: set[NodeId] = set()
        self._ask_at = 0.0

    def hear(self, node_id: NodeId, places: frozenset[str], *, is_answer: bool) -> None:
        self._places[node_id] = places
        if is_answer:
            self._answered.add(node_id)

    def has_answered(self, node_id: NodeId) -> bool:
        return node_id in self._answered

    def ask_again(self, node_id: NodeId) -> None:
        self._answered.discard(node_id)

    def silent(self, members: Iterable[NodeId], now: float, *, is_urgent: bool) -> list[NodeId]:
        """Returns those that are to be asked now."""
        if now < self._ask_at and not is_urgent:
            return []
        self._ask_at = now + ASK_SECONDS
        return [node_id for node_id in members if node_id not in self._answered]

    def knows(self, members: Iterable[NodeId]) -> bool:
        return self._places.keys() >= set(members)

    def common_places(self, members: Iterable[NodeId]) -> frozenset[str]:
        return self._own.intersection(*(self._places[each] for each in members if each in self._places))
