"""How long a client waits for a silent node before it turns to others, which may be as busy."""

import pytest

from kvstore.client.engine.timeouts import DEAD_SECONDS, MAX_IDLE_SEARCH_SECONDS, SLOW_SECONDS
from kvstore.client.ops.kv import status_call
from kvstore.protocol import OK, STATUS
from tests.unit.kvstore.client.fake_wire import Desk, Sent, endpoint_of


def test_a_node_that_takes_the_connection_is_waited_for_and_not_for_ever() -> None:
    """Thousands of new clients that turn to the other nodes, too, would only keep all of them busy."""
    desk = Desk()
    desk.put()
    desk.flush()
    desk.connect("a")
    desk.pass_time(2.9)
    assert desk.wire.opened == [endpoint_of("a")]
    desk.pass_time(1.0)
    assert {endpoint_of(name) for name in "abc"} == set(desk.wire.opened)


def test_a_busy_node_keeps_the_place_of_a_new_client() -> None:
    """A second connection to the same node would be a second handshake, and answered after all others."""
    desk = Desk()
    desk.get(seconds=100.0)
    desk.flush()
    desk.connect("a")
    connection = desk.connection("a")
    for _ in range(28):
        desk.pass_time(0.1)
        if desk.connection("b") and desk.wire.opened[-1] == endpoint_of("b"):
            desk.connect("b")
    assert desk.connection("a") == connection
    assert len([probe for probe in desk.take(STATUS) if desk.name_of(probe) == "a"]) <= 2


def test_a_node_that_was_late_to_greet_may_be_as_late_with_its_first_answer() -> None:
    desk = Desk()
    desk.get(seconds=100.0)
    desk.flush()
    desk.connect("a")
    desk.pass_time(0.9)
    desk.greet("a")
    desk.pass_time(4.5)
    assert desk.wire.opened == [endpoint_of("a")]
    desk.pass_time(2.0)
    assert set(desk.wire.opened) > {endpoint_of("a")}


def test_a_process_that_is_held_up_does_not_take_that_for_the_silence_of_a_node() -> None:
    """Nor does it wait forever, if each round of its loop takes as long."""
    desk = Desk()
    desk.put(seconds=100.0)
    desk.flush()
    began = desk.now
    while len(desk.wire.opened) == 1:
        desk.now = max(desk.now, desk.core.next_deadline() or 0.0) + 0.5
        desk.core.on_time(desk.now)
    assert 2.0 < desk.now - began < 4.0


@pytest.mark.parametrize("greeting_seconds", [0.2, 0.9])
def test_a_node_that_hangs_after_a_late_greeting_costs_no_call(greeting_seconds: float) -> None:
    desk = Desk()
    desk.get()
    desk.flush()
    desk.connect("a")
    desk.pass_time(greeting_seconds)
    desk.greet("a")
    desk.pass_time(4.5 - greeting_seconds)
    assert set(desk.wire.opened) > {endpoint_of("a")}
    assert not desk.finished


@pytest.mark.parametrize("round_seconds", [0.3, 0.8, 1.3])
def test_a_busy_process_leaves_a_leader_that_hangs_within_one_call(round_seconds: float) -> None:
    desk = Desk().started()
    call = desk.get()
    desk.flush()
    while not call.done and len(desk.wire.opened) == 1:
        desk.now += round_seconds
        desk.core.on_time(desk.now)
    assert not call.done


def test_a_short_call_does_not_end_the_patience_with_others() -> None:
    """Such as the renewal of a lease, while the loop is busy."""
    desk = Desk().started()
    desk.get(seconds=60.0)
    desk.flush()
    connection, began = desk.connection("a"), desk.now
    while desk.connection("a") == connection:
        desk.submit(status_call(), 1.5)
        desk.now += 1.0
        desk.core.on_time(desk.now)
    assert desk.now - began > 6.0


def test_an_old_delay_is_forgotten_while_nobody_waits() -> None:
    desk = Desk().started()
    desk.get(seconds=30.0)
    desk.flush()
    desk.now += 2.5  # the loop is held up
    desk.core.on_time(desk.now)
    desk.reply(desk.take_one(), [OK, 2, 0, False, []])
    desk.pass_time(10.0)
    desk.lose("a")
    desk.pass_time(0.5)
    assert {endpoint_of(name) for name in "abc"} == set(desk.wire.opened)


def test_a_timer_that_is_a_little_late_does_not_delay_the_search_for_a_leader() -> None:
    desk = Desk().started()
    desk.get(seconds=60.0)
    desk.flush()
    desk.now = (desk.core.next_deadline() or 0.0) + 0.05
    desk.core.on_time(desk.now)
    desk.lose("a")
    assert {endpoint_of(name) for name in "abc"} == set(desk.wire.opened)


def test_a_client_is_not_patient_for_long_after_its_machine_was_suspended() -> None:
    desk = Desk()
    desk.get(seconds=10_000.0)
    desk.flush()
    desk.connect("a")
    desk.now += 3600.0
    desk.greet("a")
    desk.core.on_time(desk.now)
    desk.pass_time(15.0)
    assert set(desk.wire.opened) > {endpoint_of("a")}


def test_a_crowd_that_waits_for_the_leader_does_not_keep_the_others_busy() -> None:
    """The leader is full, or has thousands of new clients to answer."""
    desk = Desk()
    call = desk.put(seconds=100.0)
    desk.flush()
    desk.leader = "b"
    desk.join("a")
    to_leader: list[Sent] = []

    def questions(seconds: float) -> int:
        count = 0
        for _ in range(int(seconds / 0.01)):
            desk.pass_time(0.01)
            for probe in desk.take(STATUS):
                if desk.name_of(probe) == "a":
                    count += 1
                    desk.reply(probe, [OK, desk.status("a")])
                else:
                    to_leader.append(probe)
        return count

    assert questions(2.0) <= 10
    assert desk.wire.opened == [endpoint_of(name) for name in "ab"]
    assert questions(10.0) <= 10.0 / MAX_IDLE_SEARCH_SECONDS * 1.5
    desk.connect("b")
    desk.reply(to_leader[0], [OK, desk.status("b")])  # a client that is let in is served at once
    sent = desk.take_one()
    assert desk.name_of(sent) == "b" and not call.done


def test_a_busy_node_is_asked_less_and_less_often() -> None:
    desk = Desk("a")
    desk.put(seconds=100.0)
    desk.flush()
    desk.connect("a")
    desk.pass_time(0.9)
    assert len(desk.take(STATUS)) <= 3
    desk = Desk().started()
    desk.put(seconds=100.0)
    desk.flush()
    desk.pass_time(2.9)  # then the link is given up
    assert len([probe for probe in desk.take(STATUS) if desk.name_of(probe) == "a"]) <= 5


def test_a_silent_link_is_given_up_while_others_answer() -> None:
    """Half open; the leader is still the leader, and is reached by a new connection."""
    desk = Desk().started()
    call = desk.put()
    desk.flush()
    sent = desk.take_one()
    old = desk.connection("a")
    for _ in range(120):
        desk.pass_time(0.01)
        for name in "bc":
            if desk.connection(name):
                desk.connect(name)
        for probe in desk.take(STATUS):
            if probe.connection != old and probe.connection in desk.wire.endpoints:
                desk.core.failover.on_connected(probe.connection, desk.now)
                desk.reply(probe, [OK, desk.status(desk.name_of(probe))])
    assert desk.connection("a") not in (0, old)
    again = desk.take_one()
    assert again.connection == desk.connection("a")
    assert again.bodies == sent.bodies
    assert not call.done
    desk.receive(old, b"whatever")


def test_a_busy_leader_is_waited_for_longer() -> None:
    """It was late before. On a new connection the call would wait behind those of all other clients."""
    desk = Desk().started()
    desk.put()
    desk.flush()
    sent = desk.take_one()
    desk.pass_time(SLOW_SECONDS + 0.1)
    desk.reply(sent, [OK, 2, None])
    old = desk.connection("a")
    desk.put()
    desk.flush()
    silent_seconds = 0.0
    while desk.connection("a") == old:
        desk.pass_time(0.1)
        silent_seconds += 0.1
        for name in "bc":
            if desk.connection(name):
                desk.connect(name)
        for probe in desk.take(STATUS):
            if probe.connection != old and probe.connection in desk.wire.endpoints:
                desk.core.failover.on_connected(probe.connection, desk.now)
                desk.reply(probe, [OK, desk.status(desk.name_of(probe))])
    assert DEAD_SECONDS <= silent_seconds < DEAD_SECONDS + 0.5


def test_a_large_answer_on_a_slow_way_comes_in_the_end() -> None:
    """It is silent until all of it is there, 3.5 s each time, and answers of others come meanwhile."""
    desk = Desk().started()
    call = desk.get(seconds=30.0)
    desk.flush()
    due: list[tuple[float, Sent]] = []
    connected = {desk.connection("a")}
    for _ in range(1000):
        for name in "abc":
            if (connection := desk.connection(name)) not in connected:
                connected.add(connection)
                desk.connect(name)
        due += [(desk.now, sent) for sent in desk.take(STATUS)]
        due += [(desk.now + 3.5, sent) for sent in desk.take()]
        for at, sent in [each for each in due if each[0] <= desk.now]:
            due.remove((at, sent))
            if sent.connection not in desk.wire.endpoints:
                continue  # given up meanwhile
            is_busy = any(other.connection == sent.connection for _, other in due if other.kind != STATUS)
            if sent.kind != STATUS:
                desk.reply(sent, [OK, 2, 0, False, []])
            elif is_busy:
                due.append((desk.now + 0.1, sent))  # behind the large one
            else:
                desk.reply(sent, [OK, desk.status(desk.name_of(sent))])
        if call.done:
            break
        desk.pass_time(0.01)
    assert call.done and call.error is None
    assert desk.core.counters["silent_links"] == 1


def test_a_slow_but_living_leader_is_waited_for() -> None:
    desk = Desk("a").started()
    call = desk.put(seconds=10.0)
    desk.flush()
    sent = desk.take_one()
    for _ in range(60):
        desk.pass_time(0.1)
        for probe in desk.take(STATUS):
            desk.reply(probe, [OK, desk.status("a")])
    assert desk.take() == []
    desk.reply(sent, [OK, 3, None])
    assert call.value == (3, None)
