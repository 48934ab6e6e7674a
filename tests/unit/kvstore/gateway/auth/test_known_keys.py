"""The applier tells the gateway which keys are known, and writes what operators did to the audit log."""

import logging

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.gateway.auth.allowed_public_keys import KnownKeys
from kvstore.protocol.leases import grant_body, revoke_body
from kvstore.protocol.users import user_body, user_tag_of
from kvstore.state_machine.state_machine import StoreMachine
from raft.actor_messages import Applied, Committed
from raft.applier.applier_actor import WATCH_PORT
from tests.harness.fake_dependencies import lone_applier
from tests.unit.raft.lone_actor import Surroundings

KEY = bytes(range(32))


class Node:
    """The applier of a node with keys, by itself."""

    def __init__(self, *, has_guard: bool = True, audited_index: int = 0) -> None:
        self.machine = StoreMachine.offline(is_audited=has_guard)
        judge_again = self.judge_again if has_guard else None
        applier = lone_applier(self.machine, judge_again=judge_again, audited_index=audited_index)
        self.around = Surroundings(applier)
        self.around.start()
        self.index = 0

    def judge_again(self) -> None:
        self.around.happened.append(("judge", None))

    def apply(self, *bodies: bytes) -> None:
        first = self.index + 1
        self.index += len(bodies)
        self.around.tell(Committed(first, list(bodies), [(7, 0, len(bodies), 0)]))


def change(action: int, name: str = "", *arguments: int | bytes) -> bytes:
    return user_body(0, 0, 0, action, name, *arguments)


def test_the_gateway_hears_of_a_key_before_the_client_that_added_it() -> None:
    node = Node(has_guard=False)
    node.apply(protocol.put_body(0, 0, 0, b"k", b"v"))
    node.around.happened.clear()
    node.apply(change(codes.ADD_USER, "web"), change(codes.ADD_KEY, "web", b"a", KEY))
    told = [message for _, message in node.around.happened if isinstance(message, KnownKeys | Applied)]
    assert told[0] == KnownKeys(3, [(3, "web/a", KEY)], [(2, "web")])
    assert [type(message) for message in told] == [KnownKeys, Applied]
    node.around.happened.clear()
    node.apply(change(codes.ADD_KEY, "web", b"a", KEY))  # as it was
    assert node.around.take(KnownKeys) == []
    node.apply(change(codes.REMOVE_USER, "web"))
    assert node.around.take(KnownKeys) == [KnownKeys(5, [], [])]


def test_watchers_are_judged_before_they_hear_of_what_came_after_a_removal() -> None:
    """Both may be applied in one turn, above all by a node that follows."""
    node, app = Node(), (codes.READS, codes.TREE, b"/app", b"")
    node.machine.watch_hub.subscribed([b"\x01/app/"])
    node.apply(change(codes.ADD_USER, "web"), change(codes.GRANT, "web", *app))
    node.around.happened.clear()
    node.apply(change(codes.REVOKE, "web", *app), protocol.put_body(0, 0, 0, b"/app/secret", b"v"))
    node.apply(protocol.put_body(0, 0, 0, b"/app/more", b"v"))
    parts = [each[1] and each[1][0] for each in node.around.happened if each[0] in ("judge", WATCH_PORT)]
    assert parts == [None, b"/app/secret", b"/app/more"]


def audited(caplog: pytest.LogCaptureFixture) -> list[str]:
    lines = [record.getMessage() for record in caplog.records if record.name == "assent.audit"]
    caplog.clear()
    return lines


def test_what_operators_and_administrators_did_is_written_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "assent.audit")
    node = Node(audited_index=1)
    admin = codes.ADMINISTERS, codes.NO_KEYS, b"", b""
    node.apply(change(codes.ADD_USER, "web"))  # was written before the node's start
    node.apply(change(codes.GRANT, "web", *admin), change(codes.ADD_KEY, "web", b"host-a", KEY))
    node.apply(grant_body(0, 0, 0, 60, 5), user_tag_of(3) + grant_body(0, 0, 0, 60, 6))
    node.apply(user_tag_of(3) + revoke_body(0, 0, 0, 6))  # its own
    node.apply(user_tag_of(3) + revoke_body(0, 0, 0, 5))
    node.apply(user_tag_of(1) + change(codes.SET_PASSWORD, "web", b"$2b$secret"))  # root, for web
    node.apply(change(codes.ADD_USER, "web"), protocol.compact_body(0, 0, 0, 99))  # both are refused
    node.apply(protocol.put_body(0, 0, 0, b"k", b"v"), protocol.compact_body(0, 0, 0, 2))
    assert audited(caplog) == [
        "event=user_changed who='root' index=2 action='grant' user='web' right='admin'",
        "event=user_changed who='root' index=3 action='add_key' user='web' label='host-a'",
        "event=operated who='web/host-a' index=7 request=lease_revoke(5) outcome=ok",
        "event=user_changed who='web' index=8 action='set_password' user='web'",
        "event=operated who='root' index=12 request=compact(2) outcome=ok",
    ]


def test_without_keys_there_is_no_audit_log(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "assent.audit")
    node = Node(has_guard=False)
    node.apply(change(codes.ADD_USER, "web"))
    assert audited(caplog) == []
