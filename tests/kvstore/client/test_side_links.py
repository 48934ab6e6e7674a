"""More connections to a distant node: when they are opened, which calls they get, and when they end."""

from __future__ import annotations

from collections import Counter

import pytest

from kvstore import errors
from kvstore.client.engine.side_links import IDLE_SECONDS, OWN_CALLS, SIDE_LINKS
from kvstore.client.ops.snapshot import snapshot_call
from kvstore.protocol import OK, SNAPSHOT, STATUS
from kvstore.protocol.snapshot_requests import Read
from tests.kvstore.client.fake_wire import Desk, endpoint_of


def read(desk, count=1):
    calls = [snapshot_call(Read(bytes(16), 0)) for _ in range(count)]
    for call in calls:
        call.pinned = desk.core.links.pin(endpoint_of("a"))
        desk.submit(call, 5.0)
    desk.flush()
    return calls


def reading(round_trip_seconds=0.035, count=OWN_CALLS + 1):
    """A client that has asked the node a for some slices."""
    desk = Desk("a")
    read(desk, count)
    desk.connect("a")
    desk.pass_time(round_trip_seconds)
    desk.greet("a")
    return desk


def sides_of(desk):
    return list(desk.wire.endpoints)[1:]


def greet_sides(desk, **changes):
    for connection in sides_of(desk):
        desk.core.on_connected(connection, desk.now)
    for sent in desk.take(STATUS):
        if sent.connection in sides_of(desk):
            desk.reply(sent, [OK, desk.status("a") | changes])


def calls_by_connection(desk):
    return Counter(sent.connection for sent in desk.take(SNAPSHOT))


def test_a_node_nearby_needs_one_connection():
    desk = reading(0.001)
    read(desk, 20)
    assert desk.wire.opened == [endpoint_of("a")]


def test_slices_of_a_distant_node_are_spread_over_several_connections():
    desk = reading()
    greet_sides(desk)
    read(desk, 10 * (1 + SIDE_LINKS) - OWN_CALLS - 1)
    assert list(calls_by_connection(desk).values()) == [10] * (1 + SIDE_LINKS)


def test_a_few_slices_stay_on_one_connection():
    """On a slow network they would share it, and all be late."""
    desk = reading(count=OWN_CALLS - 1)
    greet_sides(desk)
    read(desk)
    assert calls_by_connection(desk) == {desk.connection("a"): OWN_CALLS}


def test_one_call_at_a_time_opens_no_side_link():
    assert sides_of(reading(count=1)) == []


def test_no_slice_waits_for_a_side_link():
    desk = reading()
    read(desk, 19 - OWN_CALLS)
    assert len(sides_of(desk)) == SIDE_LINKS and calls_by_connection(desk) == {desk.connection("a"): 20}


@pytest.mark.parametrize("other", [{"node": "b"}, {"cluster_id": "other"}], ids=str)
def test_a_side_link_that_leads_to_another_node_gets_no_call(other):
    """The endpoint is that of a load balancer."""
    desk = reading()
    greet_sides(desk, **other)
    read(desk, 19 - OWN_CALLS)
    assert calls_by_connection(desk) == {desk.connection("a"): 20}


def test_a_node_that_takes_no_more_connections_is_not_asked_again_for_each_slice():
    desk = reading()
    for connection in sides_of(desk):
        desk.core.on_lost(connection, desk.now)
    calls = read(desk, 19 - OWN_CALLS)
    assert len(desk.wire.opened) == 1 + SIDE_LINKS and not any(call.done for call in calls)


def test_other_calls_never_take_a_side_link():
    desk = reading()
    greet_sides(desk)
    sides = sides_of(desk)
    desk.lose("a")
    desk.get()
    desk.get(is_local=True)
    desk.pass_time(0.2)
    assert set(sides) <= set(desk.wire.endpoints) and desk.take() == []


def test_side_links_are_closed_after_the_last_slice():
    desk = reading()
    greet_sides(desk)
    calls = read(desk, 19 - OWN_CALLS)
    for sent in desk.take(SNAPSHOT):
        desk.reply(sent, [OK, 0, 0, b""])
    assert all(call.done and call.error is None for call in calls)
    desk.pass_time(IDLE_SECONDS + 0.2)
    assert len(desk.wire.endpoints) == 1 and desk.core.next_deadline() is None


def test_calls_on_a_silent_side_link_end_and_so_do_those_of_a_closed_client():
    desk = reading()
    greet_sides(desk)
    calls = read(desk, 19 - OWN_CALLS)
    desk.pass_time(4.0)
    assert {type(call.error) for call in calls} == {errors.Unreachable}
    desk = reading()
    greet_sides(desk)
    calls = read(desk, 19 - OWN_CALLS)
    desk.core.close()
    assert all(call.done for call in calls) and desk.wire.endpoints == {}
