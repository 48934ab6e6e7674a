"""Rules of the guard's parts that the stories of whole replicas do not show."""

import threading
from types import SimpleNamespace
from unittest.mock import Mock, patch

import psutil
import pytest

from raft import Replicated, Unstorable, command
from raft.applier.replica_applier import ReplicaApplier
from raft.fence_mark import MemoryFence
from raft.guard.applier import SYNC_SECONDS
from raft.guard.child import Forks
from raft.guard.comparison import IDLE_SECONDS_PER_STEP, Comparison
from raft.guard.journal import Journal
from raft.guard.machine import MARK_BYTES
from raft.guard.pace import COMPARISON_FACTOR, JOURNAL_FACTOR
from raft.guard.probation import Probation
from raft.guard.record import Fingerprint, Record
from raft.guard.replication import SnapshotWish
from raft.guard.starting_point import StartingPoint
from raft.guard.states import State
from tests.unit.raft.guard.world import World

PLACES = frozenset({"count"})


class Counter(Replicated):
    def __init__(self):
        self.count = 0

    @command
    def add(self):
        self.count += 1


class Scanned:
    """A comparison whose every reading of the state takes a second."""

    def __init__(self, steps):
        self.now, self.readings, self.error, self.journal = 1000.0, 0, None, Journal(None, None)
        machine = SimpleNamespace(places=PLACES, steps=steps, scan=self._scan, fingerprint_version=1)
        reading = Mock(scan=lambda places: (self._scan(places), False))
        self.comparison = Comparison(machine, MemoryFence(), self.journal, reading, lambda: self.now)
        self.comparison.is_on = True

    def _scan(self, _places):
        self.now, self.readings = self.now + 1, self.readings + 1
        if self.error:
            raise Unstorable(self.error)
        yield 7

    def finish(self):
        self.comparison.work(lambda: False, do_commands_wait=True)
        self.comparison.note_commands()


def look_idle(comparison, index):
    for _ in range(2):
        comparison.look_if_idle(index, is_idle=True)


@pytest.mark.parametrize(
    ("occasion", "steps", "pause_seconds"),
    [
        (look_idle, 10_000, 10_000 * IDLE_SECONDS_PER_STEP),
        (Comparison.glance, 0, JOURNAL_FACTOR),
        (Comparison.meet_entry, 1, COMPARISON_FACTOR / 4),
    ],
)
def test_a_costly_state_is_read_again_only_after_a_pause(occasion, steps, pause_seconds):
    scanned, seen = Scanned(steps), []
    for index in (1, 2, 3):
        occasion(scanned.comparison, index)
        scanned.finish()
        seen.append((scanned.readings, scanned.journal.record.fingerprint.at))
        scanned.now += 0.6 * pause_seconds
    assert seen == [(1, 1), (1, 1), (2, 3)]


def test_each_new_reason_for_an_unreadable_state_is_logged_once(caplog):
    scanned = Scanned(1)
    for scanned.error in ("a lock", "a lock", "a socket"):
        scanned.comparison.begin(1, PLACES, is_needed=True)
        scanned.finish()
    assert [record.args for record in caplog.records] == [("a lock",), ("a socket",)]


def test_a_journal_drops_its_fingerprint_only_when_its_trust_changes():
    journal = Journal(None, None)
    journal.keep(seen := Fingerprint(1, PLACES, 7))
    journal.distrust(is_split=False)
    assert journal.record.fingerprint == seen
    journal.distrust(is_split=True)
    assert journal.is_split and journal.record.fingerprint is None


def test_an_agreed_fingerprint_is_checked_before_a_later_one_of_a_single_peer():
    probation, agreed = Probation("n1", Journal(None, None), 0, 1.0), Fingerprint(3, PLACES, 7)
    probation.hear("n2", Record(1, bytearray(5 * MARK_BYTES), Fingerprint(5, PLACES, 8), agreed))
    assert probation.due(1, PLACES) == agreed


@pytest.mark.parametrize(
    ("lacking", "fits"),
    [({"shop.Ticket.is_paid"}, False), ({"self.more"}, False), ({"shop.A", "shop.A.b"}, True)],
)
def test_only_a_whole_type_may_be_lacking_for_the_check_of_a_replay(lacking, fits):
    journal, places = Journal(None, None), frozenset({"self.sold", "shop.Ticket", "shop.Ticket.buyer"})
    journal.put(1, bytes(5 * MARK_BYTES))
    journal.keep(Fingerprint(5, places | lacking, 7))
    assert bool(Probation("n1", journal, 0, 1.0).due(1, places)) == fits


def test_a_start_may_go_back_to_the_last_confirmed_snapshot():
    journal = Journal(None, None)
    journal.note(25)
    assert StartingPoint(journal, [10, 20, 30, 40], 40).choices == [20, 30, 40]


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_child_that_is_dropped_is_ended():
    before, forks = set(psutil.Process().children()), Forks(lambda: 0.0)
    reader = forks.run(iter(threading.Event().wait, None))
    [process] = set(psutil.Process().children()) - before
    del reader
    assert process.wait() == -9


@pytest.fixture
def world(tmp_path):
    with World(tmp_path, Counter, size=1) as made:
        made.at("n1").add()
        yield made


def actor(world, name):
    return world.replicas["n1"]._system._by_name[name].actor


def test_the_journal_is_synced_again_and_again(world):
    sync = actor(world, "applier")._journal.sync = Mock()
    world.run(6.5 * SYNC_SECONDS)
    assert sync.call_count == 6


def test_snapshots_are_paused_again_after_a_costly_one(world):
    manager = actor(world, "replication")._snapshot_manager
    world.run(1)
    assert not manager.is_paused
    actor(world, "applier")._snapshot_pace._pace.spend(world.clock.now(), 10)
    world.run(1)
    assert manager.is_paused


def test_a_confirmation_frees_the_snapshots_before_the_confirmed_one(world):
    replication = actor(world, "replication")
    world.snapshot("n1")
    replication._confirmed_index, replication._wal = 0, Mock(starts=lambda: [10, 20, 30, 40])
    free = replication._snapshot_manager.free_kept = Mock()
    replication._note_wish(SnapshotWish(False, False, 25))
    assert free.called and replication._kept() == {20, 30}


def test_a_replica_opens_no_session_while_it_waits_for_the_records_of_its_peers(tmp_path):
    """Its commands would be applied by the others, though it may yet refuse them as not applied."""
    with World(tmp_path, Counter) as world:
        world.at("n1").add()
        world.restart("n1")
        applier = actor(world, "applier")
        with patch.object(ReplicaApplier, "_follow_session") as follow:
            applier._follow_session()
        assert applier._state is State.ASKING and not follow.called
