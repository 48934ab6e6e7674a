"""Finds out whether all members know the rules of version 0.3, and lets the leader switch them on.

Knows the members and messages, and nothing of the rules. The switch comes only when a new rule is needed,
because it cannot be undone: until then a cluster may go back to 0.2, and clients of 0.2 can save backups.

A node of 0.2 drops the question about its version, and logs that. So members are asked only while the switch
is needed, and once for each connection if there are users. That earlier answer lets the leader switch while
a member is down.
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


class RulesSwitch:
    """Owned by the gateway."""

    def __init__(
        self,
        tell: Callable[[list[str], object], None],
        send: Callable[[object], None],
        take_ticket: Callable[[], int],
    ) -> None:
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
            self._switch_if_due(others, is_leader=is_leader)

    def note_connection(self, node: str) -> None:
        """The node may have been restarted with another version."""
        self._upgraded.discard(node)
        if self._news.may_be_needed:
            self._tell([node], KnownRules(NEW_RULES, True))

    def _switch_if_due(self, others: Set[str], *, is_leader: bool) -> None:
        if is_leader and self._news.is_needed and others <= self._upgraded:
            self._send(Propose([], [], [switch_rules_body(NEW_RULES)]))  # a second one changes nothing

    def _drop_old_log(self) -> None:
        """Replaces the log with a snapshot, which nobody reads.

        Version 0.2 refuses that snapshot with a clear message, whether it joins later or is started on this
        directory. It would apply the log without a word, and get another state.
        """
        log.info("event=new_rules version=%d", NEW_RULES)
        self._send(OpenSnapshot(self._take_ticket(), _NONCE, purges=True))
