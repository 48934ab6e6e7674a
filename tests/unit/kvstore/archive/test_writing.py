"""The archiver and the keeper: interruptions, gaps, rivals, other clusters, merging and rotation."""

import os
import threading
import time
from contextlib import suppress
from types import SimpleNamespace

import pytest

from kvstore.archive import service
from kvstore.archive.archiver import Archiver
from kvstore.archive.errors import ArchiveUnavailable, NoSuchMoment, WrongArchive
from kvstore.archive.replay import Replay
from kvstore.archive.restore import store_at
from kvstore.archive.storage import ABANDONED_SECONDS, Directory, read_catalog
from kvstore.archive.succession import ClusterFolder
from kvstore.errors import DeadlineExceeded, NoLeader
from tests.harness.draws import draws
from tests.harness.waiting import wait_for
from tests.unit.kvstore.archive.world import BEGAN_MS, HOUR, World, records


def check_all_that_is_listed(world):
    replay = Replay(world.storage)
    assert replay.verify() == []
    for span in replay.catalog.spans:
        revisions = range(span.start.revision, span.end.revision + 1)
        for revision in {revisions[0], revisions[-1], *world.random.choices(revisions, k=10)}:
            assert records(replay.at_revision(revision).machine) == records(world.machine, revision)
    assert store_at(replay, None).machine.digest() == world.machine.digest()


@pytest.mark.parametrize("seed", draws(range(4)))
def test_two_archivers_that_are_killed_at_any_write_leave_one_unbroken_span(seed):
    world = World(seed=seed, span_seconds=3 * HOUR)
    rivals = [world.start(), world.start()]
    for _ in range(150):
        world.work(world.random.choice([1, 1, 1, 600]))
        which = world.random.randrange(2)
        world.archiver, world.keeper = rivals[which]
        world.storage.changes_left = world.random.randrange(30)
        try:
            world.archiver.catch_up()
            if world.random.random() < 0.3:
                world.keep()
        except ArchiveUnavailable:
            rivals[which] = world.start()
    world.storage.changes_left = None
    world.save()
    check_all_that_is_listed(world)
    assert world.catalog.spans[-1].start.time_ms <= world.now_ms - 3 * HOUR * 1000
    assert world.warnings == []


def test_an_archiver_that_fell_behind_names_what_is_missing_and_takes_a_new_base():
    world = World()
    world.save()
    world.work()
    world.save()
    last = world.machine.revision
    world.work(), world.work()
    world.first_index = len(world.log)
    world.archiver.catch_up()
    [warning] = world.warnings
    assert f"revision {last} " in warning and f"revision {world.machine.revision} " in warning
    world.work()
    world.archiver.catch_up()
    world.archiver.tell()
    assert world.told[-1].age_ms == 0, "without a base, the nodes must not be told that all is saved"

    world.start()  # killed before the base
    world.save()
    world.archiver.tell()
    assert world.told[-1].age_ms
    assert [span.end.revision for span in world.catalog.spans] == [last, world.machine.revision]
    check_all_that_is_listed(world)
    with pytest.raises(NoSuchMoment, match=f"before it is revision {last} "):
        Replay(world.storage).at_revision(last + 1)


def test_a_kill_between_a_new_base_and_the_first_log_file_leaves_no_entry_unaccounted_for():
    world = World()
    world.save()
    for _ in range(2):
        world.work()
        world.first_index = len(world.log)
        world.archiver.catch_up()
        world.work()
        world.keep()
        world.start()
    world.work()
    world.save()
    check_all_that_is_listed(world)


def test_a_node_is_told_what_to_keep_before_the_storage_is_written_to():
    world = World()
    world.storage.changes_left = 0
    with pytest.raises(ArchiveUnavailable):
        world.archiver.catch_up()
    assert world.told == [(len(world.log), 0)]


def test_a_slow_node_that_has_the_entries_prevents_a_gap(monkeypatch):
    world = World()
    archiver = world.archiver = Archiver(
        world, ["slow", "quick"], world.storage, timeout_seconds=5, warn=world.warnings.append
    )
    world.save()
    world.work()
    fetch = world.fetch

    def confirm(endpoint, seconds):
        if endpoint == "slow" and seconds < 5:
            raise DeadlineExceeded("no answer")

    monkeypatch.setattr(world, "confirm", confirm)
    monkeypatch.setattr(
        world, "fetch", lambda endpoint, *rest: fetch(endpoint, *rest) if endpoint == "slow" else None
    )
    with pytest.raises(DeadlineExceeded):
        archiver.catch_up()
    archiver.catch_up()
    assert not world.warnings and len(world.catalog.spans) == 1
    check_all_that_is_listed(world)


def test_without_a_majority_the_last_committed_entries_are_still_saved():
    world = World()
    world.save()
    world.work()
    world.has_majority = False
    with pytest.raises(NoLeader):
        world.archiver.catch_up()
    check_all_that_is_listed(world)


@pytest.mark.parametrize("has_overtaken", [False, True])
def test_a_cluster_that_began_anew_with_the_same_id_cannot_write_to_the_archive(has_overtaken):
    world = World()
    world.work()
    world.save()
    files = dict(world.storage.files)
    other = World(world.storage, began_ms=BEGAN_MS + 1)
    for _ in range(20 * has_overtaken):
        other.work()
    with pytest.raises(WrongArchive, match="begun anew"):
        other.save()
    assert world.storage.files == files


def test_small_log_files_are_merged_and_no_entry_is_written_often():
    world = World()
    world.save()
    for second in range(1, 1500):
        world.work()
        world.archiver.catch_up()
        if second % 30 == 0:
            world.keep()
    world.keep(), world.keep(), world.keep()
    assert len(world.storage.files) < 50
    assert world.storage.written_bytes < 10 * sum(world.storage.sizes().values())
    check_all_that_is_listed(world)


def test_a_log_file_that_is_found_damaged_makes_a_base_due():
    world = World()
    world.save()
    for _ in range(20):
        world.work()
        world.archiver.catch_up()
    name = world.catalog.log_files[5].name
    world.storage.files[name] = world.storage.files[name][:-1]
    world.keep(), world.keep()
    assert name in world.warnings[0]
    assert store_at(Replay(world.storage), None).machine.digest() == world.machine.digest()


def test_rotation_keeps_the_span_and_little_more():
    world = World(span_seconds=5 * HOUR)
    for _ in range(40):
        world.work(HOUR // 2)
        world.save()
    [span] = world.catalog.spans
    assert 5 * HOUR <= (world.now_ms - span.start.time_ms) / 1000 <= 7 * HOUR
    wanted = world.now_ms - 5 * HOUR * 1000
    assert Replay(world.storage).at_time(wanted).machine.revision == world.revision_at[wanted]


def test_a_clock_that_jumps_ahead_deletes_no_change():
    world = World(span_seconds=5 * HOUR)
    for _ in range(6):
        world.work(HOUR // 2)
        world.save()
    [before] = world.catalog.spans
    world.now_ms += 10_000 * HOUR * 1000
    world.keep()
    assert world.catalog.spans[0].start == before.start and len(world.catalog.spans) == 1


def test_behind_a_load_balancer_the_archiver_asks_one_node_by_name():
    world, asked = World(), set()
    status, fetch = world.status, world.fetch
    named = {"way_to": lambda name, _: f"node://{name}", "ways": lambda _="": {"n1": "tcp://inside:7001"}}
    world.status = lambda *given: SimpleNamespace(**vars(status(*given)) | named)
    world.fetch = lambda endpoint, *more: asked.add(endpoint) or fetch(endpoint, *more)
    world.work()
    world.save()
    assert asked == {"node://n1"} and world.catalog.restorable_index == len(world.log)


def test_an_idle_cluster_gets_no_further_base():
    world = World()
    world.save()
    world.now_ms += 10 * HOUR * 1000
    files = dict(world.storage.files)
    world.save()
    assert world.storage.files == files


def test_a_listing_that_misses_a_new_log_file_shows_no_hole(monkeypatch):
    world = World()
    for _ in range(4):
        world.work()
        world.save()
    whole = world.storage.sizes()
    listings = iter([{name: 1 for name in whole if name != world.catalog.log_files[1].name}, whole])
    monkeypatch.setattr(world.storage, "sizes", lambda: next(listings))
    assert read_catalog(world.storage).restorable_index == len(world.log)


def test_a_directory_has_private_files_and_loses_only_its_own_leftovers(tmp_path):
    world = World(Directory(tmp_path))
    for name in ("changes-old.partial", "changes-new.partial", "mine.partial", "base-of-mine"):
        (tmp_path / name).touch(0o600)
        if "new" not in name:
            os.utime(tmp_path / name, (0, time.time() - 2 * ABANDONED_SECONDS))
    for _ in range(2):
        world.work()
        world.save()
    assert {file.name for file in tmp_path.glob("*.partial")} == {"changes-new.partial", "mine.partial"}
    assert {file.stat().st_mode & 0o777 for file in tmp_path.iterdir()} == {0o600}
    check_all_that_is_listed(world)


def test_an_archiver_that_slept_while_another_one_worked_finds_nothing_missing():
    world = World()
    world.save()
    sleeper = world.archiver, world.keeper
    world.start()
    world.work()
    world.save()
    world.first_index = len(world.log)
    world.work()
    world.archiver, world.keeper = sleeper
    world.save()
    assert (world.warnings, world.catalog.gaps, len(world.catalog.bases)) == ([], [], 1)
    check_all_that_is_listed(world)


@pytest.mark.parametrize("is_emptied", [False, True])
def test_files_that_vanish_under_the_archiver_of_an_idle_cluster_are_told_and_made_up_for(is_emptied):
    world = World()
    for _ in range(3):
        world.work()
        world.save()
    for name in list(world.storage.files) if is_emptied else [world.catalog.log_files[-1].name]:
        del world.storage.files[name]
    world.save(), world.save()
    assert len(world.warnings) == 1
    assert store_at(Replay(world.storage), None).machine.digest() == world.machine.digest()


@pytest.mark.parametrize("can_write", [True, False])
def test_an_emptied_storage_is_noticed_before_the_next_tidying(monkeypatch, can_write):
    world, bases = World(), []
    monkeypatch.setattr(service, "Feed", lambda *_: world)
    monkeypatch.setattr(service, "TIDY_SECONDS", HOUR)
    monkeypatch.setattr(service, "LOOK_SECONDS", 0.001)
    monkeypatch.setattr("kvstore.archive.archiver.TELL_SECONDS", 0)
    world.storage.write_every_seconds = 0.005
    world.storage.sweep = lambda _: bases.append(world.catalog.bases)  # the end of a round
    running = service.Service(
        (world, world),
        ("n1",),
        ClusterFolder(world.storage),
        world.policy,
        warn=world.warnings.append,
        on_base=lambda _: None,
    )

    def run():
        with suppress(EOFError):
            running.run(HOUR)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        wait_for(lambda: bases and world.told[-1].age_ms)
        world.storage.changes_left = None if can_write else 0
        world.storage.files = {}
        wait_for(lambda: len(bases) > 1 if can_write else not world.told[-1].age_ms)
    finally:
        running._fatal = EOFError()
        running._is_stopping.set()
        thread.join()
    assert sum("vanished" in each for each in world.warnings) == 1
    assert bool(world.catalog.bases) == can_write
