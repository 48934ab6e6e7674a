"""The quota of a store: what it counts, when it refuses, what goes on, and that it clears itself."""

import random

import pytest

from kvstore import protocol
from kvstore.gateway.alarms import space_alarm
from kvstore.gateway.alarms.space_alarm import SpaceAlarm
from kvstore.node.config import settings
from kvstore.protocol import Refusal, Results, delete_body, prefix_range, put_body
from kvstore.protocol.command_decoding import decode_write
from raft.actor_messages import StateSize
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.state_machine.machine_log import Log


def test_keys_and_values_count_and_the_past_does_not() -> None:
    """That has bounds of its own: an alarm that waited for it to be given up could last forever."""
    log = Log()
    log.put(b"key", b"value")
    log.put(b"key", b"longer value")
    assert log.machine.size_bytes() == log.machine.status()["store_bytes"] == 15
    log.delete(b"key")
    assert log.machine.size_bytes() == 0


def test_names_of_deleted_keys_count_as_the_past() -> None:
    """Nobody else counts them, and a key may be longer than its value."""
    log = Log()
    log.put(b"k" * 4000, b"")
    assert log.machine.kept_history().size_bytes < 4000
    log.delete(b"k" * 4000)
    assert log.machine.kept_history().size_bytes > 4000


def test_what_counts_is_the_same_whichever_way_the_store_came_about() -> None:
    """Puts, deletes of each kind, restored snapshots: the sum is that over the current records."""
    chance, log, restored = random.Random(5), Log(), Log()
    for _ in range(300):
        key = b"/%d" % chance.randrange(20)
        if chance.random() < 0.7:
            log.put(key, bytes(chance.randrange(50)))
        elif chance.random() < 0.5:
            log.delete(key)
        else:
            log.delete(*prefix_range(key))
        store = log.machine.store
        assert store.data_bytes == sum(len(name) + len(record[1]) for name, record in store._records.items())
    restorer = restored.machine.restorer()
    for piece in log.machine.snapshot():
        restorer.feed(piece)
    restorer.finish()
    assert restored.machine.store.data_bytes == log.machine.store.data_bytes
    assert restored.machine.store._versions.size_bytes == log.machine.store._versions.size_bytes


def test_the_alarm_is_on_while_the_store_is_too_large_and_says_why() -> None:
    alarm = SpaceAlarm("n1", 64 << 20)
    assert not alarm.is_on and alarm.status() == {
        "space_low": [], "memory_full": [], "quota_bytes": 64 << 20, "quota_exceeded": False
    }  # fmt: skip
    alarm.note_size(StateSize((64 << 20) + 1))
    assert alarm.is_on and alarm.status()["quota_exceeded"]
    [[code, text]] = protocol.split_results(alarm.refusal(), 1)
    assert code == protocol.SPACE_EXCEEDED and "quota of 64 MiB" in text
    alarm.sweep({"n1"}, 100.0)
    assert alarm.is_on
    alarm.note_size(StateSize(64 << 20))
    assert not alarm.is_on
    SpaceAlarm("n1").note_size(StateSize(1 << 50))


@pytest.fixture
def small_quota(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the quota count in bytes. The limits of Raft keep their sizes."""
    raft_config = settings.NodeSettings.raft_config.fget

    def usual_config(self: settings.NodeSettings) -> object:
        with monkeypatch.context() as patch:
            patch.setattr(settings, "MEBIBYTE", 1 << 20)
            return raft_config(self)

    monkeypatch.setattr(settings.NodeSettings, "raft_config", property(usual_config))
    monkeypatch.setattr(settings, "MEBIBYTE", 1)
    monkeypatch.setattr("kvstore.node.wiring.MEBIBYTE", 1)


def test_a_cluster_refuses_puts_above_its_quota_and_clears_itself(small_quota: None) -> None:
    """Deletes go on, and are what clears it, at once: nobody who watches loses his place for it."""
    cluster = MemoryCluster(7, quota_mib=50_000, history_mib=1 << 30)
    client = cluster.client(cluster.leader())

    def write(*bodies: bytes) -> list[int]:
        return [int(result[0]) for result in client.call(protocol.WRITE, list(bodies))]  # type: ignore[call-overload]

    puts = [put_body(0, 0, 0, b"/%02d" % number, bytes(1000)) for number in range(60)]
    assert set(write(*puts)) == {protocol.OK}
    cluster.run(0.6)
    status = cluster.status(cluster.leader())
    assert status["quota_exceeded"] is True and status["store_bytes"] == 60 * 1003
    assert write(puts[0]) == [protocol.SPACE_EXCEEDED]
    assert write(delete_body(0, 0, 0, b"/00")) == [protocol.OK]
    cluster.run(1.0)
    assert write(puts[0]) == [protocol.SPACE_EXCEEDED]
    write(delete_body(0, 0, 0, b"/10", b"/20"))
    cluster.run(0.6)
    status = cluster.status(cluster.leader())
    assert status["quota_exceeded"] is False and status["compact_revision"] == 0
    assert write(puts[0]) == [protocol.OK]


def test_deletes_and_compaction_still_work_above_the_quota(small_quota: None) -> None:
    cluster = MemoryCluster(7, quota_mib=5000, history_mib=1 << 30)
    client = cluster.client(cluster.leader())
    puts = [put_body(0, 0, 0, b"/%d" % number, bytes(1000)) for number in range(8)]
    client.call(protocol.WRITE, list(puts))
    cluster.run(0.6)
    bodies = (puts[0], protocol.compact_body(0, 0, 0, 5), delete_body(0, 0, 0, b"/0"))
    codes = [client.call(protocol.WRITE, [body])[0][0] for body in bodies]
    assert codes == [protocol.SPACE_EXCEEDED, protocol.OK, protocol.OK]
    status = cluster.status(cluster.leader())
    assert (status["quota_exceeded"], status["compact_revision"], status["keys"]) == (True, 5, 7)


def test_a_store_that_is_nearly_full_may_be_overwritten_for_ever(small_quota: None) -> None:
    """What is there has 99 % of the quota; the past, which had counted, would have exceeded it at once."""
    cluster = MemoryCluster(7, quota_mib=50_000, history_mib=1 << 30)
    client = cluster.client(cluster.leader())
    for _ in range(5):
        for number in range(49):
            [result] = client.call(protocol.WRITE, [put_body(0, 0, 0, b"/%02d" % number, bytes(1007))])
            assert result[0] == protocol.OK
        cluster.run(0.3)
    assert cluster.status(cluster.leader())["store_bytes"] == 49 * 1010


def test_a_frame_of_many_transactions_does_not_hold_up_a_gateway_that_looks_at_each(
    small_quota: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whether one puts is known once it is decoded, in up to 20 ms. What is not looked at is not done."""
    cluster = MemoryCluster(7, quota_mib=1000)
    client = cluster.client(cluster.leader())
    client.call(protocol.WRITE, [put_body(0, 0, 0, b"k", bytes(2000))])
    cluster.run(0.6)
    assert cluster.status(cluster.leader())["quota_exceeded"]
    decoded = []

    def decode_slowly(body: bytes) -> list[object] | bytes:
        decoded.append(body)
        cluster.clock.advance(0.02)
        return decode_write(body)

    monkeypatch.setattr(space_alarm, "decode_write", decode_slowly)
    bodies = [delete_body(0, 0, 0, b"other%d" % number) for number in range(60)]
    client.ask(protocol.WRITE, bodies)
    cluster.run(0.3)
    refused, done = sorted(client.replies(), key=lambda reply: isinstance(reply, Results))
    assert isinstance(refused, Refusal) and refused.code == protocol.OVERLOADED
    assert (done.first_request_id + done.request_count, refused.request_count) == (
        refused.first_request_id,
        60 - len(decoded),
    )
    assert 0 < len(decoded) < 4
