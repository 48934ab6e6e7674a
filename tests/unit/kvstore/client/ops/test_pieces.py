"""The marks of a command that takes several revisions, and the warning before one that is too large."""

import pytest

from kvstore import protocol
from kvstore.cli.transfer import writing
from kvstore.cli.transfer.changes import Contents, Storing, changes_of
from kvstore.cli.transfer.paced import Paced
from kvstore.client import Client
from kvstore.client.history import undo
from kvstore.client.history.reach import why_short_lived
from kvstore.client.results import NodeStatus
from kvstore.state_machine import state_machine, transactions
from tests.unit.kvstore.client.fake_server import FakeCluster

KEYS = [b"/app/%d" % number for number in range(7)]


@pytest.fixture
def client(monkeypatch):
    for module in (protocol, state_machine):
        monkeypatch.setattr(module, "MAX_DELETE_KEYS", 3)
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 3)
    monkeypatch.setattr(writing, "_MAX_OPERATIONS", 3)
    with FakeCluster(1) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        cluster.tell_time(1_900_000_000)
        for key in KEYS:
            client.put(key, "old")
        yield client


def replace_with_nothing(client, message):
    how = Storing("/app", replace=True, message=message)
    writing.Writer(Paced(client, 30), changes_of(Paced(client, 30), Contents([]), how), how).write(
        lambda stored: None
    )


COMMANDS = {
    "tree": lambda client, message: client.delete_tree("/app", message=message),
    "prefix": lambda client, message: client.delete_all("/app/", message=message),
    "plan": lambda client, message: client.history.revert("/app", 1, message=message),
    "replace": replace_with_nothing,
}


@pytest.mark.parametrize("message", ["", " why\n "])
@pytest.mark.parametrize("command", COMMANDS)
def test_the_revisions_of_a_command_are_numbered_and_keep_their_message(
    client, command, message, monkeypatch
):
    if command == "tree":  # it tries a transaction first
        monkeypatch.setattr(transactions, "MAX_TXN_KEYS", 3)
    COMMANDS[command](client, message)
    *stamps, earlier = (entry.stamp for entry in client.history.log(limit=4).entries)
    assert [each.piece[1:] for each in stamps] == [(3, True), (2, False), (1, False)]
    assert {(each.piece.change, each.message) for each in stamps} == {(stamps[0].piece.change, message)}
    assert earlier.piece is None


def test_a_single_revision_gets_no_mark_and_keeps_its_whole_message(client):
    client.delete_all("/app/0", message="x" * 256)
    stamp = client.history.log(limit=1).entries[0].stamp
    assert (stamp.message, stamp.piece) == ("x" * 256, None)


def test_a_change_is_short_lived_if_neither_the_history_nor_a_kept_path_has_room(client, monkeypatch):
    status: NodeStatus = client.status()._replace(history_limit_bytes=1 << 20)
    monkeypatch.setattr(Client, "status", lambda _: status)
    large = [(key, bytes(200_000)) for key in KEYS]
    assert "1 MiB" in why_short_lived(client, large)
    assert not why_short_lived(client, large[:4])
    client.history.keep("/app", 3600, max_bytes=1 << 20)
    assert why_short_lived(client, large)
    client.history.keep("/app", 3600, max_bytes=2 << 20)
    assert not why_short_lived(client, large)
    assert why_short_lived(client, [*large, (b"/other", b"")])
