"""Who may connect to a node with keys, and how it takes those of a changed file."""

import logging
import math
import time
from itertools import count
from queue import Empty, Queue
from types import SimpleNamespace

import pytest

from actors.authenticated_connections import KeyedConnection, KeyedConnections, NoRoom
from actors.connection_permissions import AskLater
from kvstore.base.codes import KEY_RANGE, READS
from kvstore.gateway.auth.allowed_public_keys import KnownKeys
from kvstore.node import key_file_watch
from kvstore.node.connection_permissions import OBSERVER_NUMBER, NodeGuard
from kvstore.node.key_file_watch import KeyFileWatch
from kvstore.protocol.users import Right
from kvstore.system.key_files import ClusterKeys, new_pair, write_cluster_keys
from tests.harness.waiting import wait_for

WAIT_SECONDS = 10.0


@pytest.fixture
def guard():
    return NodeGuard(ClusterKeys(new_pair()))


def answers(guard, key, asked_at=None):
    """What it says at the ports for nodes, clients and watchers to whoever asks now, or asked before."""
    asked_at = time.monotonic() if asked_at is None else asked_at

    def ask(port):
        try:
            return guard.admit(port, key, asked_at)
        except AskLater:
            return "later"

    return [ask(port) for port in ("peer", "client", "watch")]


def test_nodes_root_and_users_are_told_apart(guard):
    user, stranger = new_pair().public, new_pair().public
    guard.follow_users(KnownKeys(5, [(4, "web/main", user)], []))
    assert answers(guard, guard.pair.public) == [0, 0, 0]
    assert answers(guard, guard.keys.root().public) == [None, 0, 0]
    assert answers(guard, guard.keys.observer_client().pair.public) == [
        None,
        OBSERVER_NUMBER,
        OBSERVER_NUMBER,
    ]
    assert answers(guard, user) == [None, 4, 4]
    assert answers(guard, stranger) == [None, "later", "later"]


def test_an_unknown_key_is_refused_once_all_keys_of_before_are_known(guard):
    """It may have been added a moment ago, by another node."""
    events, stranger = [], new_pair().public
    system = SimpleNamespace(post=lambda actor, message: events.append("ask"))
    guard.attach(system, SimpleNamespace(judge_waiting=lambda: events.append("judge")), None)
    asked_at = time.monotonic()
    assert answers(guard, stranger, asked_at) == [None, "later", "later"]
    assert events == ["ask"]
    guard.note_current()
    assert events == ["ask", "judge"]
    assert answers(guard, stranger, asked_at) == [None, None, None]
    assert answers(guard, stranger) == [None, "later", "later"]  # it may have been added meanwhile
    assert events == ["ask", "judge", "ask"]


def test_only_who_comes_with_an_unknown_key_stands_in_the_audit_log(guard, caplog):
    key = new_pair().public
    assert guard.admit("client", key, -math.inf) is None  # was removed, and loses its connection
    assert caplog.messages == []
    guard.note_current()
    assert guard.admit("peer", key, time.monotonic()) is None
    assert [message.split()[:2] for message in caplog.messages] == [["event=key_refused", "port=peer"]]


def test_all_connections_are_judged_again_after_each_change(guard):
    judged = []
    guard.attach(None, SimpleNamespace(judge_again=lambda: judged.append(guard.keys)), None)
    guard.follow_users(KnownKeys(5, [], []))
    changed = guard.keys.rotated()
    guard.change_keys(changed)
    assert judged[1:] == [changed]


def test_a_topic_needs_the_right_to_read_its_keys(guard):
    guard.may = lambda number, right: (number, right) == (4, Right(READS, KEY_RANGE, b"/a", b"/b"))
    assert guard.may_subscribe(4, b"/a")
    assert not guard.may_subscribe(5, b"/a") and not guard.may_subscribe(4, b"")
    assert guard.may_subscribe(0, b"")


def test_a_bad_file_leaves_the_keys_in_use(guard, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(key_file_watch, "LOOK_SECONDS", 0.01)
    path, taken = tmp_path / "cluster.key", Queue()
    write_cluster_keys(path, guard.keys)
    watch = KeyFileWatch(path, guard, lambda actor, keys: taken.put((actor, keys)))
    watch.on_start()
    try:
        with caplog.at_level(logging.ERROR):
            path.write_text("kind =")
            wait_for(lambda: "event=key_file_unusable" in caplog.text)
        with pytest.raises(Empty):
            taken.get_nowait()
        changed = guard.keys.rotated()
        write_cluster_keys(path, changed, overwrite=True)
        assert taken.get(timeout=WAIT_SECONDS) == (watch.name, changed)
    finally:
        watch.on_stop()


def test_a_user_with_many_keys_leaves_connections_and_topic_memory_to_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("actors.authenticated_connections.MAX_TOPIC_BYTES", 100)
    guard = NodeGuard(ClusterKeys(new_pair()))
    guard.may = lambda number, right: True
    keys = [(4, "web/a", b"a" * 32), (5, "web/b", b"b" * 32), (7, "other/a", b"c" * 32)]
    guard.follow_users(KnownKeys(9, keys, [(3, "web"), (6, "other")], [3, 3, 6]))
    port, descriptors = KeyedConnections("watch", guard, 4), count()

    def connect(public_key: bytes) -> KeyedConnection:
        port.open(descriptor := next(descriptors))
        return port.meet(port.admit(public_key, 0.0), descriptor)

    web = [connect(letter * 32) for letter in (b"a", b"a", b"a", b"a", b"b", b"b", b"b")]
    with pytest.raises(NoRoom):
        connect(b"b" * 32)
    assert [port.subscribe(each, b"/app/" + bytes(60)) for each in web[:3]] == [True, True, False]
    assert port.subscribe(connect(b"c" * 32), b"/app/")
