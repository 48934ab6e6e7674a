"""Reads at a near node, and what the core does for a proxy that serves several users."""

import asyncio
import copy

import pytest

from kvstore import protocol
from kvstore.client import AsyncClient, Client, Overloaded
from kvstore.client.engine import timeouts
from kvstore.client.engine.calls.batching import split_frames
from kvstore.client.ops.kv import put_call
from tests.unit.kvstore.client.fake_wire import Desk

NOTHING = [protocol.OK, 2, 0, False, []]


def near_desk():
    """Its first endpoint is b, and it has written at the leader, a."""
    desk = Desk("bac")
    desk.core.links.reads_near = True
    desk.put()
    desk.flush()
    desk.join("b")
    desk.open_session()
    desk.reply(desk.take_one(), [protocol.OK, 2, None])
    return desk


def node_of_a_read(desk):
    desk.get()
    desk.flush()
    sent = desk.take_one()
    desk.reply(sent, NOTHING)
    return desk.name_of(sent)


def test_reads_go_to_the_first_endpoint_only_if_the_client_asks_for_it():
    desk = near_desk()
    assert node_of_a_read(desk) == "b"
    desk.core.links.reads_near = False
    assert node_of_a_read(desk) == "a"


@pytest.mark.parametrize("trouble", ["silent", "no leader", "overloaded", "gone"])
def test_the_leader_gets_the_reads_of_a_near_node_in_trouble_until_that_is_back(trouble):
    desk = near_desk()
    call = desk.get()
    desk.flush()
    sent = desk.take_one()
    if trouble == "gone":
        desk.lose("b")
    elif trouble != "silent":
        desk.refuse(sent, protocol.NO_LEADER if trouble == "no leader" else protocol.OVERLOADED)
    desk.pass_time(timeouts.SLOW_TO_NEW_CLIENTS_SECONDS + 0.3 if trouble == "silent" else 0.1)
    again = desk.take_one()
    assert desk.name_of(again) == "a"
    desk.reply(again, NOTHING)
    assert call.done and call.error is None
    desk.pass_time(timeouts.AVOID_SECONDS)
    node_of_a_read(desk)
    desk.pass_time(timeouts.CHECK_SECONDS)
    if trouble in ("gone", "no leader"):
        desk.join("b")
    assert node_of_a_read(desk) == "b"


@pytest.mark.parametrize("make", [Client, AsyncClient])
def test_the_choice_is_checked_and_goes_with_a_copy(make):
    with pytest.raises(ValueError, match="reads: 'far' is neither"):
        make("tcp://127.0.0.1:1", reads="far")
    client = make("tcp://127.0.0.1:1", reads="near")
    copied = copy.copy(client)
    assert copied._engine.core.links.reads_near
    for each in (client, copied):
        if (closing := each.close()) is not None:
            asyncio.run(closing)


def test_a_paced_call_that_is_refused_ends_holds_up_nobody_and_can_be_sent_again():
    desk = Desk().started()
    paced = put_call("k", "v", False)
    paced.is_paced = True
    desk.submit(paced, 5.0)
    desk.flush()
    desk.refuse(desk.take_one(), protocol.OVERLOADED)
    assert isinstance(paced.error, Overloaded)
    paced.renew()
    desk.submit(paced, 5.0)
    desk.flush()
    assert desk.take_one().bodies == [[7, 3, 3, protocol.PUT, b"k", b"v", 0, 0]]


def test_writes_that_are_refused_frame_by_frame_are_sent_again_in_their_order():
    desk = Desk().started()
    for key in "abc":
        desk.put(key)
        desk.flush()
    for sent in desk.take():
        desk.refuse(sent, protocol.OVERLOADED)
    desk.pass_time(0.1)
    assert [body[4] for body in desk.take_one().bodies] == [b"a", b"b", b"c"]


def test_each_user_has_frames_of_its_own():
    calls = [put_call(b"%d" % number, b"", False) for number in range(5)]
    for call, mark in zip(calls, (b"x", b"y", b"x", b"", b"y")):
        call.tag = mark
    frames = [[call.key for call in batch] for batch, _ in split_frames(calls, 0)]
    assert frames == [[b"3"], [b"0", b"2"], [b"1", b"4"]]
