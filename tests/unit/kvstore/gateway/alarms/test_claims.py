"""A full store takes locks and lets workers drain a queue, within a bound."""

import pytest

from assentd import Client, Operation, Queue, QueueEmpty, SpaceExceeded
from kvstore.gateway.alarms.claims import ALLOWANCE_BYTES, ITEM_BYTES
from kvstore.gateway.alarms.space_alarm import SpaceAlarm, SpaceNotice, runs
from kvstore.protocol.leases import grant_body
from kvstore.recipes import Semaphore
from raft.actor_messages import LAST_ROOM_BYTES, StateSize
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for


def grants(alarm, count, ttl_seconds=10):
    found = runs([grant_body(0, 0, 0, ttl_seconds)] * count, allowance=alarm.allowance)
    return sum(stop - start for start, stop, is_allowed in found if is_allowed)


def test_claims_have_a_bound_and_give_their_room_back():
    alarm, leases = SpaceAlarm("n1", 1), 0
    alarm.note_size(StateSize(2))
    for _ in range(40):
        alarm.note_size(StateSize(1 << 30, leases))  # with puts that were under way
        alarm.sweep({"n1"}, 0.0)
        leases += grants(alarm, 500)
    assert ALLOWANCE_BYTES * 0.9 < leases * ITEM_BYTES <= ALLOWANCE_BYTES
    alarm.note_size(StateSize(1 << 30, leases // 2))
    assert grants(alarm, 500) == 500


def test_long_leases_whose_puts_were_refused_leave_room_for_workers():
    alarm, leases = SpaceAlarm("n1", 1), 0
    for _ in range(80):
        alarm.note_size(StateSize(2, leases))
        alarm.sweep({"n1"}, 0.0)
        leases += grants(alarm, 500, ttl_seconds=3600)
    assert leases > 1000 and grants(alarm, 1000) == 1000


def test_quick_workers_are_not_refused_while_the_store_shrinks():
    alarm = SpaceAlarm("n1", 1)
    for tick in range(12):
        alarm.note_size(StateSize(1000 - tick))
        if tick % 4 == 0:
            alarm.sweep({"n1"}, 0.0)
        assert grants(alarm, 3000) == 3000


def test_the_last_room_of_a_disk_is_for_deletes():
    alarm = SpaceAlarm("n1")
    alarm.note("n2", SpaceNotice(True, LAST_ROOM_BYTES - 1), 0.0)
    assert grants(alarm, 1) == 0
    alarm.note("n2", SpaceNotice(True, LAST_ROOM_BYTES), 0.0)
    assert grants(alarm, 1) == 1


def test_workers_drain_a_queue_while_producers_are_refused(tmp_path):
    cluster = ProcessCluster(tmp_path, 1, arguments=["--quota-mib", "1"])
    with cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        queue = Queue(client, "/mails", retry_seconds=0.01, max_attempts=2)
        queue.put("fails")
        client.put("/large", bytes(1_200_000))
        with pytest.raises(SpaceExceeded):
            for _ in range(100_000):
                client.put("/probe", "")
        for _ in range(3):
            queue.take(wait_seconds=30).give_back(is_attempt=False)
        for attempt in (1, 2, 2):  # a last attempt does not count if it began in a full store
            job = queue.take(wait_seconds=30)
            assert job.attempt == attempt
            job.fail("no luck")
        queue.take(wait_seconds=30).give_back()  # as a worker that the job has killed
        with pytest.raises(QueueEmpty):
            queue.take(wait_seconds=0)
        with client.lock("/lock"), queue.dead.take(wait_seconds=30) as job:
            assert job.failed_attempts == 2
        with Semaphore(client, "/slots", 2) as slot:
            wait_for(lambda: client.get(slot.key).version == 2, "the put that tells others of its slot")
        assert queue.length() == queue.dead.length() == 0
        with pytest.raises(SpaceExceeded):
            queue.put("more")
        with pytest.raises(SpaceExceeded):
            client.txn().then(Operation.delete("/a/x"), Operation.put("/b/x", "more")).commit()
