"""A restored cluster takes an archive over only when the heartbeat of its predecessor stands still."""

import pytest

from kvstore.archive import service
from kvstore.archive.heartbeat import COPY_SECONDS, Heartbeats, NotYet
from kvstore.archive.lineage import Lineage
from kvstore.archive.storage import Directory
from kvstore.archive.succession import ClusterFolder
from kvstore.node.restore_source import read_source
from kvstore.node.source_watch import ClusterFacts, Predecessor, fault_of
from tests.unit.kvstore.archive.successors import Cluster, founded
from tests.unit.kvstore.archive.world import World


class Pair:
    """A cluster with a heartbeat, and a cluster that was restored from its archive."""

    def __init__(self, directory):
        self.path, self.now = directory / "archive", 0
        self.path.mkdir()
        self.root = Directory(self.path)
        self.first = Cluster(self.root).join().live()
        self.copy = Cluster(self.root, 1, founded(self.path, directory / "data", 1), self.first.now_ms + 1000)
        self.beat()
        self.restart()

    def restart(self):
        self.heartbeats = Heartbeats(lambda: self.now)

    def beat(self):
        Heartbeats().renew(self.root)

    def after(self, seconds):
        self.now += seconds
        try:
            self.copy.join(self.heartbeats).live()
        except NotYet as error:
            assert not self.root.folders()
            return "alive" if error.is_alive else "waits"
        assert Lineage(self.root).newest().cluster_id == self.copy.cluster_id
        return "taken"


@pytest.fixture
def pair(tmp_path):
    return Pair(tmp_path)


@pytest.mark.parametrize("content", [b"", b"\xff", b'{"format": 2}'])
def test_any_heartbeat_must_stand_still_for_twenty_seconds(pair, content):
    assert [pair.after(0), pair.after(19)] == ["waits", "waits"]
    pair.root.write("heartbeat", content)
    assert [pair.after(5), pair.after(19), pair.after(1)] == ["alive", "alive", "taken"]


def test_a_rising_log_is_a_sign_of_life(pair):
    assert pair.after(0) == "waits"
    pair.first.live(1)
    assert [pair.after(20), pair.after(19)] == ["alive", "alive"]


def test_a_listing_that_misses_the_last_log_file_once_is_no_sign_of_life(pair, tmp_path):
    pair.first.work()
    pair.first.archiver.catch_up()
    last = max(pair.path.glob("changes-*"))
    assert pair.after(0) == "waits"
    hidden = last.rename(tmp_path / "hidden")
    assert pair.after(5) == "waits"
    hidden.rename(last)
    assert [pair.after(5), pair.after(10)] == ["waits", "taken"]


@pytest.mark.parametrize(
    ("keeps_versions", "beats_once", "beats", "warnings"),
    [(False, False, 3, 0), (True, False, 3, 1), (True, True, 1, 0)],
)
def test_versions_get_one_warning_or_one_beat(monkeypatch, keeps_versions, beats_once, beats, warnings):
    world, written, has_stopped = World(), [], iter([False, False, False, True])
    monkeypatch.setattr(service, "Feed", lambda *_: world)
    running = service.Service(
        (world, world),
        ("n1",),
        ClusterFolder(world.storage),
        world.policy,
        warn=world.warnings.append,
        on_base=lambda _: None,
        heartbeats=Heartbeats(),
        beats_once=beats_once,
    )
    running.once()
    world.storage.keeps_versions, world.storage.write = keeps_versions, lambda name, _: written.append(name)
    running._is_serving, running._is_stopping.wait = lambda _: True, lambda _: next(has_stopped)
    running._beat_on()
    assert written == ["heartbeat"] * beats and str(world.warnings).count("--no-heartbeat") == warnings


def test_an_archive_without_a_heartbeat_is_taken_at_once(pair):
    pair.root.delete("heartbeat")
    assert pair.after(0) == "taken"


@pytest.mark.parametrize("has_twin", [False, True])
def test_an_archiver_that_lives_through_the_loss_counts_from_its_own_last_beat(pair, has_twin):
    pair.heartbeats.renew(pair.root)
    if has_twin:
        pair.beat()
    assert [pair.after(2 * COPY_SECONDS), pair.after(20)] == ["waits" if has_twin else "taken", "taken"]


def test_a_forgotten_copy_does_not_use_a_pause_of_the_other_archiver(pair):
    pair.after(0)
    pair.beat()
    assert [pair.after(COPY_SECONDS), pair.after(3600)] == ["alive", "alive"]
    pair.restart()
    assert [pair.after(0), pair.after(20)] == ["waits", "taken"]


def test_only_the_copy_has_an_alarm_and_only_while_the_heartbeat_changes(pair):
    first = pair.first.cluster_id
    watches = {
        ClusterFacts(first): Predecessor(),
        ClusterFacts(pair.copy.cluster_id, (first,)): Predecessor(),
    }

    def alarms(now):
        source = read_source(str(pair.path), None, tries_files=True)
        for known, watch in watches.items():
            watch.see(source, known, now)
            yield "still written" in fault_of(source._replace(is_contested=watch.lives), known)

    assert [*alarms(0), *alarms(2)] == [False] * 4
    pair.beat()
    assert [*alarms(6), *alarms(25)] == [False, True] * 2
    assert [*alarms(26)] == [False, False]
