"""The gateway of a node whose clients have keys: each request is judged by the key of its client."""

import logging

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.gateway.admission.lease_renewals import GATHER_SECONDS
from kvstore.gateway.auth.allowed_public_keys import ANSWER_SECONDS, PAUSE_SECONDS, KeyInDoubt, KnownKeys
from kvstore.gateway.auth.audit import PERIOD_SECONDS
from kvstore.gateway.auth.permission_queries import OPERATION, READS_ALL
from kvstore.protocol import put_body, remembered_body, snapshot_requests
from kvstore.protocol.admin import AddMember, Initialise, ListMembers, MoveLeader, encode_admin
from kvstore.protocol.command_checksum import command_checksum
from kvstore.protocol.leases import grant_body, keepalive_body, ownerless_grant_body
from kvstore.protocol.snapshot_requests import Close, Open, encode_snapshot_request
from kvstore.protocol.users import may_body, user_tag_of
from raft.actor_messages import (
    Applied,
    LocalRead,
    Propose,
    Read,
    Refused,
    SpaceChanged,
    TransferLeadership,
)
from raft.snapshot_actor_messages import CloseSnapshot, OpenSnapshot
from tests.unit.kvstore.gateway.lone_gateway import FOLLOWS, KNOWN, LEADS, OK, WEB, Node

PUT = put_body(1, 1, 1, b"k", b"v")
DENIED = msgpack.packb((codes.PERMISSION_DENIED, 'web may not read "/b": it may read /app'))


def users_answer(revision: int) -> bytes:
    """That of a read of users, whose last change is at this revision."""
    answer: bytes = msgpack.packb((codes.OK, 7, revision, 0, ()))
    return answer


def test_bodies_of_a_user_are_marked_and_root_s_are_not() -> None:
    node = Node()
    node.ask(WEB, protocol.WRITE, PUT, PUT)
    assert node.sent(Propose).bodies == [user_tag_of(WEB) + PUT] * 2
    node.ask(WEB, protocol.READ, b"read")
    assert node.sent(Read).bodies == [user_tag_of(WEB) + b"read"]
    node.ask(WEB, protocol.STALE_READ, b"read")
    assert node.sent(LocalRead).bodies == [user_tag_of(WEB) + b"read"]
    node.ask(0, protocol.WRITE, PUT)
    assert node.sent(Propose).bodies == [PUT]


def test_root_acts_for_a_user_and_a_user_for_nobody_else() -> None:
    node = Node()
    node.ask(0, protocol.WRITE, user_tag_of(99) + PUT)
    assert node.sent(Propose).bodies == [user_tag_of(99) + PUT]
    for forged in (user_tag_of(0) + PUT, user_tag_of(99) + PUT, user_tag_of(WEB) + PUT):
        node.ask(WEB, protocol.WRITE, forged, PUT)
        assert node.sent(Propose).bodies == [user_tag_of(WEB), user_tag_of(WEB) + PUT]  # without a command


def test_only_an_operator_is_granted_a_lease_for_no_user() -> None:
    node, grant = Node(), ownerless_grant_body(60, 7)
    node.ask(WEB, protocol.WRITE, grant)
    question = node.sent(Read)
    assert question.bodies == [user_tag_of(WEB) + may_body(OPERATION)]
    node.around.tell(Applied([(question.tickets[0], 0, 1, DENIED)]), actor="applier")
    assert node.answers() == [msgpack.unpackb(DENIED)] and node.around.take(Propose) == []
    node.ask(WEB, protocol.WRITE, grant)
    node.around.tell(Applied([(node.sent(Read).tickets[0], 0, 1, OK)]), actor="applier")
    proposed = node.sent(Propose)
    assert proposed.bodies == [grant_body(0, 0, 0, 60, 7)]
    node.around.tell(Applied([(proposed.tickets[0], 0, 1, OK)]), actor="applier")
    assert node.answers() == [msgpack.unpackb(OK)]
    for bodies in ([grant, PUT], [user_tag_of(0) + grant_body(1, 1, 1, 60, 7)], [user_tag_of(0) + PUT]):
        node.ask(WEB, protocol.WRITE, *bodies)
        assert node.sent(Propose).bodies[0] == user_tag_of(WEB)  # without a command


def test_without_a_user_no_marked_write_comes_into_the_log() -> None:
    for node in (Node(known=None), Node(known=None, has_guard=False)):
        node.ask(0, protocol.WRITE, PUT, user_tag_of(99) + PUT)
        assert node.answers() == [codes.OVERLOADED]


def test_a_node_without_keys_takes_connections_as_they_are() -> None:
    node = Node(has_guard=False)
    node.ask(WEB, protocol.WRITE, PUT)
    assert node.sent(Propose).bodies == [PUT]


@pytest.mark.parametrize("number", [0, WEB])
def test_renewals_are_gathered_whoever_they_are_from(number: int) -> None:
    node = Node()
    mark = user_tag_of(number) if number else b""
    node.ask(number, protocol.WRITE, keepalive_body([0, 1]))
    assert node.sent(Propose).bodies == [mark + keepalive_body([0, 1])]
    node.ask(number, protocol.WRITE, keepalive_body([0, 2]))
    node.ask(0, protocol.WRITE, user_tag_of(99) + keepalive_body([0, 3]))
    assert node.around.take(Propose) == []
    node.around.seconds += GATHER_SECONDS
    node.around.actor.on_deadline()
    node.around.end_turn()
    assert node.sent(Propose).bodies == [
        mark + keepalive_body([0, 2]),
        user_tag_of(99) + keepalive_body([0, 3]),
    ]


def test_at_low_space_the_result_of_a_session_is_asked_for_its_user() -> None:
    node = Node()
    node.around.tell(SpaceChanged(True, 5))
    node.around.happened.clear()
    delete = protocol.delete_body(1, 2, 1, b"k")
    node.ask(WEB, protocol.WRITE, PUT, delete)
    happened = {
        type(message): message.bodies
        for _, message in node.around.happened
        if isinstance(message, Propose | Read)
    }
    refusal = node.around.actor._space_alarm.refusal()  # type: ignore[attr-defined]
    assert happened == {
        Propose: [user_tag_of(WEB) + delete],
        Read: [user_tag_of(WEB) + remembered_body(1, 1, refusal, command_checksum(PUT))],
    }


def test_an_operator_s_request_begins_once_the_user_is_known_to_have_the_right() -> None:
    node = Node()
    for request in (MoveLeader("b"), ListMembers()):
        node.ask(WEB, protocol.ADMIN, encode_admin(request))
        question = node.sent(Read)
        assert question.bodies == [user_tag_of(WEB) + may_body(OPERATION)]
        [ticket] = question.tickets
        node.around.tell(Applied([(ticket, 0, 1, DENIED)]), actor="applier")
        assert node.answers() == [msgpack.unpackb(DENIED)]
    node.ask(WEB, protocol.ADMIN, encode_admin(MoveLeader("b")))
    [ticket] = node.sent(Read).tickets
    node.around.tell(Applied([(ticket, 0, 1, OK)]), actor="applier")
    assert node.sent(TransferLeadership) == TransferLeadership(ticket, "b")
    node.ask(0, protocol.ADMIN, encode_admin(MoveLeader("b")))
    assert node.sent(TransferLeadership).target == "b"


def test_a_request_whose_leader_is_gone_before_it_began_goes_to_the_next_one() -> None:
    node = Node()
    node.ask(WEB, protocol.ADMIN, encode_admin(AddMember("c", "tcp://127.0.0.1:1", False)))
    [ticket] = node.sent(Read).tickets
    node.around.tell(FOLLOWS, Applied([(ticket, 0, 1, OK)]))
    assert node.answers() == [codes.NOT_LEADER]
    node.around.tell(LEADS)
    node.ask(WEB, protocol.ADMIN, encode_admin(MoveLeader("b")))
    [ticket] = node.sent(Read).tickets
    node.around.tell(Refused([ticket], "no_leader", None))
    node.around.tell(Applied([(ticket, 0, 1, OK)]), actor="applier")
    assert node.answers() == [codes.NO_LEADER]


def test_only_root_forms_a_cluster() -> None:
    node = Node()
    node.ask(WEB, protocol.ADMIN, encode_admin(Initialise(bytes(16))))
    assert [result[0] for result in node.answers()] == [codes.PERMISSION_DENIED]
    node.ask(0, protocol.ADMIN, encode_admin(Initialise(bytes(16))))
    assert [result[0] for result in node.answers()] == [codes.CHANGE_REFUSED]  # it has one


def test_a_snapshot_is_for_users_who_may_read_everything() -> None:
    node = Node()
    node.ask(WEB, protocol.SNAPSHOT, encode_snapshot_request(Open(bytes(16))))
    question = node.sent(Read)
    assert question.bodies == [user_tag_of(WEB) + may_body(OPERATION)]  # which is enough to have it taken
    node.around.tell(Applied([(question.tickets[0], 0, 1, DENIED)]), actor="applier")
    question = node.sent(Read)
    assert question.bodies == [user_tag_of(WEB) + may_body(READS_ALL)]
    node.around.tell(Applied([(question.tickets[0], 0, 1, OK)]), actor="applier")
    assert node.sent(OpenSnapshot) == OpenSnapshot(question.tickets[0], bytes(16))
    node.ask(WEB, protocol.SNAPSHOT, encode_snapshot_request(Close(bytes(16))))
    for _ in (OPERATION, READS_ALL):
        question = node.sent(LocalRead)  # also without a leader
        node.around.tell(Applied([(question.tickets[0], 0, 1, DENIED)]), actor="applier")
    assert node.around.take(CloseSnapshot) == []
    node.ask(WEB, protocol.SNAPSHOT, encode_snapshot_request(snapshot_requests.Read(bytes(16), 0)))
    assert node.sent(LocalRead).bodies == [user_tag_of(WEB) + may_body(READS_ALL)]


def test_the_guard_is_told_which_keys_are_known() -> None:
    node = Node()
    assert node.guard.told == [KNOWN]


def test_a_key_is_unknown_once_this_node_has_applied_what_was_committed_when_somebody_came() -> None:
    node = Node()
    node.around.tell(KeyInDoubt())
    question = node.sent(Read)
    assert node.guard.told == [KNOWN]
    node.around.tell(Applied([(question.tickets[0], 0, 1, users_answer(9))]), actor="applier")
    assert node.guard.told == [KNOWN, "current"]
    node.around.tell(KeyInDoubt())  # strangers may come in crowds
    assert node.around.take(Read) == []
    node.around.seconds += PAUSE_SECONDS
    node.around.actor.on_deadline()
    node.around.end_turn()
    assert node.sent(Read).tickets != question.tickets


def test_a_gateway_asks_again_while_there_is_no_leader_or_news_of_users_are_missing() -> None:
    node = Node()
    node.around.tell(KeyInDoubt())
    tickets = []
    for answer in (None, users_answer(10)):
        [ticket] = node.sent(Read).tickets
        tickets.append(ticket)
        if answer is None:
            node.around.tell(Refused([ticket], "no_leader", None))
        else:
            node.around.tell(Applied([(ticket, 0, 1, answer)]), actor="applier")
        node.around.seconds += ANSWER_SECONDS
        node.around.actor.on_deadline()
        node.around.end_turn()
    news = KnownKeys(10, [], [])
    node.around.tell(news)
    late = Applied([(ticket, 0, 1, users_answer(10)) for ticket in tickets])
    node.around.tell(late, actor="applier")  # of reads that began too early to count
    assert node.guard.told == [KNOWN, news]
    [ticket] = node.sent(Read).tickets
    node.around.tell(Applied([(ticket, 0, 1, users_answer(10))]), actor="applier")
    assert node.guard.told == [KNOWN, news, "current"]


def test_the_audit_log_has_refusals_and_what_operators_did(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "assent.audit")
    node = Node()
    node.ask(WEB, protocol.READ, b"read", b"read")
    [ticket] = node.sent(Read).tickets
    node.around.tell(Applied([(ticket, 0, 2, OK + DENIED)]), actor="applier")
    node.ask(WEB, protocol.ADMIN, encode_admin(MoveLeader("a")))
    [ticket] = node.sent(Read).tickets
    node.around.tell(Applied([(ticket, 0, 1, OK)]), actor="applier")
    node.ask(0, protocol.ADMIN, encode_admin(ListMembers()))
    refused, operated = [record.getMessage() for record in caplog.records if record.name == "assent.audit"]
    assert (
        refused == "event=refused count=1 reason='web may not read \"/b\": it may read /app' who='web/host-a'"
    )
    assert operated == "event=operated who='web/host-a' request=MoveLeader(target='a') outcome=ok"


def test_many_refusals_are_counted_and_few_written(caplog: pytest.LogCaptureFixture) -> None:
    node = Node()
    for _ in range(100):
        node.ask(WEB, protocol.READ, b"read")
        [ticket] = node.sent(Read).tickets
        node.around.tell(Applied([(ticket, 0, 1, DENIED)]), actor="applier")
    assert len(caplog.records) == 10
    node.around.seconds += PERIOD_SECONDS
    node.ask(WEB, protocol.READ, b"read")
    [ticket] = node.sent(Read).tickets
    node.around.tell(Applied([(ticket, 0, 1, DENIED)]), actor="applier")
    assert caplog.records[-1].getMessage().endswith("omitted=90")


def test_a_value_that_looks_like_a_refusal_is_none(caplog: pytest.LogCaptureFixture) -> None:
    found = msgpack.packb((codes.OK, 7, 1, False, [(b"k", DENIED * 50, 1, 1, 1, 0)]))
    node = Node()
    for results in ([found], [found, found], [found, DENIED, found, DENIED]):
        node.ask(WEB, protocol.READ, *[b"read"] * len(results))
        [ticket] = node.sent(Read).tickets
        node.around.tell(Applied([(ticket, 0, len(results), b"".join(results))]), actor="applier")
    [line] = caplog.messages
    assert " count=2 " in line
