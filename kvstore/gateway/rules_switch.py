"""Finds out whether all members know the rules of version 0.3, and lets the leader switch them on. It also
lets the leader begin to record times and authors.

Knows the members and messages, and nothing of the rules. Recording begins at once, because it changes no
result. The switch comes only when a new rule is needed, because each node then has to replace its log.

A node of 0.2 drops the question about its version, and logs that. So members are asked only while the switch
is needed, and otherwise once for each connection while they may matter. That earlier answer lets the leader
switch while a member is down.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Set
from dataclasses import dataclass
from typing import Final

from kvstore.protocol import NONCE_BYTES
from kvstore.protocol.limits import switch_rules_body
from kvstore.protocol_codes import NEW_RULES
from raft.actor_messages import Propose
from raft.snapshot_actor_messages import OpenSnapshot

log = logging.getLogger("assent.gateway")

_NONCE: Final = b"new rules".ljust(NONCE_BYTES)  # names the snapshot that follows the switch
ASK_AGAIN_SECONDS: Final = 60.0  # while nothing is recorded, in case that a question was lost


@dataclass(slots=True)
class KnownRules:
    """gateway to another node's gateway: the newest rules that this node knows. A question gets an answer."""

    version: int
    is_question: bool


@dataclass(slots=True)
class RulesNews:
    """applier to gateway, after a change and at each tick while the new rules are needed."""

    may_be_needed: bool = False  # there are users, and the old rules hold
    is_needed: bool = False
    was_switched: bool = False  # the entry was applied since the last news
    is_recorded: bool = False  # revisions get times and authors


class RulesSwitch:
    """Owned by the gateway."""

    def __init__(
        self,
        tell: Callable[[list[str], object], None],
        send: Callable[[object], None],
        take_ticket: Callable[[], int],
        begin_history: Callable[[], None] | None = None,
    ) -> None:
        """Without `begin_history`, this node has no date, and never begins to record."""
        self._begin_history = begin_history
        self._ask_at = 0.0
        self._tell = tell  # to the gateways of other nodes
        self._send = send  # to replication
        self._take_ticket = take_ticket
        self._news = RulesNews()
        self._upgraded: set[str] = set()  # the members that have told so since they connected last
        self._awaited: list[str] = []  # the members that the log has named as the obstacle
        self._was_awaited: list[str] = []  # those that had not answered at the last news

    def take_news(self, news: RulesNews, others: Set[str], *, is_leader: bool) -> None:
        """`others` are all other members, learners included."""
        self._news = news
        self._upgraded &= others
        if news.was_switched:
            self._drop_old_log()
        unknown = sorted(others - self._upgraded)
        if unknown and (news.may_be_needed or news.is_needed):
            self._tell(unknown, KnownRules(NEW_RULES, True))
        if news.is_needed and unknown and unknown == self._was_awaited != self._awaited:
            self._awaited = unknown
            remedy = "upgrade them to version 0.3, or start them if they are down"
            log.warning("event=new_rules_wait members=%s remedy=%r", ",".join(unknown), remedy)
        self._was_awaited = unknown
        self._switch_if_due(others, is_leader=is_leader)

    def hear(self, node: str, message: KnownRules, others: Set[str], *, is_leader: bool) -> None:
        if message.is_question:
            self._tell([node], KnownRules(NEW_RULES, False))
        if message.version >= NEW_RULES and node in others and node not in self._upgraded:
            self._upgraded.add(node)
            if is_leader:
                self._begin_if_due(others)
            self._switch_if_due(others, is_leader=is_leader)

    def note_connection(self, node: str) -> None:
        """The node may have been restarted with another version."""
        self._upgraded.discard(node)
        if self._news.may_be_needed or self._awaits_history:
            self._tell([node], KnownRules(NEW_RULES, True))

    @property
    def _awaits_history(self) -> bool:
        return self._begin_history is not None and not self._news.is_recorded

    def lead(self, others: Set[str], now: float, *, is_new: bool = False) -> None:
        """Called about once a second on a leader. `is_new`: it has just been elected, or has other
        members."""
        if self._awaits_history:
            if is_new or now >= self._ask_at:
                self._ask_at = now + ASK_AGAIN_SECONDS
                self._tell(sorted(others - self._upgraded), KnownRules(NEW_RULES, True))
            self._begin_if_due(others)

    def _begin_if_due(self, others: Set[str]) -> None:
        if self._begin_history is not None and self._awaits_history and others <= self._upgraded:
            self._begin_history()  # a second one changes nothing

    def _switch_if_due(self, others: Set[str], *, is_leader: bool) -> None:
        if is_leader and self._news.is_needed and others <= self._upgraded:
            self._send(Propose([], [], [switch_rules_body(NEW_RULES)]))  # a second one changes nothing

    def _drop_old_log(self) -> None:
        """Replaces the log with a snapshot, which nobody reads.

        Version 0.2 refuses that snapshot with a clear message, whether it joins later or is started on this
        directory. It would apply the log without a word, and get another state.
        """
        log.info("event=new_rules version=%d", NEW_RULES)
        self._send(OpenSnapshot(self._take_ticket(), _NONCE, purges=True, is_read=False))
