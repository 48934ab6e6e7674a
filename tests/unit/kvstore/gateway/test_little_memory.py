"""A node whose memory is nearly used up refuses large answers of reads, and nothing else."""

from kvstore import protocol
from kvstore.process.headroom import Headroom
from kvstore.process.memory_limit import Memory, MemoryGauge
from kvstore.protocol.frames import Refusal
from tests.harness.memory_cluster import MemoryCluster

VALUE = bytes(1 << 20)


def test_only_large_answers_of_reads_are_refused(monkeypatch):
    monkeypatch.setattr(MemoryGauge, "read", lambda _: Memory(0, 1 << 30))
    monkeypatch.setattr(Headroom, "has", lambda _, wanted_bytes: False)
    cluster = MemoryCluster(1)
    for name in cluster.names:
        cluster.crash(name)
        cluster.gauges[name] = MemoryGauge()
        cluster.start(name)
    client = cluster.client(cluster.leader())
    client.call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"large", VALUE)])
    client.ask(protocol.READ, [protocol.range_body(b"large")])
    cluster.run(0.2)
    [refusal] = client.replies()
    assert isinstance(refusal, Refusal) and refusal.code == protocol.OVERLOADED
    assert client.call(protocol.READ, [protocol.range_body(b"small")])[0][0] == protocol.OK
    [deleted] = client.call(protocol.WRITE, [protocol.delete_body(0, 0, 0, b"large", flags=protocol.PREV_KV)])
    assert VALUE in deleted[3][0]


def test_many_large_values_of_one_frame_are_all_answered_though_not_at_once():
    cluster = MemoryCluster(1)
    client = cluster.client(cluster.leader())
    client.call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"large", VALUE)])
    client.ask(protocol.READ, [protocol.range_body(b"large")] * 20)
    cluster.run(0.5)
    replies = client.replies()
    assert sum(reply.request_count for reply in replies) == 20
    assert not any(isinstance(reply, Refusal) for reply in replies)


def test_puts_are_refused_before_the_next_look_by_the_clock(monkeypatch):
    """A client can send hundreds of megabytes in a second."""
    monkeypatch.setattr(MemoryGauge, "read", lambda _: Memory(0, 1 << 30))
    cluster = MemoryCluster(1)
    for name in cluster.names:
        cluster.crash(name)
        cluster.gauges[name] = MemoryGauge()
        cluster.start(name)
    client = cluster.client(cluster.leader())
    monkeypatch.setattr(MemoryGauge, "read", lambda _: Memory(1 << 30, 0))
    for _ in range(16):
        client.ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"large", VALUE)])
    cluster.run(0.5)
    codes = [protocol.split_results(reply.blob, 1)[0][0] for reply in client.replies()]
    assert len(codes) == 16 and protocol.SPACE_EXCEEDED in codes
