"""The load on ZooKeeper, against a stand-in that answers every request: what is sent, and what is counted."""

import socket
import struct
import threading
from collections import Counter
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from bench.compare_with_peers import Workload, measure_in_turns
from bench.peers.zookeeper_cluster import ZooKeeperFailed
from bench.peers.zookeeper_load import KEYS, Session, zookeeper_load

CREATE, GET, SET, SYNC = 1, 4, 5, 9
NO_NODE = -101


@contextmanager
def stand_in(errors=None, unanswered=()):
    """Serves one session. Yields its address, and the number of requests of each kind."""
    seen = Counter()

    def serve(listener):
        connection, _ = listener.accept()
        with connection, connection.makefile("rb") as stream:
            is_open = False
            while head := stream.read(4):
                frame = stream.read(int.from_bytes(head))
                kind = struct.unpack_from(">ii", frame)[1] if is_open else None
                is_open = True
                seen[kind] += 1
                if kind not in unanswered:
                    connection.sendall(struct.pack(">iiqi", 16, 1, 0, (errors or {}).get(kind, 0)))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        thread = threading.Thread(target=serve, args=(listener,), daemon=True)
        thread.start()
        yield listener.getsockname(), seen
        thread.join(60)


@pytest.mark.parametrize(
    ("kind", "requests"),
    [
        ("put", {SET: 100}),
        ("local-get", {GET: 100}),
        ("get", {SYNC: 100, GET: 100}),
        ("mixed", {SET: 10, SYNC: 90, GET: 90}),
    ],
)
def test_an_operation_counts_once_whatever_it_needs(kind, requests):
    with stand_in() as (address, seen):
        result = zookeeper_load(kind, 1, 7, 100, address)
    assert (result.completed, result.errors) == (100, 0)
    assert seen == {None: 1, CREATE: KEYS, **requests}


def test_answers_with_an_error_are_counted():
    with stand_in(errors={SET: NO_NODE}) as (address, _):
        assert zookeeper_load("mixed", 1, 7, 100, address).errors == 10


def test_a_server_that_falls_silent_ends_the_load(monkeypatch):
    # Only the load itself gets the short timeout, not the opening of its session.
    monkeypatch.setattr("bench.peers.zookeeper_load.Session", lambda address, _: Session(address, 60))
    with stand_in(unanswered={SET}) as (address, _), pytest.raises(ZooKeeperFailed, match="no answer"):
        zookeeper_load("put", 1, 1, 1, address, timeout_seconds=0.01)


def test_a_failure_of_zookeeper_is_shown_with_its_log_and_costs_only_its_own_round(tmp_path, capsys):
    result, starts = SimpleNamespace(ops_per_second=1.0, p50_ms=1.0, p99_ms=1.0, errors=0), []

    @contextmanager
    def sound(directory):
        yield lambda work: result

    @contextmanager
    def failing_at_first(directory):
        starts.append(directory)
        if len(starts) == 1:
            (directory / "z1.log").write_text("no quorum\n\tat a frame\n")
            raise ZooKeeperFailed("a server closed a connection")
        yield lambda work: result

    sides = {"ZooKeeper": failing_at_first, "assent": sound}
    results = measure_in_turns(sides, [Workload("put", 1, 1, 1)], 3, tmp_path)
    assert {side: len(found) for (side, _), found in results.items()} == {"assent": 3, "ZooKeeper": 2}
    said = capsys.readouterr().err
    assert "a server closed a connection\nz1.log: no quorum\n" in said and "a frame" not in said
