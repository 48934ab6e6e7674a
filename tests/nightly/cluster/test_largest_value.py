"""Real processes: the largest request a client may make goes everywhere that a small one goes."""

import os
from pathlib import Path

import pytest

from kvstore import errors
from kvstore.client import Client, KeyValue, Operation
from kvstore.protocol import MAX_PUT_BYTES
from tests.harness.process_cluster import ProcessCluster

KEY = b"/large"
FIRST, SECOND = (os.urandom(MAX_PUT_BYTES - len(KEY)) for _ in range(2))
ARGUMENTS = ["--snapshot-interval-entries", "20", "--trailing-entries", "0"]


def value_of(record: KeyValue | None) -> bytes | None:
    return None if record is None else record.value


def test_only_the_request_bounds_a_value(tmp_path: Path) -> None:
    """By put, answer, event, history, delete, transaction, log, snapshot and restart."""
    with (
        ProcessCluster(tmp_path, arguments=ARGUMENTS) as cluster,
        Client(cluster.endpoints, timeout_seconds=20) as client,
        client.watch(KEY, previous=True) as watch,
    ):
        cluster.wait_for_leader()
        first = client.put(KEY, FIRST).revision
        with pytest.raises(errors.TooLarge, match="key and value have"):
            client.put(KEY, FIRST + b"x")
        assert value_of(client.put(KEY, SECOND, previous=True).previous) == FIRST
        assert value_of(client.get(KEY)) == SECOND
        assert value_of(client.get(KEY, revision=first)) == FIRST
        [deleted] = client.delete(KEY, previous=True).previous
        assert deleted.value == SECOND
        seen: list[tuple[bytes, bytes | None]] = []
        while len(seen) < 3:
            batch = watch.next(20)
            assert batch is not None, f"{len(seen)} events of 3"
            seen += [(event.value, value_of(event.previous)) for event in batch.events]
        assert seen == [(FIRST, None), (SECOND, FIRST), (b"", SECOND)]
        assert client.txn().then(Operation.put(KEY, FIRST[:-64])).commit()
        leader = cluster.wait_for_leader()
        late = next(name for name in cluster.names if name != leader)
        cluster.kill(late)
        for number in range(60):
            client.put("/small", str(number))
        cluster.start(late)  # the log that it lacks is gone: a snapshot is sent
        cluster.wait_until_caught_up(late)
        with Client([cluster.client_endpoints[late]], timeout_seconds=20) as reader:
            assert value_of(reader.get(KEY, consistency="local")) == FIRST[:-64]
        for name in cluster.names:
            cluster.kill(name)
        for name in cluster.names:
            cluster.start(name)
        assert value_of(client.get(KEY)) == FIRST[:-64]
