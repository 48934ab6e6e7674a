"""The leader switches the new rules on only when they are needed, and all members are known to have them."""

from __future__ import annotations

from kvstore.gateway.rules_switch import KnownRules, RulesNews, RulesSwitch
from raft.actor_messages import Propose

OTHERS = frozenset({"n2", "n3"})
NEEDED, ANSWER = RulesNews(is_needed=True), KnownRules(3, False)


class Leader:
    def __init__(self) -> None:
        self.asked: list[str] = []
        self.sent: list[object] = []
        self.switch = RulesSwitch(lambda nodes, _: self.asked.extend(nodes), self.sent.append, lambda: 1)

    def hear(self, *nodes: str) -> None:
        for node in nodes:
            self.switch.hear(node, ANSWER, OTHERS, is_leader=True)


def test_nobody_is_asked_while_the_rules_cannot_matter() -> None:
    leader = Leader()
    leader.switch.take_news(RulesNews(), OTHERS, is_leader=True)
    leader.switch.note_connection("n2")
    assert (leader.asked, leader.sent) == ([], [])


def test_the_switch_waits_for_each_member_and_no_stranger_stands_in() -> None:
    leader = Leader()
    leader.switch.take_news(NEEDED, OTHERS, is_leader=True)
    leader.hear("n2", "n9")
    assert (leader.asked, leader.sent) == (["n2", "n3"], [])
    leader.hear("n3")
    assert [*map(type, leader.sent)] == [Propose]


def test_an_earlier_answer_counts_until_the_member_connects_again() -> None:
    for is_restarted in (False, True):
        leader = Leader()
        leader.switch.take_news(RulesNews(may_be_needed=True), OTHERS, is_leader=True)
        leader.hear(*OTHERS)
        assert not leader.sent
        if is_restarted:
            leader.switch.note_connection("n3")
        leader.switch.take_news(NEEDED, OTHERS, is_leader=True)
        assert bool(leader.sent) != is_restarted
