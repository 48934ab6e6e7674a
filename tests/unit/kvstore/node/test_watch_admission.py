"""The admission of watches, without an applier."""

from kvstore.node import watch_admission
from kvstore.node.watch_admission import SWEEP_SECONDS, WatchAdmission
from kvstore.protocol.watch import stream_topic
from kvstore.state_machine.state_machine import StoreMachine


def admission_at(is_open):
    return WatchAdmission(
        StoreMachine.offline(), lambda frames: None, is_open, lambda name: "", has_keys=False
    )


def subscriptions(count):
    return [(b"watcher", b"\x01" + stream_topic(b"k%d" % number, b"")) for number in range(count)]


def test_subscriptions_beyond_a_share_do_not_reach_the_hub(monkeypatch):
    monkeypatch.setattr(watch_admission, "limits_of", lambda topic: ("streams",))
    monkeypatch.setitem(watch_admission.WATCH_LIMITS, "streams", 8)
    asked = subscriptions(20)
    granted = admission_at(lambda name: True).granted(asked)
    assert 0 < len(granted) < len(asked) and granted == asked[: len(granted)]


def test_a_watcher_that_has_gone_is_forgotten_at_the_next_sweep():
    connections = {b"watcher"}
    admission = admission_at(connections.__contains__)
    admission.granted(subscriptions(1))
    admission.sweep_if_due(0.0)
    connections.clear()
    admission.sweep_if_due(SWEEP_SECONDS / 2)
    assert list(admission.watchers)
    admission.sweep_if_due(SWEEP_SECONDS)
    assert not list(admission.watchers)
