"""A restored store goes on above all that the lost cluster gave out, and serves nobody before that."""

import logging

import pytest

from kvstore import protocol
from kvstore.node.bump_after_restore import BumpAfterRestore
from kvstore.protocol import MAX_BUMPED_KEYS, leases
from kvstore.protocol.frames import Refusal
from kvstore.state_machine.numbering import EPOCH_MICROSECONDS, estimated_revision
from raft.core.entries import HardState
from raft.core.membership import PENDING, Configuration
from raft.state_machine import restore_all
from raft.storage import MemoryStorage
from tests.harness.memory_cluster import MemoryCluster, peer_of
from tests.harness.old_commands import version_bodies
from tests.unit.kvstore.state_machine.machine_log import Log

NOW = 1_800_000_000_000_000  # microseconds, to which releases 0.3 and 0.4 raised
TICKS = 6_431_040_000_000  # the same time
YEAR = 365 * 86_400 * 1_000_000
SECOND = 1_000_000
ALL = protocol.range_body(b"\0", b"\0")


def copy_of(log):
    copy = Log()
    restore_all(copy.machine, log.machine.snapshot())
    return copy


def restored(log):
    """As `snapshot restore` leaves it, and a node then reads it."""
    copy = copy_of(log)
    copy.machine.await_bump()
    return copy_of(copy)


def raised(log, microseconds=NOW, bump=0):
    log = restored(log)
    log.apply(*BumpAfterRestore(log.machine, lambda: microseconds / 1e6, bump).due_commands(0.0))
    return log


def bumped_by_0_4(log):
    log = restored(log)
    log.apply(leases.bump_restored_body(NOW))
    return log


def given_out(log, nonce):
    """A revision, and the ids of a lease and a session."""
    [[_, _, lease, _]] = log.apply(leases.grant_body(0, 0, 0, 60))
    return log.put(b"/k")[1], lease, log.open_session(nonce * 16)


def test_nothing_is_served_before_the_raise_and_only_the_first_raise_counts():
    old = Log()
    old.put(b"/a")
    log = restored(old)
    put, late = protocol.put_body(0, 0, 0, b"/b", b""), leases.bump_restored_body(2 * NOW)
    assert log.ask(ALL)[0] == protocol.NO_LEADER
    early, nothing, first, second, later = log.apply(put, None, leases.bump_restored_body(NOW), late, put)
    assert (early[0], nothing, first) == (protocol.NO_LEADER, None, [protocol.OK, NOW])
    assert second[0] == protocol.BAD_REQUEST and later[1] == NOW + 1
    assert [record[:4] for record in log.ask(ALL)[4]] == [[b"/a", b"v", 2, 2], [b"/b", b"", NOW + 1, NOW + 1]]


def test_a_store_that_was_never_restored_takes_the_raise_for_garbage_as_earlier_releases_do():
    log = Log()
    assert log.apply(leases.bump_restored_body(NOW)) == log.apply(protocol.INTERNAL_BYTE + b"garbage")
    assert log.machine.revision == 1


def test_no_number_comes_twice_however_often_a_file_is_restored():
    cluster = Log()
    given_out(cluster, b"a")
    first_file, highest = copy_of(cluster), 0
    for turn in range(1, 5):
        for _ in range(1000):
            cluster.put(b"/busy")
        highest = max(given_out(cluster, b"%d" % turn))
        cluster = raised(cluster if turn == 3 else first_file, NOW + turn * SECOND)
        assert highest < min(given_out(cluster, b"b" if turn != 3 else b"c")) < 10**14


def test_a_store_of_any_size_is_raised_and_its_past_is_compacted():
    old = Log()
    old.apply(*(protocol.put_body(0, 0, 0, b"/%d" % number, b"") for number in range(MAX_BUMPED_KEYS + 1)))
    log = raised(old)
    assert log.machine.revision == TICKS and log.machine.status()["keys"] == MAX_BUMPED_KEYS + 1
    for start in (2, old.machine.revision + 1, old.machine.revision + 10**9):
        answer = log.ask(protocol.watch_history_body(b"/", b"0", start_revision=start))
        assert (answer[0], answer[2]) == (protocol.COMPACTED, TICKS)


def test_contenders_that_outlive_the_cluster_keep_their_order_and_get_new_tokens():
    old = Log()
    for lease in (0xB, 0xA):
        old.apply(leases.grant_body(0, 0, 0, 60, lease))
        old.put(b"/lock/%x" % lease, b"who", lease=lease)
    old.put(b"/service/host", lease=0xA)
    log = raised(old)
    waiter, holder, other = log.ask(ALL)[4]
    assert TICKS < holder[2] < waiter[2] < log.machine.revision
    assert (holder[:2], holder[5], other) == ([b"/lock/b", b"who"], 0xB, old.ask(ALL)[4][2])
    assert copy_of(log).machine.digest() == log.machine.digest()
    assert log.apply(leases.revoke_body(0, 0, 0, 0xA))[0][2] == 2


def test_a_snapshot_that_is_being_taken_is_not_disturbed_by_the_raise():
    old = Log()
    old.put(b"/a")
    log = restored(old)
    before, slices = b"".join(log.machine.snapshot()), log.machine.snapshot()
    log.apply(leases.bump_restored_body(NOW))
    log.put(b"/a", b"later")
    log.delete(b"/a")
    assert b"".join(slices) == before


def test_revisions_have_14_digits_for_three_decades():
    assert 10**13 < raised(Log(), EPOCH_MICROSECONDS + 31 * YEAR).machine.revision < 10**14


def test_a_store_with_16_digits_keeps_its_height_however_often_its_file_is_restored():
    file = bumped_by_0_4(Log())
    assert [raised(file, NOW + turn * SECOND).machine.revision for turn in (1, 2)] == [
        NOW + SECOND,
        NOW + 2 * SECOND,
    ]
    assert NOW + 500 <= raised(file, bump=500).machine.revision < NOW + 510


@pytest.mark.parametrize("version", [0, 3, 4])
@pytest.mark.parametrize("options", [{"microseconds": NOW + SECOND}, {"microseconds": 0}, {"bump": 10**13}])
def test_an_earlier_moment_goes_above_a_later_cluster_that_it_is_told_of(version, options):
    earlier = Log()
    if version:
        earlier.apply(*version_bodies(version, NOW // 1000 - 5000))
    later = bumped_by_0_4(earlier)
    later.apply(*version_bodies(4, NOW // 1000))
    earlier.machine.replace_clusters([("0" * 16, later.machine.origin)])  # as an export from an archive does
    revision = raised(copy_of(earlier), **options).machine.revision
    # Data without times knows the later cluster's unit, but not its exact height.
    assert revision > (later.machine.revision if version or options != {"microseconds": 0} else 10**15)


def test_a_fixed_raise_asks_no_clock_and_raises_ids_too(caplog):
    old = Log()
    before = max(given_out(old, b"a"))
    with caplog.at_level(logging.WARNING):
        after = given_out(raised(old, microseconds=0, bump=1000), b"b")
    assert all(before + 1000 <= each < before + 1020 for each in after) and not caplog.text


@pytest.mark.parametrize("clock", [0, NOW - 86_400 * SECOND, 10 * NOW, -SECOND])
@pytest.mark.parametrize(("restore", "below"), [(raised, 10**14), (bumped_by_0_4, 2**53)])
def test_a_wrong_clock_still_raises_and_is_reported(clock, restore, below, caplog):
    lost = restore(Log())
    with caplog.at_level(logging.WARNING):
        log = raised(lost, clock)
    assert lost.machine.revision + 2**32 <= log.machine.revision < below
    assert "clock is wrong" in caplog.text


def test_a_clock_that_is_behind_raises_a_second_restore_above_the_first():
    assert estimated_revision(60 * SECOND, NOW) >= estimated_revision(0, NOW) + 60_000


def test_members_that_were_restored_alone_agree_on_the_raise_and_clients_are_told_to_wait():
    old = Log()
    old.put(b"/a")
    content = b"".join(restored(old).machine.snapshot())
    cluster = MemoryCluster(3)
    members = Configuration(cluster.names, addresses={name: peer_of(name) for name in cluster.names})
    for name in cluster.names:
        cluster.crash(name)
        cluster.wait_with(name)
        disk = cluster.disks[name] = MemoryStorage()
        disk.append(HardState(1, None, 1), None)
        disk.begin_snapshot(1, 1, members.founded(PENDING).encode())
        disk.append_snapshot(content)
        disk.commit_snapshot(replaces_log=True)
        cluster.start(name)
    put = protocol.put_body(0, 0, 0, b"/b", b"")
    requests = {protocol.WRITE: put, protocol.READ: ALL, protocol.STALE_READ: ALL}
    callers, revisions, refusals = [cluster.client(name) for name in cluster.names], [], set()
    for _ in range(400):
        for caller in callers:
            for kind, body in requests.items():
                caller.ask(kind, [body])
        cluster.run(0.005)
        for reply in (reply for caller in callers for reply in caller.replies()):
            if isinstance(reply, Refusal):
                refusals.add(reply.code)
            else:
                [result] = protocol.split_results(reply.blob, 1)
                assert result[0] == protocol.OK
                revisions.append(result[1])
    # Local reads are refused as overloaded until the first leader has recorded the new directories.
    assert refusals == {protocol.NO_LEADER, protocol.NOT_LEADER, protocol.OVERLOADED}
    assert revisions and min(revisions) > 10**12
    cluster.run(0.5)
    assert len({cluster.status(name)["revision"] for name in cluster.names}) == 1


def test_a_bump_waits_for_no_clock():
    machine = Log().machine
    machine.await_bump()
    assert not BumpAfterRestore(machine, lambda: None).due_commands(0.0)
    assert BumpAfterRestore(machine, lambda: None, 10**6).due_commands(0.0)


def test_a_restored_backup_of_an_old_version_tells_no_origin_that_its_raise_changes():
    log = restored(Log())
    log.machine.adopt_version_4(1000)
    assert log.machine.status()["origin"] == 0
    log.apply(*BumpAfterRestore(log.machine, lambda: NOW / 1e6).due_commands(0.0))
    assert log.machine.status()["origin"] == log.machine.origin > 0
