"""RAISE_REVISION: a store goes on above the revisions of another one, which it replaces."""

import pytest

from kvstore import errors, protocol
from kvstore.client import Client
from kvstore.protocol.leases import grant_body, revoke_body
from kvstore.state_machine import state_machine
from tests.harness.bodies import raise_revision_body
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.state_machine.machine_log import Log


def bump_to(log: Log, revision: int) -> list[object]:
    [result] = log.apply(raise_revision_body(0, 0, 0, revision))
    found: list[object] = result
    return found


def test_records_stay_as_they_are_and_the_next_change_follows_the_new_revision() -> None:
    log = Log()
    log.put(b"a", b"1")
    log.put(b"a", b"2")
    log.put(b"gone")
    log.apply(protocol.delete_body(0, 0, 0, b"gone"))
    assert bump_to(log, 1_000_000) == [protocol.OK, 1_000_000]
    assert log.ask(protocol.range_body(b"\x00", b"\x00"))[1:] == [
        1_000_000,
        1,
        False,
        [[b"a", b"2", 2, 3, 2, 0]],
    ]
    log.put(b"a", b"3")
    assert log.ask(protocol.range_body(b"a"))[4] == [[b"a", b"3", 2, 1_000_001, 3, 0]]
    assert log.ask(protocol.range_body(b"a", revision=1_000_000))[4] == [[b"a", b"2", 2, 3, 2, 0]]


def test_the_past_is_forgotten() -> None:
    log = Log()
    log.put(b"a", b"1")
    bump_to(log, 50)
    log.put(b"a", b"2")
    assert log.ask(protocol.range_body(b"a", revision=2))[::2] == [protocol.COMPACTED, 50]
    history = log.ask(protocol.watch_history_body(b"a", start_revision=50))
    assert [revision for revision, _ in history[5]] == [51]
    assert log.ask(protocol.watch_history_body(b"a", start_revision=3))[::2] == [protocol.COMPACTED, 50]


def test_a_store_that_is_already_there_is_left_alone() -> None:
    log = Log()
    for number in range(5):
        log.put(b"a", b"%d" % number)
    assert bump_to(log, 6) == bump_to(log, 2) == [protocol.OK, 6]
    assert log.ask(protocol.range_body(b"a", revision=2))[4][0][1] == b"0"


def test_a_store_with_too_many_keys_refuses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_machine, "MAX_BUMPED_KEYS", 2)
    log = Log()
    for key in (b"a", b"b"):
        log.put(key)
    assert bump_to(log, 10)[0] == protocol.OK
    log.put(b"c")
    assert bump_to(log, 20)[0] == protocol.TOO_LARGE
    assert log.machine.revision == 11


def test_a_snapshot_that_is_being_read_and_one_of_later_are_whole() -> None:
    log = Log()
    for number in range(100):
        log.put(b"%d" % (number % 7), b"x" * 3000)
    before = log.machine.snapshot()
    begun = next(before)
    bump_to(log, 5000)
    log.put(b"0", b"new")
    for snapshot, revision in (([begun, *before], 101), (log.machine.snapshot(), 5001)):
        restored = Log()
        restorer = restored.machine.restorer()
        for part in snapshot:
            restorer.feed(part)
        restorer.finish()
        assert restored.machine.revision == revision
    assert restored.machine.digest() == log.machine.digest()


def test_leases_keep_their_keys() -> None:
    log = Log()
    log.apply(grant_body(0, 0, 0, 60, 7))
    log.apply(protocol.put_body(0, 0, 0, b"a", b"", lease=7))
    bump_to(log, 90)
    assert log.apply(revoke_body(0, 0, 0, 7)) == [[protocol.OK, 91, 1]]


def test_all_nodes_agree_after_a_restart_and_a_watcher_hears_that_it_missed_the_past() -> None:
    cluster = MemoryCluster(seed=3, snapshot_interval_entries=20, trailing_entries=5)
    caller = cluster.client(cluster.leader())
    put = protocol.put_body(0, 0, 0, b"/a", b"1")
    bodies = [put, raise_revision_body(0, 0, 0, 10_000), put]
    assert [result[1] for result in caller.call(protocol.WRITE, bodies)] == [2, 10_000, 10_001]
    caller.call(protocol.WRITE, [put] * 60)
    cluster.run(2.0)
    for name in cluster.names:
        cluster.crash(name)
    for name in cluster.names:
        cluster.start(name)
    cluster.leader()
    cluster.run(3.0)
    assert {cluster.status(name)["revision"] for name in cluster.names} == {10_061}


def test_the_client_raises_the_revision() -> None:
    with FakeCluster(1) as cluster, Client(cluster.endpoints, timeout_seconds=5) as client:
        client.put("/a", "1")
        assert client.cluster.raise_revision(500).revision == 500
        assert client.put("/a", "2").revision == 501
        with pytest.raises(errors.Compacted):
            client.get("/a", revision=2)
        with pytest.raises(ValueError, match="is no revision"):
            client.cluster.raise_revision(0)
