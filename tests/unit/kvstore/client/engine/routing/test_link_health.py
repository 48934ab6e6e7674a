"""The verdicts on a single link, without other links, a wire or a core."""

import pytest

from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.link import Link
from kvstore.client.engine.routing.link_health import LinkVerdict
from kvstore.client.ops.kv import get_call

SENT_AT = 100.0


@pytest.fixture
def link():
    """Its node has served before, and owes one answer."""
    link = Link("tcp://a:1")
    link.connection.has_served = True
    call = link.pending[1] = get_call("/a", "linearizable")
    call.sent_at = link.connection.connected_at = SENT_AT
    return link


def verdict_after(link, seconds, *, others_answer=False):
    return link.health.judge_answers(SENT_AT + seconds, timeouts.TimeoutMargin(), others_answer=others_answer)


def test_a_silent_node_is_first_slow_and_then_given_up(link) -> None:
    assert verdict_after(link, timeouts.SLOW_SECONDS - 0.01) is LinkVerdict.KEEP
    assert verdict_after(link, timeouts.SLOW_SECONDS + 0.01) is LinkVerdict.SLOW
    assert verdict_after(link, timeouts.DEAD_SECONDS - 0.01) is LinkVerdict.SLOW
    assert verdict_after(link, timeouts.DEAD_SECONDS + 0.01) is LinkVerdict.DROP


def test_it_is_given_up_sooner_if_others_answer_unless_it_was_busy_lately(link) -> None:
    assert verdict_after(link, timeouts.SILENT_SECONDS + 0.01, others_answer=True) is LinkVerdict.DROP
    link.health.note_late_answer(SENT_AT + timeouts.SILENT_SECONDS)
    assert verdict_after(link, timeouts.SILENT_SECONDS + 0.01, others_answer=True) is LinkVerdict.SLOW


def test_a_drop_doubles_the_limit_and_a_verdict_alone_does_not(link) -> None:
    seconds = timeouts.DEAD_SECONDS + 0.01
    assert verdict_after(link, seconds) is verdict_after(link, seconds) is LinkVerdict.DROP
    link.health.note_dropped(SENT_AT)
    assert verdict_after(link, seconds) is LinkVerdict.SLOW
    assert verdict_after(link, 2 * seconds) is LinkVerdict.DROP


def test_a_greeting_is_owed_only_while_the_link_is_connected(link) -> None:
    late = SENT_AT + timeouts.DEAD_SECONDS + 0.01
    assert link.health.judge_greeting(late) is LinkVerdict.DROP
    link.connection.end()
    assert link.health.judge_greeting(late) is LinkVerdict.KEEP
