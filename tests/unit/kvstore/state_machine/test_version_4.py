"""What cluster version 4 brings to the store: pins, delayed bounds, archives, and claims in a full path."""

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol import archives, history, leases
from kvstore.protocol.snapshot_requests import digest_of
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.state_machine.chores import Chores
from kvstore.state_machine.compaction_policy import Compactor, HistoryPolicy
from kvstore.store import kept
from raft.state_machine import restore_all
from tests.harness.bodies import (
    confirm_users_body,
    forget_body,
    keep_body,
    keep_later_body,
    note_body,
    pin_body,
    set_quota_body,
    set_time_body,
)
from tests.harness.fake_dependencies import memory_pressure
from tests.harness.old_commands import version_bodies
from tests.unit.kvstore.state_machine.machine_log import Log

DATE_MS = 1_800_000_000_000
NEW = [
    set_time_body(2, 1, 1),
    keep_later_body(2, 1, 1, b"/a", 9, 9, 9),
    pin_body(2, 1, 1, b"/a", b"/b", 1, 9),
    note_body(2, 1, 1, "a", archives.BASE, 0, 9),
    forget_body(2, 1, 1, ""),
    confirm_users_body(2, 1, 1),
    history.step_body(1, 9, 1),
]


class Led(Log):
    """With the chores of a leader, and a restart from a snapshot whenever time passes."""

    def __init__(self, version=4):
        super().__init__()
        self.apply(*version_bodies(version, DATE_MS))

    def wait(self, seconds):
        former = self.machine
        super().__init__()
        restore_all(self.machine, former.snapshot())
        assert (self.machine.digest(), self.machine.fingerprint()) == (former.digest(), former.fingerprint())
        chores = Chores(self.machine)
        for now in range(seconds + 1):
            self.apply(*chores.due_commands(now))

    def kept(self):
        return self.ask(history.kept_paths_body())[3]

    def value_at(self, key, revision):
        code, *rest = self.ask(history.from_kept(protocol.range_body(key, revision=revision)))
        return code or rest[3][0][1]

    def fill(self, count=50, max_bytes=0):
        self.apply(keep_body(0, 0, 0, b"/a", 86_400, max_bytes))
        first, *_ = [self.put(b"/a/k", b"%d" % number)[1] for number in range(count)]
        self.apply(protocol.compact_body(0, 0, 0, self.put(b"/other")[1]))
        return first


@pytest.mark.parametrize("body", NEW, ids=lambda body: body[:6].hex())
def test_below_version_4_a_new_command_changes_as_little_as_on_a_node_that_does_not_know_it(body):
    new, old = Led(3), Led(3)
    for log in (new, old):
        log.open_session()
    assert new.apply(body)[0][0] == codes.UPGRADE_NEEDED
    old.apply(b"\x90")
    assert b"".join(new.machine.snapshot()) == b"".join(old.machine.snapshot())


def test_the_version_never_falls_and_an_unknown_one_is_not_taken():
    log = Led()
    log.apply(*version_bodies(3, DATE_MS), *version_bodies(codes.CLUSTER_VERSION + 1, DATE_MS))
    assert log.machine.cluster_version == 4


# ---------------------------------------------------------------- delayed bounds


@pytest.mark.parametrize(("seconds", "max_bytes", "left"), [(86_400, 100, [1]), (60, 0, [0]), (0, 0, [])])
def test_lower_bounds_hold_only_after_their_delay_however_often_they_are_asked_for(seconds, max_bytes, left):
    log = Led()
    log.fill()
    log.wait(3600)
    assert log.ask(history.would_drop_body(b"/a", seconds, max_bytes))[2:4] == [50, 50 - sum(left)]
    for _ in range(2):
        log.apply(keep_later_body(0, 0, 0, b"/a", seconds, max_bytes, 600))
        log.wait(240)
        [row] = log.kept()
        assert (row[4], row[7]) == (50, seconds)
    log.wait(300)
    assert [row[4] for row in log.kept()] == left


def test_a_slip_is_corrected_and_a_higher_bound_holds_at_once():
    log = Led()
    log.fill()
    log.apply(keep_later_body(0, 0, 0, b"/a", 2 * 86_400, 100, 600))
    assert log.kept()[0][1] == 2 * 86_400
    log.apply(keep_later_body(0, 0, 0, b"/a", 2 * 86_400, 0, 600))
    log.wait(900)
    [row] = log.kept()
    assert (len(row), row[4]) == (7, 50)


def test_the_time_before_a_command_does_not_count_for_its_delay():
    log = Led()
    chores = Chores(log.machine)
    log.apply(keep_body(0, 0, 0, b"/a", 86_400, 0), *chores.due_commands(0))
    log.apply(keep_later_body(0, 0, 0, b"/a", 0, 0, 600))
    for now in (9000, 9001, 9500):
        log.apply(*chores.due_commands(now))
    assert log.kept()


# ---------------------------------------------------------------- pins


@pytest.mark.parametrize("ends_by", ["release", "time", "size"])
def test_a_pin_holds_a_full_path_back_until_it_ends(ends_by, monkeypatch):
    monkeypatch.setattr(kept, "DEFAULT_KEPT_BYTES", 50_000)
    log = Led()
    first = log.fill(5, max_bytes=3000)
    log.apply(pin_body(0, 0, 0, b"/a/k", b"/a/k", first, 3600))
    for _ in range(50):
        log.put(b"/a/k")
    log.wait(1800)
    assert log.value_at(b"/a/k", first) == b"0"
    assert not Chores(log.machine).due_commands(0), "nothing is to be done, so the log stays quiet"
    if ends_by == "release":
        log.apply(pin_body(0, 0, 0, b"/a/x", b"/a/x", first, 0))
    for _ in range(60 if ends_by == "size" else 0):
        log.put(b"/a/k")
    log.wait(2000 if ends_by == "time" else 1)
    assert log.value_at(b"/a/k", first) == codes.COMPACTED and log.kept()[0][3] <= 3000


def test_a_pin_holds_back_the_automatic_compaction_and_no_other_path():
    log = Led()
    log.fill(5, max_bytes=3000)
    pinned = log.put(b"/b")[1]
    log.apply(pin_body(0, 0, 0, b"/b", b"/c", pinned, 3600))
    for _ in range(50):
        log.put(b"/a/k")
    log.apply(
        *Compactor(HistoryPolicy(revisions=5), log.machine.kept_history, memory_pressure()).due_commands(0)
    )
    assert log.machine.kept_history().oldest_revision == pinned and log.kept()[0][3] <= 3000


def test_a_pin_whose_revision_is_gone_does_not_switch_off_a_later_one():
    log = Led()
    gone = log.fill(50, max_bytes=3000)
    pinned = log.put(b"/a/k", b"wanted")[1]
    log.apply(*(pin_body(0, 0, 0, b"/a/k", b"/a/k", each, 3600) for each in (gone, pinned)))
    for _ in range(50):
        log.put(b"/a/k")
    log.wait(1)
    log.apply(
        *Compactor(HistoryPolicy(revisions=5), log.machine.kept_history, memory_pressure()).due_commands(0)
    )
    assert log.machine.kept_history().oldest_revision == pinned == log.kept()[0][5]


def test_a_pin_that_holds_too_much_does_not_take_a_later_one_with_it(monkeypatch):
    monkeypatch.setattr(kept, "DEFAULT_KEPT_BYTES", 50_000)
    log, revisions = Led(), []
    log.fill(1, max_bytes=3000)
    for value in (b"first", b"second"):
        revisions.append(log.put(b"/a/k", value)[1])
        log.apply(pin_body(0, 0, 0, b"/a/k", b"/a/k", revisions[-1], 3600))
        for _ in range(70):
            log.put(b"/a/k")
    log.apply(protocol.compact_body(0, 0, 0, log.machine.revision))
    log.wait(1)
    assert [log.value_at(b"/a/k", each) for each in revisions] == [codes.COMPACTED, b"second"]


def test_pins_are_bounded():
    log = Led()
    results = log.apply(*(pin_body(0, 0, 0, b"a", b"a", 1 + n, 9) for n in range(codes.MAX_PINS + 1)))
    assert [result[0] for result in results[-2:]] == [codes.OK, codes.TOO_LARGE]


def test_after_a_restore_a_kept_path_does_not_answer_for_the_revisions_of_the_lost_cluster():
    log = Led()
    first = log.fill(2)
    last = log.machine.revision
    log.machine.await_bump()
    log.apply(leases.bump_restored_body(1_000_000))
    log.wait(1)
    found = [log.value_at(b"/a/k", revision) for revision in (first, last, last + 1, 999_999, 1_000_000)]
    assert found == [b"0", b"1", codes.COMPACTED, codes.COMPACTED, b"1"]


# ---------------------------------------------------------------- archives


def expected(log, now_ms=DATE_MS, **lags_ms):
    told = {digest_of(name).hex(): lag for name, lag in lags_ms.items()}
    status = log.machine.history.archives.status(now_ms, told)
    return status["archives"], status["archive_lag_ms"]


def test_an_archive_is_expected_until_it_is_forgotten_and_then_its_lag_is_gone_too():
    log = Led()
    assert log.apply(note_body(0, 0, 0, "a", archives.VERIFIED, 0, 0))[0][2] == 0
    log.apply(note_body(0, 0, 0, "a", archives.BASE, 500, 9000), history.time_body(DATE_MS + 1000))
    log.apply(note_body(0, 0, 0, "a", archives.VERIFIED, 0, 0))
    log.wait(1)
    assert expected(log, DATE_MS + 3000, a=2500) == ([("a", 9000, 3500, 2000, True, False, 2500)], 2500)
    assert [each[2] for each in log.apply(*(forget_body(0, 0, 0, name) for name in "ba"))] == [0, 1]
    assert expected(log, DATE_MS + 3000, a=2500) == ([], 0)
    assert expected(log, DATE_MS + 3000, a=1500) == ([], 1500), "its archiver has spoken since"


@pytest.mark.parametrize(
    ("told", "lags", "shown"),
    [({"a": 5, "b": 900}, [5, 900], 900), ({"a": 5}, [5, 0], 0), ({"b": 900, "other": 7}, [0, 900], 0)],
)
def test_one_archive_does_not_hide_the_lag_of_another(told, lags, shown):
    log = Led()
    log.apply(*(note_body(0, 0, 0, name, archives.BASE, 0, 9) for name in "ab"))
    rows, lag_ms = expected(log, **told)
    assert ([row.lag_ms for row in rows], lag_ms) == (lags, shown)


def test_a_restored_cluster_misses_each_of_several_archives_until_it_is_written_or_forgotten():
    log = Led()
    log.apply(*(note_body(0, 0, 0, name, archives.BASE, 0, 9) for name in "abc"))
    for revision in (1_000_000, 2_000_000):
        log.machine.await_bump()
        log.apply(leases.bump_restored_body(revision), note_body(0, 0, 0, "a", archives.BASE, 0, 9))
        rows, lag_ms = expected(log, a=5)
        assert [row.name for row in rows if row.is_of_lost_cluster] == ["b", "c"] and lag_ms == 0
    log.apply(note_body(0, 0, 0, "b", archives.BASE, 0, 9), forget_body(0, 0, 0, "c"))
    assert expected(log, a=5, b=6)[1] == 6


def test_a_restored_cluster_expects_any_new_archive_in_place_of_the_only_one():
    log = Led()
    log.apply(note_body(0, 0, 0, "a", archives.BASE, 0, 9))
    log.machine.await_bump()
    log.apply(leases.bump_restored_body(1_000_000))
    assert [each.is_of_lost_cluster for each in expected(log)[0]] == [True]
    log.apply(note_body(0, 0, 0, "new", archives.BASE, 0, 9))
    assert [each.name for each in expected(log)[0]] == ["new"]


# ---------------------------------------------------------------- claims


def txn(*operations):
    return transaction_body(0, 0, 0, b"", encode_list(operations), b"")


def put(key, value=b"", lease=0):
    return codes.PUT, key, value, lease, 0


@pytest.mark.parametrize("version", [3, 4])
@pytest.mark.parametrize(
    ("operations", "fits"),
    [
        ([put(b"/q/job/claim", lease=7)], True),
        ([put(b"/q/lock/7", b"host", 7)], True),
        ([put(b"/q/a longer name", b"v"), (codes.DELETE, b"/q/job", b"", 0)], True),
        ([put(b"/q/job/claim", lease=8), (codes.DELETE, b"/waits", b"", 0)], True),
        ([put(b"/q/job/claim", lease=8)], False),
        ([put(b"/q/job/claim")], False),
        ([put(b"/q/data", b"v", 7)], False),
        ([put(b"/q/lock/7", bytes(257), 7)], False),
        ([put(b"/q/a", lease=7), put(b"/q/b", lease=7)], False),
        ([put(b"/q/a longer name", b"vv"), (codes.DELETE, b"/q/job", b"", 0)], False),
    ],
)
def test_a_full_path_takes_one_claim_of_each_lease_and_moves(version, operations, fits):
    bodies = [txn(*operations)]
    if len(operations) == 1:
        bodies.append(protocol.put_body(0, 0, 0, *operations[0][1:3], lease=operations[0][3]))
    for body in bodies:
        log = Led(version)
        log.apply(leases.grant_body(0, 0, 0, 60, 7), leases.grant_body(0, 0, 0, 60, 8))
        log.apply(txn(put(b"/q/job", b"v"), put(b"/waits", lease=8)), set_quota_body(0, 0, 0, b"/q", 1, 1))
        log.wait(0)
        assert log.apply(body)[0][0] == (codes.OK if fits and version == 4 else codes.SPACE_EXCEEDED)
