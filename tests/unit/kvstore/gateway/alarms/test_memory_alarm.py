"""A node that runs out of memory raises an alarm, and then the cluster refuses puts."""

from kvstore import protocol
from kvstore.gateway.alarms.memory_alarm import MemoryWatermarks
from kvstore.node import memory_policy
from kvstore.process.memory_limit import Memory
from raft.applier.snapshots import SnapshotExchange
from tests.harness.memory_cluster import MemoryCluster

MIB = 1 << 20


def verdicts(*moments):
    """Of a node with 1024 MiB, from its resident MiB and those of its store."""
    judge = MemoryWatermarks()
    notices = [judge.evaluate(own * MIB, (1024 - own) * MIB, stored * MIB) for own, stored in moments]
    return " ".join("full" if each.is_full else "low" if each.is_low else "well" for each in notices)


def test_the_alarm_comes_before_the_refusal_and_both_end_when_memory_returns():
    moments = (700, 600), (780, 680), (900, 800), (890, 790), (860, 760), (300, 200)
    assert verdicts(*moments) == "well low full full low well"


def test_a_store_that_has_shrunk_may_grow_again_in_the_memory_that_python_keeps():
    assert verdicts((780, 170), (900, 200), (900, 170), (900, 20), (900, 190), (900, 200)) == (
        "low full low well low full"
    )


def test_puts_are_refused_again_if_they_do_not_fit_into_what_was_freed():
    assert verdicts((900, 200), (900, 20), (930, 50), (965, 85)) == "full well well full"


def test_a_second_delete_brings_puts_back_unless_hardly_any_memory_is_left():
    moments = (900, 200), (900, 20), (965, 85), (965, 20), (1000, 60), (1000, 20)
    assert verdicts(*moments) == "full well full low full full"


def test_an_empty_store_is_refused_while_others_have_the_memory():
    assert verdicts((1000, 0), (1000, 0), (100, 0)) == "full full well"


class Gauge:
    free_mib = 900

    def read(self):
        return Memory((1024 - self.free_mib) * MIB, self.free_mib * MIB)


def with_gauged_follower(**settings):
    cluster, gauge = MemoryCluster(1, 3, priorities={"n3": 0}, **settings), Gauge()
    cluster.gauges["n3"] = gauge
    cluster.crash("n3")
    cluster.start("n3")
    return cluster, cluster.leader(), gauge


def put(cluster, leader, key=b"k", value=b"v"):
    return cluster.client(leader).call(protocol.WRITE, [protocol.put_body(0, 0, 0, key, value)])[0]


def test_the_leader_refuses_puts_for_a_follower_until_that_is_gone():
    cluster, leader, gauge = with_gauged_follower()
    gauge.free_mib = 200
    cluster.run(12.5)  # a second each until n3 and the leader look, and then the cause must last for ten
    assert [each[:3] for each in map(tuple, cluster.status(leader)["alarms"])] == [
        ("memory_low", "n3", "the memory of n3 is nearly full")
    ]
    assert put(cluster, leader)[0] == protocol.OK
    gauge.free_mib = 100
    cluster.run(1.1)
    refusal = put(cluster, leader)
    assert refusal[0] == protocol.SPACE_EXCEEDED and "too little memory on n3" in str(refusal)
    [deleted] = cluster.client(leader).call(protocol.WRITE, [protocol.delete_body(0, 0, 0, b"k")])
    assert deleted[0] == protocol.OK
    cluster.crash("n3")
    cluster.run(7.0)
    assert put(cluster, leader)[0] == protocol.OK


def test_a_series_tells_a_full_memory_from_a_nearly_full_one():
    cluster, leader, gauge = with_gauged_follower()
    for free_mib, refused in (200, 0), (100, 1):
        gauge.free_mib = free_mib
        cluster.run(2.5)
        [(_, series)] = cluster.client(leader).call(protocol.METRICS, [])
        assert series["puts_refused"] == refused


def lagging():
    cluster, leader, gauge = with_gauged_follower(snapshot_interval_entries=10, trailing_entries=0)
    put(cluster, leader, b"old", bytes(1000))
    cluster.run(1.0)
    cluster.crash("n3")
    cluster.run(2.0)
    for _ in range(40):
        put(cluster, leader, value=bytes(1000))
    cluster.run(1.0)
    cluster.start("n3")
    return cluster, leader, gauge


def test_a_store_makes_room_for_a_snapshot_and_is_neither_read_nor_compared_meanwhile(monkeypatch, caplog):
    monkeypatch.setattr(memory_policy, "MIN_DROPPED_BYTES", 1)
    held, feed = [], SnapshotExchange.feed
    monkeypatch.setattr(SnapshotExchange, "feed", lambda *given: held.append(given))
    cluster, leader, gauge = lagging()
    gauge.free_mib = 10
    cluster.run(3.0)
    assert cluster.status("n3")["keys"] == 0 and "event=reads_paused" in caplog.text
    reader, read = cluster.client("n3"), [protocol.range_body(b"old")]
    reader.ask(protocol.STALE_READ, read)
    cluster.run(1.0)
    assert [each.code for each in reader.replies()] == [protocol.OVERLOADED]
    while held:
        feed(*held.pop())
        cluster.run(2.0)
    assert reader.call(protocol.STALE_READ, read) == cluster.client(leader).call(protocol.READ, read)
    assert "event=divergence" not in caplog.text


def test_a_delete_brings_puts_back_if_the_memory_became_full_while_the_store_was_dropped():
    cluster, leader, _ = with_gauged_follower()
    for key in b"a", b"b", b"c":
        put(cluster, leader, key, bytes(MIB))
    cluster.run(1.0)
    applier, judge = cluster.systems["n3"]._by_name["applier"].actor, MemoryWatermarks()
    applier._drop_store()
    assert judge.evaluate(924 * MIB, 100 * MIB, applier.memory.stored_bytes()).is_full
    assert not judge.evaluate(924 * MIB, 100 * MIB, MIB).is_full


def test_a_restored_store_shares_the_records_that_have_not_changed():
    cluster = MemoryCluster(1, 1)
    put(cluster, cluster.leader(), b"old", bytes(1000))
    machine = cluster.systems["n1"]._by_name["applier"].actor._store
    record, restorer = machine.store._records[b"old"], machine.restorer()
    restorer.feed(b"".join(machine.snapshot()))
    old = machine.store
    restorer.finish()
    assert machine.store is not old and machine.store._records[b"old"] is record


def test_other_programs_stop_puts_only_if_no_majority_has_room():
    cluster, leader, gauge = with_gauged_follower()
    gauge.read = lambda: Memory(60 * MIB, MIB, 900 * MIB)
    cluster.crash("n3")
    cluster.start("n3")
    cluster.run(13.0)
    assert [each[:2] for each in cluster.status(leader)["alarms"]] == [["memory_low", "n3"]]
    assert put(cluster, leader)[0] == protocol.OK
    cluster.gauges["n2"] = gauge
    cluster.crash("n2")
    cluster.start("n2")
    cluster.run(5.0)
    assert put(cluster, cluster.leader())[0] == protocol.SPACE_EXCEEDED
