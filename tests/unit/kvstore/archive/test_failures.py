"""An archiver notices bad storage, wrong clocks, forked logs and its own standstill."""

import json
import threading
from contextlib import suppress
from types import SimpleNamespace

import pytest

from kvstore import protocol
from kvstore.archive import service
from kvstore.archive.catalog import Base, Mark, time_of
from kvstore.archive.errors import (
    ArchiveUnavailable,
    DamagedArchive,
    NoSuchMoment,
    NothingSaved,
    WrongArchive,
)
from kvstore.archive.expectation import Expectation
from kvstore.archive.policy import POLICY_NAME, Policy, read_policy
from kvstore.archive.replay import Replay
from kvstore.archive.restore import moment_of, store_at
from kvstore.archive.succession import ClusterFolder
from kvstore.errors import NoLeader
from kvstore.protocol.archives import ExpectedArchive
from kvstore.protocol.history import time_body
from tests.harness.bodies import set_time_body
from tests.harness.old_commands import version_bodies
from tests.harness.waiting import wait_for
from tests.unit.kvstore.archive.world import BEGAN_MS, HOUR, MemoryStorage, World

YEAR_MS = 365 * 24 * HOUR * 1000


class BadStorage(MemoryStorage):
    """Stores the files whose names begin with `prefix` as `harm` returns them; None is not at all."""

    prefix, harm = "nothing", None

    def write(self, name, data):
        if (data := self.harm(data) if name.startswith(self.prefix) else data) is not None:
            super().write(name, data)


def refuse(*_):
    raise ArchiveUnavailable("no room")


def run_for(world, rounds, seconds=HOUR):
    for _ in range(rounds):
        world.work(seconds)
        world.save()


def is_whole(world):
    replay = Replay(world.storage)
    return replay.verify() == [] and store_at(replay, None).machine.digest() == world.machine.digest()


# -- storage


@pytest.mark.parametrize("prefix", ["archive.json", "base-", "changes-"])
@pytest.mark.parametrize(
    "harm", [lambda _: None, lambda _: b"", lambda data: data[:-3], lambda data: b"?" + data[1:]]
)
def test_a_file_that_is_not_kept_as_written_is_noticed_and_written_again(prefix, harm):
    world = World(BadStorage())
    world.storage.prefix, world.storage.harm = prefix, harm
    with pytest.raises(ArchiveUnavailable, match="has not kept"):
        world.save()
    assert not any(name.startswith(prefix) for name in world.storage.files)
    world.storage.prefix = "nothing"
    run_for(world, 1)
    assert is_whole(world)


def test_a_bad_base_that_could_not_be_read_back_lets_no_good_one_go(monkeypatch):
    world = World(BadStorage(), span_seconds=1)
    world.policy = world.policy._replace(keep=1)
    world.start()
    world.save()
    world.storage.prefix, world.storage.harm = "base-", lambda data: data[:-1]
    with monkeypatch.context() as patch, pytest.raises(ArchiveUnavailable, match="no room"):
        patch.setattr(world.storage, "fetched", refuse)
        run_for(world, 1)
    with pytest.raises(ArchiveUnavailable, match="has not kept"):
        world.keep()
    assert is_whole(world)


def test_an_empty_base_of_an_earlier_version_is_replaced():
    world = World()
    world.save()
    world.storage.files[world.catalog.bases[0].name] = b""
    world.start()
    world.save()
    assert is_whole(world) and "is empty" in world.warnings[0]


def test_old_files_are_deleted_and_log_files_merged_while_bases_fail():
    world = World(BadStorage())
    run_for(world, 2)
    for _ in range(20):
        world.work()
        world.archiver.catch_up()
    world.policy = Policy(1, 1, 0, 0, 1)
    world.start()
    world.storage.prefix, world.storage.harm = "base-", refuse
    with pytest.raises(ArchiveUnavailable):
        run_for(world, 1)
    assert len(world.catalog.bases) == len(world.catalog.log_files) == 1 and is_whole(world)


def test_bases_are_taken_while_deletes_are_refused(monkeypatch):
    world = World(span_seconds=1)
    monkeypatch.setattr(world.storage, "delete", refuse)
    for _ in range(5):
        with suppress(ArchiveUnavailable):
            run_for(world, 1)
    assert len(world.catalog.bases) == 5


def test_the_archive_remembers_what_it_keeps():
    world = World()
    world.save()
    assert read_policy(world.storage) == world.policy
    world.policy = Policy()
    world.start()
    world.save()
    assert read_policy(world.storage) == Policy()


@pytest.mark.parametrize(
    "wrong",
    [b"", b"[]", b"[" * 100_000, {"format": 2}, {"keep": 0}, {"every": "1"}, {"keep_daily": -1}],
    ids=len,
)
def test_a_strange_policy_deletes_nothing(wrong):
    storage = MemoryStorage()
    is_text = isinstance(wrong, bytes)
    storage.files[POLICY_NAME] = wrong if is_text else json.dumps({"format": 1} | Policy()._asdict() | wrong)
    with pytest.raises(DamagedArchive):
        read_policy(storage)


# -- clocks


@pytest.mark.parametrize("ahead_ms", [-YEAR_MS, YEAR_MS])
def test_bases_and_rotation_do_not_depend_on_the_time_of_the_history(ahead_ms):
    found = []
    for each in (0, ahead_ms):
        world = World(began_ms=BEGAN_MS + each, span_seconds=3 * HOUR)
        world.clock_ahead_ms = -each
        run_for(world, 20, HOUR // 2)
        found.append((world.catalog.bases, [log_file[:2] for log_file in world.catalog.log_files]))
    assert found[0] == found[1] and world.catalog.log_files[0].first_index > 20
    assert any("clock" in each for each in world.warnings) == (ahead_ms > 0)


def test_a_time_at_which_the_history_was_ahead_is_refused():
    world = World(began_ms=BEGAN_MS + YEAR_MS)
    world.clock_ahead_ms = -YEAR_MS
    run_for(world, 1)
    with pytest.raises(NoSuchMoment, match="name a revision"):
        Replay(world.storage).at_time(BEGAN_MS + 2000 * HOUR)


def world_with_a_wrong_clock(ahead_ms):
    """Returns it with a time before the wrong write."""
    world = World()
    world.write(*version_bodies(4, world.now_ms))
    run_for(world, 3)
    before_ms = world.now_ms - 1000 * HOUR
    world.write(time_body(world.now_ms + ahead_ms), protocol.put_body(0, 0, 0, b"/wrong", b""))
    return world, before_ms


def test_a_time_at_which_the_clock_was_behind_is_refused():
    world, _ = world_with_a_wrong_clock(-600_000)
    doubtful_ms = world.now_ms - 300_000
    run_for(world, 2)
    for restore in (store_at, moment_of):
        with pytest.raises(NoSuchMoment, match="clock of the cluster was wrong"):
            restore(Replay(world.storage), time_of(doubtful_ms))
    assert Replay(world.storage).at_time(world.now_ms).machine.revision == world.machine.revision


def test_after_a_clock_was_ahead_times_are_refused_until_the_time_is_set_back():
    world, before_ms = world_with_a_wrong_clock(24 * HOUR * 1000)
    run_for(world, 2)
    doubtful_ms = world.now_ms - 1000
    with pytest.raises(NoSuchMoment, match="clock of the cluster was wrong"):
        Replay(world.storage).at_time(doubtful_ms)
    world.write(set_time_body(0, 0, 0))
    for seconds in (60, 60, HOUR, 60):
        run_for(world, 1, seconds)
    replay = Replay(world.storage)
    assert replay.catalog.spans[-1].end.time_ms == world.now_ms
    for time_ms in (before_ms, *list(world.revision_at)[-4:]):
        assert moment_of(replay, time_of(time_ms)).mark.revision == world.revision_at[time_ms]
    with pytest.raises(NoSuchMoment, match="clock of the cluster was wrong"):
        replay.at_time(doubtful_ms)


def test_an_archiver_whose_clock_is_behind_does_not_shift_the_times():
    world = World()
    world.clock_ahead_ms = -2000 * HOUR
    run_for(world, 4)
    for time_ms, revision in list(world.revision_at.items())[1:]:
        assert Replay(world.storage).at_time(time_ms).machine.revision == revision


def test_bases_with_names_from_the_future_are_rotated():
    world = World()
    world.policy = world.policy._replace(keep=100)
    world.start()
    run_for(world, 8)
    for base in world.catalog.bases:
        name = Base(base.log_index, Mark(base.mark.revision, BEGAN_MS + YEAR_MS)).name
        world.storage.files[name] = world.storage.files.pop(base.name)
    first = world.catalog.bases[0]
    world.policy = Policy(HOUR, 1, 0, 0, 2 * HOUR)
    world.start()
    run_for(world, 5, 60)
    assert world.catalog.bases[0] == first and len(world.catalog.bases) == 2, (
        "one new base, and no change lost"
    )
    run_for(world, 3)
    assert max(base.mark.time_ms for base in world.catalog.bases) <= world.now_ms and is_whole(world)


@pytest.mark.parametrize("ahead_ms", [-YEAR_MS, YEAR_MS])
def test_an_archiver_whose_clock_is_wrong_for_a_while_loses_no_recent_change_and_no_daily_base(ahead_ms):
    world = World()
    world.policy = Policy(HOUR, 1, 7, 0, 7 * 24 * HOUR)
    world.start()
    run_for(world, 4, 24 * HOUR)
    before = world.catalog.bases[:-1]
    for world.clock_ahead_ms in (ahead_ms, 0):
        run_for(world, 2)
    assert world.catalog.spans[0].bases[:3] == before and len(world.catalog.spans) == 1


# -- forks


def forked_world(works):
    world = World()
    world.work()
    index = len(world.log)
    run_for(world, 2, 1)
    world.roll_back(index)
    for _ in range(works):
        world.work()
    return world


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("works", [0, 20])
def test_nodes_that_were_set_back_are_refused_also_when_they_have_compacted_the_proof(works, is_restarted):
    world = forked_world(works)
    before = world.catalog
    if is_restarted:
        world.start()
    with pytest.raises(WrongArchive, match="older copies"):
        world.save()
    for _ in range(20):
        world.work()
    world.first_index = len(world.log)
    world.start()
    with pytest.raises(WrongArchive, match=r"the file forked.*older copies"):
        world.save()
    assert (world.catalog.bases, world.catalog.log_files) == (before.bases, before.log_files)


def test_an_archive_with_only_a_base_shows_a_fork_too():
    world = World()
    world.work()
    world.save()
    world.roll_back(2)
    for _ in range(20):
        world.work()
    world.start()
    with pytest.raises(WrongArchive, match="differ"):
        world.save()


def test_nodes_without_a_majority_add_no_other_log_to_the_archive():
    world = forked_world(20)
    log_files, world.has_majority = world.catalog.log_files, False
    with pytest.raises(NoLeader):
        world.archiver.catch_up()
    assert world.catalog.log_files == log_files


def test_the_right_nodes_go_on_after_a_copy_of_them_was_refused():
    world = World()
    run_for(world, 2, 1)
    copy = World(world.storage)
    with pytest.raises(WrongArchive):
        copy.save()
    assert world.catalog.has_met_fork
    world.start()
    run_for(world, 1, 1)
    assert is_whole(world) and not world.catalog.has_met_fork


def test_a_running_archiver_ends_the_refusal_that_a_copy_has_left():
    world = World()
    run_for(world, 2, 1)
    with pytest.raises(WrongArchive):
        World(world.storage).save()
    assert world.keeper.has_met_fork()
    run_for(world, 2, 1)
    world.first_index = len(world.log)
    world.start()
    run_for(world, 1, 1)
    assert not world.keeper.has_met_fork()


def test_a_log_that_cannot_be_compared_gets_a_new_base():
    world = forked_world(20)
    world.start()
    world.first_index = world.archiver.saved_index + 1
    world.save()
    assert store_at(Replay(world.storage), None).machine.digest() == world.machine.digest()
    assert "do not lead" in Replay(world.storage).verify()[0]


def test_the_cluster_hears_of_each_new_base_and_of_no_age_that_is_not_known(monkeypatch):
    told, warnings, base = [], [], Base(1, Mark(1, 4000))
    monkeypatch.setattr(
        "kvstore.archive.expectation.note_base_steps", lambda name, age_seconds, _: age_seconds
    )
    client = SimpleNamespace(lowlevel=SimpleNamespace(run=told.append))
    expectation = Expectation(client, "s3://b/a", HOUR, warnings.append, lambda: 10)
    hidden = ExpectedArchive("", 1, 1, 1, False, False)

    def ages(newest, rows=(hidden,), version=4):
        told.clear()
        expectation.note(SimpleNamespace(cluster_version=version, archives=rows), newest)
        return told

    assert ages(base, (), version=3) == ages(None) == ages(Base(1, Mark(1, YEAR_MS))) == []
    assert ages(None, ()) == [0]
    client.lowlevel.run = refuse
    assert ages(base) == ages(base) == [] and len(warnings) == 1
    client.lowlevel.run = told.append
    assert ages(base) == [6]
    assert ages(base) == []
    for row in (hidden._replace(name="another"), hidden._replace(is_of_lost_cluster=True)):
        assert ages(base, [row]) == [6]


# -- standstill


@pytest.fixture
def running(monkeypatch):
    world = World(BadStorage())
    monkeypatch.setattr(service, "Feed", lambda *_: world)
    for name in ("LOOK_SECONDS", "WATCH_SECONDS"):
        monkeypatch.setattr(service, name, 0.001)
    world.storage.write_every_seconds = 0.001
    world.service = service.Service(
        (world, world),
        ("n1",),
        ClusterFolder(world.storage),
        world.policy,
        warn=world.warnings.append,
        on_base=lambda _: None,
    )
    yield world
    for thread in world.service._threads:
        thread.join()


@pytest.mark.parametrize("prefix", ["changes-", "base-"])
def test_an_archiver_that_saves_nothing_of_use_ends(running, prefix):
    running.storage.prefix, running.storage.harm = prefix, refuse
    running.confirm = lambda *_: running.work() if prefix == "changes-" else None
    with pytest.raises(NothingSaved):
        running.service.run(0.2)


def test_an_archiver_that_ends_does_not_say_that_it_keeps_trying(running):
    """The disk fills during a base backup. The end interrupts that backup's wait for its log."""
    save_snapshot, is_full = running.save_snapshot, threading.Event()

    def fill_the_disk(file, timeout_seconds):
        running.storage.prefix, running.storage.harm = "changes-", refuse
        running.work()
        is_full.set()
        return save_snapshot(file, 1)

    running.save_snapshot = fill_the_disk
    with pytest.raises(NothingSaved):
        running.service.run(0.01, lambda: wait_for(lambda: is_full.is_set() and running.warnings))
    assert running.service.has_ended(60)
    assert running.warnings == ["no room. The command keeps trying"]


def test_a_base_waits_for_its_log_and_not_for_the_next_round(running):
    running.storage.write_every_seconds = HOUR
    save_snapshot, upload, saved = running.save_snapshot, running.storage.upload, []
    running.save_snapshot = lambda file, timeout_seconds: (running.work(), save_snapshot(file, 1))[1]
    running.storage.upload = lambda *given: (saved.append(running.catalog.last_index), upload(*given))

    def end_with_a_base():
        if running.catalog.bases:
            raise EOFError

    with pytest.raises(EOFError):
        running.service.run(30, end_with_a_base)
    assert saved == [running.catalog.bases[0].log_index]


def test_an_archiver_that_is_stuck_in_a_call_ends(running, monkeypatch):
    monkeypatch.setattr(service, "END_SECONDS", 0)
    is_stuck, is_freed = threading.Event(), threading.Event()
    running.confirm = lambda *_: (is_stuck.set(), is_freed.wait())
    try:
        with pytest.raises(NothingSaved, match="does not return"):
            running.service.run(0.01, is_stuck.wait)
        assert not running.service.has_ended()
    finally:
        is_freed.set()


def test_the_archiver_of_an_idle_cluster_does_not_end(running):
    rounds, looks = threading.Semaphore(0), iter(range(20))
    running.confirm = lambda *_: rounds.release()

    def after_a_whole_round():
        while rounds.acquire(blocking=False):
            pass
        rounds.acquire(), rounds.acquire()
        next(looks)

    with pytest.raises(StopIteration):
        running.service.run(0.002, after_a_whole_round)
