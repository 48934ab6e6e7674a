"""A node is judged by its progress, however short the deadlines of the calls are."""

import pytest

from kvstore.client import State
from kvstore.protocol import DEADLINE_EXCEEDED, NO_LEADER, OK, READ, STALE_READ, STATUS
from tests.unit.kvstore.client.fake_wire import Desk

NOTHING = [OK, 2, 0, False, []]


def run(desk, seconds, *, hung="", stuck="", refusing=""):
    """Nodes that are `hung` answer nothing, and those that are `stuck` only probes."""
    for _ in range(round(seconds / 0.01)):
        desk.flush()
        for sent in desk.take(STATUS, READ, STALE_READ):
            name = desk.name_of(sent)
            if name in hung or sent.connection not in desk.wire.endpoints:
                continue
            if sent.kind == STATUS:
                desk.reply(sent, [OK, desk.status(name)])
            elif name in refusing:
                desk.refuse(sent, NO_LEADER)
            elif name not in stuck:
                desk.reply(sent, *[NOTHING] * len(sent.bodies))
        desk.pass_time(0.01)


def last_of_gets(desk, deadline_seconds, *, gap_seconds=0.0, is_local=False, **faults):
    """Reads for five seconds. Between its calls, a blocking client does nothing."""
    until = desk.now + 5
    while desk.now < until:
        call = desk.get(seconds=deadline_seconds, is_local=is_local)
        while not call.done:
            run(desk, 0.01, **faults)
        desk.now += gap_seconds
    return call


@pytest.mark.parametrize("is_local", [False, True])
@pytest.mark.parametrize("gap_seconds", [0.0, 0.7])
@pytest.mark.parametrize("deadline_seconds", [0.05, 0.25, 1.0])
def test_a_hung_leader_is_left(deadline_seconds, gap_seconds, is_local):
    desk = Desk().started()
    desk.leader, desk.term = "b", 2
    call = last_of_gets(desk, deadline_seconds, gap_seconds=gap_seconds, is_local=is_local, hung="a")
    assert call.error is None and desk.state() is State.CONNECTED


@pytest.mark.parametrize("reads_near", [False, True])
def test_a_follower_that_answers_only_probes_is_left(reads_near):
    desk = Desk()
    desk.leader, desk.core.links.reads_near = "b", reads_near
    last_of_gets(desk, 0.05)
    assert last_of_gets(desk, 0.05, stuck="a").error is None


@pytest.mark.parametrize("reads_near", [False, True])
def test_a_local_read_with_a_long_deadline_leaves_a_hung_follower(reads_near):
    desk = Desk()
    desk.leader, desk.core.links.reads_near = "b", reads_near
    last_of_gets(desk, 0.05, is_local=True)
    call = desk.get(seconds=60.0, is_local=True)
    run(desk, 2.0, hung="a")
    assert call.done and call.error is None


@pytest.mark.parametrize("fault", ["hung", "refusing"])
@pytest.mark.parametrize("deadline_seconds", [0.05, 1.0, 5.0])
def test_an_outage_is_told_once(fault, deadline_seconds, caplog):
    desk = Desk().started()
    desk.core.state_changes.clear()
    last_of_gets(desk, deadline_seconds, **{fault: "abc"})
    assert list(desk.core.state_changes) == [State.SUSPENDED]
    for name in "abc":
        desk.connect(name)
    assert last_of_gets(desk, deadline_seconds).error is None
    assert list(desk.core.state_changes) == [State.SUSPENDED, State.CONNECTED]
    assert [line.split()[0] for line in caplog.messages] == ["event=cluster_lost", "event=cluster_recovered"]


@pytest.mark.parametrize(("seconds", "told"), [(3.0, []), (60.0, ["cluster_lost", "cluster_recovered"])])
def test_a_server_logs_only_an_outage_that_lasts_even_if_nobody_calls(seconds, told, caplog, monkeypatch):
    monkeypatch.setattr("kvstore.client.logger.quiet_outage_seconds", 5.0)
    desk = Desk().started()
    for name in "abc":
        desk.lose(name)
    assert desk.core.state is State.SUSPENDED
    for _ in range(int(seconds * 10)):
        assert desk.core.next_deadline() is not None
        desk.pass_time(0.1)
    for name in "abc":
        desk.connect(name)
    assert last_of_gets(desk, 1.0).error is None
    assert [line.split()[0].removeprefix("event=") for line in caplog.messages] == told


def test_a_program_that_waits_for_the_state_before_it_calls_again_does_not_wait_for_ever():
    desk = Desk().started()
    last_of_gets(desk, 0.25, refusing="abc")
    run(desk, 4.0)
    assert desk.state() is State.CONNECTED and desk.core.next_deadline() is None


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_late_answer_is_not_held_against_a_node_after_a_rest(is_refused):
    desk = Desk().started()
    desk.get(seconds=0.05)
    desk.flush()
    desk.pass_time(0.2)
    sent = desk.take_one()
    desk.refuse(sent, DEADLINE_EXCEEDED) if is_refused else desk.reply(sent, NOTHING)
    desk.pass_time(3600.0)
    desk.get()
    desk.flush()
    desk.pass_time(0.25)
    assert desk.connection("a") == sent.connection
