"""The parts of the watches, each without the others."""

from types import SimpleNamespace

from kvstore import errors
from kvstore.client.engine.routing.link import Link
from kvstore.client.engine.timeouts import BUSY_SECONDS
from kvstore.client.engine.watching.history_requests import MAX_ASKED, HistoryRequests
from kvstore.client.engine.watching.stream_health import TICK_SECONDS, StreamHealth, StreamVerdict
from kvstore.client.engine.watching.watch import Stream, Subscriber, Watch
from kvstore.protocol import WATCH_SILENCE_SECONDS

LONG_SECONDS = WATCH_SILENCE_SECONDS + BUSY_SECONDS + 1


def subscriber():
    return Subscriber(1, Link("tcp://127.0.0.1:7001"), 0.0)


def health(*, has_keys=False):
    return StreamHealth(SimpleNamespace(ready=list), has_keys=has_keys)


def test_a_silent_stream_stays_for_long_while_no_other_node_answers():
    verdicts = [
        health().judge(subscriber(), Stream(0.0), now) for now in (WATCH_SILENCE_SECONDS + 1, LONG_SECONDS)
    ]
    assert verdicts == [(StreamVerdict.KEEP, 1), (StreamVerdict.MOVE, BUSY_SECONDS + 1)]


def test_a_late_check_is_excused_once_in_a_row():
    judge, verdicts = health(), []
    for _ in range(2):
        judge.begin_check(2 * TICK_SECONDS)
        verdicts.append(judge.judge(subscriber(), Stream(0.0), LONG_SECONDS)[0])
    assert verdicts == [StreamVerdict.KEEP, StreamVerdict.MOVE]


def test_only_a_client_with_keys_doubts_its_right_to_a_stream_that_does_not_begin():
    verdicts = [health(has_keys=each).judge(subscriber(), Stream(0.0), 1.0)[0] for each in (False, True)]
    assert verdicts == [StreamVerdict.KEEP, StreamVerdict.ASK_RIGHTS]


def watches_on_a_node(count):
    watches = [Watch(b"k", b"", 1, progress=False) for _ in range(count)]
    for watch in watches:
        watch.subscriber = subscriber()
    return watches


def test_calls_beyond_the_bound_wait_for_an_answer_and_an_outdated_one_is_dropped():
    sent, answered = [], []
    core = SimpleNamespace(submit=lambda call, now: sent.append(call))
    requests = HistoryRequests(core, lambda pages: True, None)
    first, second, *_, last = watches = watches_on_a_node(MAX_ASKED + 1)
    for watch in watches:
        requests.ask_history(watch, 0.0)
    assert len(sent) == MAX_ASKED and list(requests.deferred) == [last]
    first.attempt += 1
    for call in sent[:2]:
        call.callback(call)
    requests.dispatch(lambda watch, call, now: answered.append(watch), 0.0)
    assert answered == [second] and len(sent) == MAX_ASKED + 1 and not requests.deferred


def test_a_call_that_the_core_refuses_is_reported():
    error, failures = errors.ClientClosed("closed"), []

    def refuse(call, now):
        raise error

    requests = HistoryRequests(
        SimpleNamespace(submit=refuse), lambda pages: True, lambda *it: failures.append(it)
    )
    [watch] = watches_on_a_node(1)
    requests.ask_history(watch, 0.0)
    assert failures == [(watch, error)]
