"""The gateway at home passes on to those in other processes what is theirs, and what all have to know."""

from __future__ import annotations

from typing import Any
from unittest.mock import ANY

import msgpack
import pytest

from actors import Address, Codec
from kvstore import protocol, protocol_codes
from kvstore.gateway.allowed_public_keys import KeyInDoubt, KnownKeys
from kvstore.gateway.gateway_actor import CLIENT_PORT
from kvstore.gateway.peers import Announce, StorageRefused
from kvstore.gateway.pending_requests import HANDOVER_TICKET
from kvstore.gateway.space_alarm import SpaceNotice
from kvstore.gateway.workers import (
    MOST_SILENT_SECONDS,
    TICKET_BITS,
    AskNews,
    GatewayLost,
    HomeGateway,
    Measured,
    Overheard,
    ProcessEnded,
    WorkerGateway,
    register_worker_messages,
)
from raft import Configuration
from raft.actor_messages import (
    Abandoned,
    Applied,
    ChangeRefused,
    MembershipChanged,
    Propose,
    QueryStatus,
    Read,
    Reason,
    Refused,
    RoleChanged,
    StatusReport,
    TransferLeadership,
)
from tests.raft.lone_actor import Surroundings

ANNOUNCE = Announce("tcp://127.0.0.1:1", "tcp://127.0.0.1:2", "tcp://127.0.0.1:3", 7)
ABOUT: dict[str, Any] = {"announce": ANNOUNCE, "storage_id": 5, "about": {}}
ONE, TWO = 1 << TICKET_BITS, 2 << TICKET_BITS
MEMBERS = MembershipChanged(1, Configuration({"a", "b"}).encode(), True, False)
LEADS = RoleChanged("leader", 3, "a")


class NotingGuard:
    """Keeps what it is told."""

    def __init__(self) -> None:
        self.told: list[KnownKeys | str] = []

    def follow_users(self, known: KnownKeys) -> None:
        self.told.append(known)

    def note_current(self) -> None:
        self.told.append("current")


def users_answer(revision: int) -> bytes:
    """That of a read of users, whose last change is at this revision."""
    answer: bytes = msgpack.packb((protocol_codes.OK, 7, revision, 0, ()))
    return answer


def home(guard: NotingGuard | None = None) -> Surroundings:
    around = Surroundings(HomeGateway(vitals=lambda: {"pid": 1}, guard=guard, **ABOUT))
    around.start()
    around.happened.clear()
    return around


def worker(number: int = 1) -> Surroundings:
    around = Surroundings(WorkerGateway(number, **ABOUT))
    around.start()
    return around


def sent(around: Surroundings) -> list[tuple[str, object]]:
    """By receiving actor of the own node, since the last call."""
    happened = [each for each in around.happened if isinstance(each[0], Address)]
    around.happened.clear()
    return [(to.actor, message) for to, message in happened if to.node == around.node]


def test_each_worker_gets_what_was_answered_to_its_tickets() -> None:
    around = home()
    around.tell(
        Applied([(ONE, 0, 1, b"a"), (TWO, 0, 1, b"b"), (ONE + 1, 0, 1, b"c")]),
        Abandoned([TWO + 5, ONE + 5], Reason.OUTCOME_UNKNOWN),
        Refused([TWO + 6], Reason.NOT_LEADER, "b"),
        ChangeRefused(TWO + 7, "in_flight", "wait"),
    )
    assert sent(around) == [
        ("gateway-1", Applied([(ONE, 0, 1, b"a"), (ONE + 1, 0, 1, b"c")])),
        ("gateway-1", Abandoned([ONE + 5], Reason.OUTCOME_UNKNOWN)),
        ("gateway-2", Applied([(TWO, 0, 1, b"b")])),
        ("gateway-2", Abandoned([TWO + 5], Reason.OUTCOME_UNKNOWN)),
        ("gateway-2", Refused([TWO + 6], Reason.NOT_LEADER, "b")),
        ("gateway-2", ChangeRefused(TWO + 7, "in_flight", "wait")),
    ]


def test_the_one_at_home_asks_for_its_own_guard_too() -> None:
    """Watchers connect to the node's own process."""
    guard = NotingGuard()
    around = home(guard)
    around.tell(KeyInDoubt())
    [question] = around.take(Read)
    around.tell(Applied([(ONE, 0, 1, b"a"), (question.tickets[0], 0, 1, users_answer(0))]))
    assert guard.told == ["current"]


def test_a_status_is_that_of_the_node_s_own_process() -> None:
    around = home()
    around.tell(StatusReport(TWO, {"role": "leader", "pid": 99, "alarms": ["old"]}))
    assert sent(around) == [("gateway-2", StatusReport(TWO, {"role": "leader", "pid": 1, "alarms": []}))]


def test_metrics_have_what_all_gateways_of_the_node_have_counted() -> None:
    around = home()
    for number, count in ((1, 5), (2, 7), (2, 9)):  # the second one tells again
        asked = {"client_requests_total": {"write": {"ok": count}}}
        around.tell(Measured(asked), actor=f"gateway-{number}")
    around.tell(StatusReport(TWO, {}, {"wal_written_bytes_total": 3}))
    [(to, report)] = sent(around)
    assert to == "gateway-2" and isinstance(report, StatusReport) and report.metrics is not None
    assert report.metrics["wal_written_bytes_total"] == 3
    assert report.metrics["client_requests_total"]["write"] == {"ok": 14}  # type: ignore[index]


def test_a_worker_tells_what_it_has_counted_and_adds_none_of_it_itself() -> None:
    around = worker()
    around.actor.receive_frames(
        CLIENT_PORT, [(b"client", protocol.encode_request(protocol.METRICS, 1, 9, []))]
    )
    around.actor.flush()
    assert ("replication", QueryStatus(ONE, ANY, {})) in sent(around)
    around.tell(StatusReport(ONE, {}, {"raft_term": 5}))
    while not (told := [each for _, each in sent(around) if isinstance(each, Measured)]):
        around.wait()
    assert told[0].series["client_requests_total"]["metrics"] == {"ok": 1}


def test_who_asks_is_told_all_that_is_known_and_then_what_changes() -> None:
    around = home()
    around.tell(MEMBERS, LEADS)
    around.tell(ANNOUNCE, node="b", actor="gateway")
    assert sent(around) == []  # nobody is there yet
    around.tell(AskNews(), actor="gateway-2")
    known = [MEMBERS, LEADS, Overheard("b", ANNOUNCE)]
    assert sent(around) == [("gateway-2", message) for message in known]
    follows, notice = RoleChanged("follower", 4, "b"), SpaceNotice(True, 5)
    around.tell(follows)
    around.tell(notice, node="b", actor="gateway")
    assert sent(around) == [("gateway-2", follows), ("gateway-2", Overheard("b", notice))]


def test_leadership_is_handed_over_by_the_one_at_home() -> None:
    around = home()
    around.tell(MEMBERS, LEADS)
    sent(around)
    assert not around.actor.may_stop()
    around.actor.flush()
    assert sent(around) == [("replication", TransferLeadership(HANDOVER_TICKET, None))]
    around.tell(ChangeRefused(HANDOVER_TICKET, "nobody", "is fit"))
    assert around.actor.may_stop()


def test_the_end_of_a_gateway_s_process_is_that_of_the_node() -> None:
    with pytest.raises(GatewayLost, match=r"gateway-2 \(pid=7\) ended with signal 9, and so the node ends"):
        home().tell(ProcessEnded("gateway-2", 7, -9))


def test_so_is_a_gateway_that_hangs_but_not_one_on_a_machine_that_was_suspended() -> None:
    around = home()
    around.tell(AskNews(), actor="gateway-1")
    for _ in range(3):
        around.seconds += 3600
        around.wait()
        around.tell(AskNews(), actor="gateway-1")
    began_at = around.seconds
    with pytest.raises(GatewayLost, match="gateway-1 has said nothing for 10 s"):
        while around.seconds < began_at + 60:
            around.wait()
    assert around.seconds - began_at >= MOST_SILENT_SECONDS


def test_a_worker_asks_again_each_second_and_serves_by_what_it_was_told() -> None:
    around = worker(2)
    assert ("home", AskNews()) in sent(around)
    slept = 0.0
    while ("home", AskNews()) not in sent(around):
        slept += around.wait()
    assert slept <= 1.0
    put = protocol.encode_request(protocol.WRITE, 1, 1000, [b"body"])
    around.actor.receive_frames(CLIENT_PORT, [(b"client", put)])
    assert around.happened.pop()[:2] == (CLIENT_PORT, b"client")  # refused: it knows of no leader
    around.tell(MEMBERS, LEADS, Overheard("b", ANNOUNCE))
    sent(around)
    around.actor.receive_frames(CLIENT_PORT, [(b"client", put)])
    around.actor.flush()
    assert sent(around) == [("replication", Propose([TWO], [1], [b"body"]))]
    assert not around.actor.may_stop()  # the answer may be on its way
    around.tell(Applied([(TWO, 0, 1, b"result")]))
    assert around.happened == [(CLIENT_PORT, b"client", protocol.encode_results(1, 1, b"result"))]
    assert around.actor.may_stop()


def test_a_worker_sends_clients_to_the_leader_that_it_has_only_heard_of() -> None:
    around = worker()
    around.tell(MEMBERS, RoleChanged("follower", 3, "b"), Overheard("b", ANNOUNCE))
    around.happened.clear()
    put = protocol.encode_request(protocol.WRITE, 1, 1000, [b"body"])
    around.actor.receive_frames(CLIENT_PORT, [(b"client", put)])
    [(_, _, frame)] = around.happened
    assert ANNOUNCE.client_endpoint.encode() in frame


def test_what_is_said_between_the_processes_arrives_as_it_was() -> None:
    codec = Codec()
    register_worker_messages(codec)
    messages = [
        AskNews(),
        Overheard("b", ANNOUNCE),
        Overheard("b", StorageRefused("0f")),
        Overheard("c", SpaceNotice(False, 3)),
    ]
    assert codec.decode_local(codec.encode(messages)) == messages
