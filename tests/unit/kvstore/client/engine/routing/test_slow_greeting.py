"""A client reaches only one port of one node, and that node was slow to greet it."""

import pytest

from kvstore.client.engine import timeouts
from kvstore.client.engine.watching.manager import Watch, WatchManager
from kvstore.client.ops.kv import status_call
from kvstore.protocol import WATCH_SILENCE_SECONDS
from tests.unit.kvstore.client.fake_wire import Desk, endpoint_of

pytestmark = pytest.mark.parametrize("greeting_seconds", [0.0, 0.3, 0.6, 1.0, 1.5, 2.5])


def greeted_after(seconds):
    desk = Desk("a")
    desk.core.failover.start(desk.now)
    desk.connect("a")
    desk.now += seconds
    desk.greet("a", watch_id=7, peers={"b": endpoint_of("b")})
    desk.wire.send = lambda connection, frame: True  # the desk cannot read the frames of channels
    return desk


@pytest.mark.parametrize("has_keys", [False, True])
def test_a_watch_gives_up_a_silent_watch_port(greeting_seconds, has_keys):
    desk = greeted_after(greeting_seconds)
    watches = WatchManager(desk.core, desk.wire, has_keys=has_keys)
    watches.start(Watch(b"k", b"", 1, progress=False), desk.now)
    until = desk.now + 2 * WATCH_SILENCE_SECONDS + 0.5
    while desk.now < until:
        desk.now += 0.05
        watches.on_time(desk.now)
    assert desk.core.counters["watch_channels"]


def test_a_later_call_to_another_node_is_relayed_before_its_deadline(greeting_seconds):
    desk = greeted_after(greeting_seconds)
    desk.pass_time(timeouts.BUSY_SECONDS)
    call = status_call()
    desk.core.links.pin_call(call, "node://b")
    desk.submit(call, 2.0)
    desk.flush()
    desk.pass_time(1.9)
    assert desk.core.counters["detours_opened"]
