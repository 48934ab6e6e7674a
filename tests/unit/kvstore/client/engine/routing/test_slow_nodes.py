"""A node that answers late still serves its clients, and a dead one is still left."""

import pytest
from msgpack import packb

from kvstore.client import State
from kvstore.client.engine.timeouts import BUSY_SECONDS, DEAD_SECONDS
from kvstore.client.engine.watching.manager import WatchPhase
from kvstore.client.ops.kv import get_call
from kvstore.protocol import OK, READ, STALE_READ, STATUS, WATCH_SILENCE_SECONDS, encode_results
from kvstore.protocol.channels import CHANNEL_BYTE, reply_head
from tests.unit.kvstore.client.fake_wire import Desk, endpoint_of
from tests.unit.kvstore.watch.watch_desk import WatchDesk

NOT_FOUND = [OK, 2, 0, False, []]


def given_up(seconds=25.0):
    """Returns a desk whose only node has been silent for too long, the put that waits, and its frame."""
    desk = Desk("a").started()
    call = desk.put(seconds=seconds)
    desk.flush()
    sent = desk.take_one()
    desk.pass_time(DEAD_SECONDS + 0.5)
    assert desk.connection("a") != sent.connection and desk.state() is State.SUSPENDED
    return desk, call, sent


def test_an_answer_counts_although_its_connection_was_given_up():
    desk, call, sent = given_up()
    desk.reply(sent, [OK, 3, None])
    assert call.done and call.error is None
    assert list(desk.wire.endpoints) == [sent.connection], "the new handshake has ended"
    assert desk.state() is State.CONNECTED


def test_a_call_is_not_sent_again_when_its_connection_returns():
    desk, call, sent = given_up()
    probe = next(each for each in reversed(desk.take(STATUS)) if each.connection == sent.connection)
    desk.reply(probe, [OK, desk.status("a")])
    assert desk.take() == [] and not call.done
    desk.reply(sent, [OK, 3, None])
    assert call.done and call.error is None


def test_the_old_connection_is_closed_if_the_new_one_answers_first():
    desk, _, sent = given_up()
    desk.join("a")
    assert list(desk.wire.endpoints) == [desk.connection("a")] != [sent.connection]
    assert desk.take_one().bodies == sent.bodies


def test_the_old_connection_is_closed_once_another_node_leads():
    desk = Desk().started()
    desk.put(seconds=25.0)
    desk.flush()
    sent = desk.take_one()
    desk.pass_time(DEAD_SECONDS + 0.5)
    desk.term, desk.leader = 2, "b"
    desk.join("b")
    assert sent.connection not in desk.wire.endpoints
    assert desk.name_of(desk.take_one()) == "b"


def test_a_closed_client_leaves_no_old_connection_open():
    desk, _, _ = given_up()
    desk.core.close()
    assert desk.wire.endpoints == {}


def test_a_renewal_counts_that_expired_while_its_connection_was_given_up():
    desk, call, sent = given_up(seconds=DEAD_SECONDS + 1)
    late = []
    call.on_late = late.append
    desk.pass_time(1.0)
    assert call.error is not None
    desk.reply(sent, [OK, 3, None])
    assert len(late) == 1


def test_a_handshake_counts_however_often_it_was_begun_anew():
    desk = Desk("a")
    desk.get(seconds=60.0)
    desk.flush()
    first = desk.connection("a")
    desk.pass_time(15.0)
    assert desk.core.counters["redials"] == 3 and len(desk.wire.endpoints) == 2
    desk.core.failover.on_connected(first, desk.now)
    desk.greet("a")
    assert desk.take_one().connection == first
    assert list(desk.wire.endpoints) == [first]


def near_a_follower():
    """Returns a desk that reads at the follower a, and is also connected to the leader b."""
    desk = Desk()
    desk.leader, desk.core.links.reads_near = "b", True
    desk.put()
    desk.flush()
    desk.join("a")
    desk.join("b")
    desk.reply(desk.take_one(), [OK, 1, 7])
    desk.reply(desk.take_one(), [OK, 2, None])
    return desk


def test_the_answer_of_a_slow_follower_counts_although_the_leader_was_asked_meanwhile():
    desk = near_a_follower()
    call = desk.get()
    desk.flush()
    desk.pass_time(1.7)
    first, second = desk.take(READ)
    assert (desk.name_of(first), desk.name_of(second)) == ("a", "b")
    desk.reply(first, NOT_FOUND)
    assert call.done and call.error is None
    desk.reply(second, NOT_FOUND)
    assert desk.finished.count(call) == 1 and desk.core.outstanding == 0


def test_a_local_read_is_sent_to_a_slow_node_once():
    desk = near_a_follower()
    desk.get(is_local=True)
    desk.flush()
    desk.pass_time(2.0)
    assert len(desk.take(STALE_READ)) == 1


def test_an_answer_that_nobody_was_reading_does_not_make_its_node_slow():
    """A blocking client reads nothing between its calls."""
    desk = Desk().started()
    [link, *_] = desk.core.links.all
    desk.core.links.probe(link, desk.now)
    desk.now += 4.0
    desk.greet("a")
    assert link.health.lag_seconds(desk.now) == 0.0


def stall(desk, seconds):
    """Time passes for the client, and no node sends anything."""
    for _ in range(round(seconds / 0.05)):
        desk.now += 0.05
        desk.watches.on_time(desk.now)
        desk.core.on_time(desk.now)


def test_a_watch_stays_while_all_nodes_stall():
    desk = WatchDesk()
    watch = desk.established()
    subscriber = watch.subscriber
    stall(desk, 5.0)
    desk.run(1.0)
    revision = desk.store("/after")
    assert desk.revisions(watch) == [revision]
    assert watch.subscriber is subscriber and desk.core.counters["watch_moves"] == 0


def test_a_watch_leaves_a_silent_node_at_once_if_another_one_is_quick():
    desk = WatchDesk()
    watch = desk.established()
    desk.mute = {"a"}
    desk.run(WATCH_SILENCE_SECONDS + 0.3)
    assert desk.place_of(watch) != "a" and watch.phase is WatchPhase.STREAMING


def test_a_client_that_only_watches_replaces_a_dead_connection():
    desk = WatchDesk("a")
    watch = desk.established()
    dead, desk.known = {desk.connection("a"), watch.subscriber.connection}, {}
    stall(desk, 5.0)
    desk.wire.sent = [sent for sent in desk.wire.sent if sent.connection not in dead]
    desk.run(1.0)
    revision = desk.store("/after")
    assert desk.revisions(watch) == [revision]
    assert not dead & desk.wire.endpoints.keys()


def probe_of(desk, connection):
    return next(each for each in desk.wire.sent if (each.kind, each.connection) == (STATUS, connection))


def stalled_once(seconds):
    """Returns a desk whose only node has just answered a put and a probe after this stall."""
    desk = Desk("a").started()
    desk.take(STATUS)
    desk.put(seconds=25.0)
    desk.flush()
    sent = desk.take_one()
    desk.pass_time(seconds)
    probes = [each for each in desk.take(STATUS) if each.connection == sent.connection]
    desk.reply(sent, [OK, 3, None])
    for probe in probes:
        desk.reply(probe, [OK, desk.status("a")])
    return desk


def test_one_stall_does_not_make_a_client_wait_longer_for_a_dead_connection():
    desk = stalled_once(2.8)
    connection = desk.connection("a")
    desk.put(seconds=25.0)
    desk.flush()
    desk.pass_time(DEAD_SECONDS + 0.2)
    assert desk.connection("a") != connection


def test_one_stall_does_not_slow_the_search_for_a_leader():
    desk = stalled_once(0.9)
    assert desk.core.links.all[0].may_probe(desk.now)


def test_a_quick_answer_ends_the_patience_with_a_connection_that_had_returned():
    desk = stalled_once(5.0)
    [link] = desk.core.links.all
    assert link.connection.kept_until > desk.now
    desk.put()
    desk.flush()
    desk.reply(desk.take_one(), [OK, 4, None])
    assert link.connection.kept_until < desk.now and link.health.lag_seconds(desk.now) == 0.0


def test_writes_keep_their_order_if_their_connection_returns_and_its_node_is_deposed():
    desk = Desk().started()
    desk.take(STATUS)
    desk.put("first", seconds=25.0)
    desk.flush()
    sent = desk.take_one()
    desk.pass_time(DEAD_SECONDS + 0.5)
    desk.put("second", seconds=25.0)
    desk.core.backoff.hold_back(desk.now)  # so the second one stays in its queue
    desk.leader = None
    desk.reply(probe_of(desk, sent.connection), [OK, desk.status("a")])
    desk.core.backoff.let_go()
    desk.term, desk.leader = 2, "b"
    desk.pass_time(0.0)
    desk.join("b")
    assert [b"first" in body for body in desk.take_one().bodies] == [True, False]


def relaying():
    """Returns a desk that reaches only b, its link to b, and a link to a that passes through b."""
    desk = Desk("b")
    desk.wire.send = lambda connection, frame: True  # the desk cannot read the frames of channels
    links = desk.core.links
    desk.core.failover.start(desk.now)
    desk.connect("b")
    [relay] = links.all
    desk.receive(
        relay.connection.number, encode_results(1, 1, packb([OK, desk.status("b") | {"watch_id": 7}]))
    )
    relayed = links.relayed.link_to("a")
    links.open(relayed, desk.now, relay)
    return desk, relay, relayed


def test_a_channel_that_has_ended_is_not_opened_again():
    desk, relay, relayed = relaying()
    links, channel = desk.core.links, relayed.connection.number
    links.suspected.keep(relayed, desk.now)
    links.close(relayed)
    desk.receive(relay.connection.number, reply_head(channel))
    links.open(relayed, desk.now, relay)
    assert relayed.connection.number > channel


def test_a_dead_connection_gives_way_to_a_slow_handshake():
    desk, _, sent = given_up(seconds=60.0)
    second = desk.connection("a")
    desk.core.links.all[0].is_advertised = True
    desk.pass_time(12.0)
    assert second in desk.wire.endpoints and sent.connection not in desk.wire.endpoints


def test_a_watch_leaves_a_node_that_stalls_again_and_again():
    desk, places = WatchDesk(), []
    watch = desk.established()
    for _ in range(3):
        desk.renew_streams("a")
        desk.run(0.05)
        desk.mute = {"a"}
        desk.run(1.8)
        desk.mute = set()
        places.append(desk.place_of(watch))
    assert places[:2] == ["a", "a"] and places[2] != "a"


@pytest.mark.parametrize(("seconds", "moves"), [(1.8, 0), (WATCH_SILENCE_SECONDS + 0.4, 1)])
def test_short_stalls_do_not_make_a_watch_start_over_at_the_only_node(seconds, moves):
    desk = WatchDesk("a")
    desk.established()
    for silence_seconds in 1.8, 1.8, 1.8, seconds:
        desk.renew_streams("a")
        desk.run(0.05)
        desk.mute = {"a"}
        desk.run(silence_seconds)
        desk.mute = set()
    assert desk.core.counters["watch_moves"] == moves


def test_a_watch_stays_if_all_nodes_stall_again_and_again():
    desk = WatchDesk()
    watch = desk.established()
    for _ in range(8):
        stall(desk, 1.6)
        desk.run(0.02)
    assert desk.place_of(watch) == "a" and desk.core.counters["watch_moves"] == 0


@pytest.mark.parametrize("is_balancer", [True, False])
def test_a_watch_connects_to_its_balancer_anew_if_the_node_answers_only_probes(is_balancer):
    desk = WatchDesk("a")
    send = desk.wire.send
    desk.wire.send = lambda connection, frame: frame.startswith(CHANNEL_BYTE) or send(connection, frame)
    status = desk.status
    changes = {"watch_id": 7} | ({"client_endpoint": "tcp://hidden:1"} if is_balancer else {})
    desk.status = lambda name: status(name) | changes
    desk.watch()  # its port never names the node, so the watch takes a channel, in which nothing comes
    desk.run(0.1)
    first = desk.connection("a")
    desk.run(3 * WATCH_SILENCE_SECONDS)
    assert desk.core.counters["watch_channels"]
    assert (first not in desk.wire.endpoints) is is_balancer


def test_a_link_counts_as_used_for_a_while_after_it_has_relayed_an_answer():
    desk, relay, relayed = relaying()
    links, relayed.health.served_at = desk.core.links, desk.now
    assert links.relayed.has_carried_answers(relay, desk.now + BUSY_SECONDS / 2)
    assert not links.relayed.has_carried_answers(relay, desk.now + 2 * BUSY_SECONDS)


def test_a_call_to_one_endpoint_begins_a_silent_handshake_anew_and_keeps_the_old_one():
    desk = Desk().started()
    call = get_call("k", "local")
    call.pinned = desk.core.links.pin(endpoint_of("b"))
    call.pinned.is_advertised = True
    desk.submit(call, 60.0)
    desk.flush()
    first = desk.connection("b")
    desk.pass_time(BUSY_SECONDS + 0.5)
    assert desk.connection("b") != first and first in desk.wire.endpoints
