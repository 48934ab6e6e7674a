"""Calls of kind WAIT: where they go, what they do not count for, and how a dead node is noticed."""

from kvstore import protocol
from kvstore.base.codes import WAIT
from kvstore.client.engine.timeouts import DEAD_SECONDS, QUIET_SECONDS
from kvstore.client.ops.call import OldTurn, read_call
from kvstore.protocol.locks import HELD, turn_body
from tests.unit.kvstore.client.fake_wire import Desk


class Waiting(Desk):
    def wait(self):
        call = self.submit(read_call(turn_body(b"/l", 0, 1, 2, 60_000), tuple, WAIT), 66.0)
        self.flush()
        return call


def test_a_wait_goes_to_the_leader_even_if_reads_are_near():
    desk = Waiting("ba")
    desk.core.links.reads_near = True
    call = desk.wait()
    desk.join("b")
    assert desk.take(WAIT) == []
    desk.join("a")
    [sent] = desk.take(WAIT)
    assert desk.name_of(sent) == "a"
    desk.reply(sent, [protocol.OK, 9, HELD])
    assert (call.done, call.error, desk.core.revision) == (True, None, 9)


def test_waits_leave_room_for_the_calls_of_the_program():
    desk = Waiting(max_outstanding=1).started()
    for _ in range(40):
        desk.wait()
    desk.put()
    desk.flush()
    assert (len(desk.take(WAIT)), desk.take_one().kind) == (40, protocol.WRITE)


def test_a_quiet_node_keeps_its_waits_while_it_answers_probes():
    desk = Waiting().started()
    call, connection = desk.wait(), desk.connection("a")
    desk.wire.sent.clear()
    for _ in range(10):
        desk.pass_time(QUIET_SECONDS + 0.05)
        desk.greet("a")
    assert [each.kind for each in desk.wire.sent] == [protocol.STATUS] * 10
    assert not call.done and desk.connection("a") == connection
    desk.pass_time(QUIET_SECONDS + DEAD_SECONDS + 0.3)
    assert desk.connection("a") != connection


def test_a_turn_that_may_have_lain_unread_is_not_believed():
    """The program was frozen, and somebody may have taken its place away since."""
    desk = Waiting().started()
    calls = desk.wait(), desk.wait()
    desk.now += 3
    for sent in desk.take(WAIT):
        desk.reply(sent, [protocol.OK, 9, HELD])
    assert [type(call.error) for call in calls] == [OldTurn, OldTurn]
    call = desk.wait()
    desk.now += 1
    desk.reply(*desk.take(WAIT), [protocol.OK, 9, HELD])
    assert (call.done, call.error) == (True, None)


def test_a_wait_stays_queued_without_a_leader_and_moves_to_the_next():
    desk = Waiting().started()
    desk.wait()
    desk.take(WAIT)
    desk.leader, desk.term = None, 2
    desk.lose("a")
    desk.pass_time(0.1)
    desk.join("b")
    desk.pass_time(0.2)
    assert desk.take(WAIT) == []
    desk.leader = "b"
    desk.greet("b")
    assert [desk.name_of(each) for each in desk.take(WAIT)] == ["b"]
