"""Each moment of an archive comes back as it was, and whatever cannot is named."""

import tracemalloc

import pytest

from kvstore import protocol
from kvstore.archive import stops
from kvstore.archive.errors import DamagedArchive, NoSuchMoment, WrongArchive
from kvstore.archive.log_file import block_of, decode_log_file, encode_log_file
from kvstore.archive.replay import Rebuilt, Replay
from kvstore.archive.restore import moment_of, snapshot_of, store_at
from kvstore.base.codes import (
    ADD,
    ADD_KEY,
    ADD_USER,
    CLUSTER_VERSION,
    REMOVE_KEY,
    REMOVE_USER,
    SET_LOGIN,
    SET_PASSWORD,
)
from kvstore.protocol.users import user_body, user_tag_of
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.entries import EntryBatch
from raft.state_machine import restore_all
from tests.harness.bodies import raise_revision_body
from tests.harness.draws import draws
from tests.harness.old_commands import version_bodies
from tests.unit.kvstore.archive.world import HOUR, World, records


def busy_world(seed=0):
    """Its archive has three bases, each with log files behind it."""
    world = World(seed=seed)
    world.save()
    for step in range(14):
        world.work(HOUR if step % 5 == 4 else 1)
        world.save()
    assert len(world.catalog.bases) == 3
    return world


@pytest.mark.nightly
@pytest.mark.parametrize("seed", draws(range(2)))
@pytest.mark.parametrize("near", [1, stops.NEAR_REVISIONS])
def test_every_revision_and_time_is_the_store_as_it_was(seed, near, monkeypatch):
    monkeypatch.setattr(stops, "NEAR_REVISIONS", near)  # with 1, long steps pass the revision
    world = busy_world(seed)
    replay = Replay(world.storage)
    for revision in range(1, world.machine.revision + 1):
        machine = replay.at_revision(revision).machine
        assert (machine.revision, records(machine)) == (revision, records(world.machine, revision))
    for time_ms, revision in world.revision_at.items():
        assert replay.at_time(time_ms).machine.revision == revision
        if time_ms < world.now_ms:
            assert replay.at_time(time_ms + 999).machine.revision == revision


def test_moments_outside_the_archive_are_refused():
    world = World()
    world.work()
    world.save()
    world.work()
    world.save()
    replay, [span] = Replay(world.storage), world.catalog.spans
    for restore, wanted, said in [
        (replay.at_revision, span.start.revision - 1, "begins at"),
        (replay.at_time, span.start.time_ms - 1, "begins at"),
        (replay.at_revision, span.end.revision + 1, "ends at"),
        (replay.at_time, span.end.time_ms + 1, "ends at"),
    ]:
        with pytest.raises(NoSuchMoment, match=said):
            restore(wanted)


def test_a_revision_that_a_raise_passed_over_is_refused():
    world = World()
    world.save()
    world.write(raise_revision_body(0, 0, 0, 100_000))
    for _ in range(5):
        world.work()
    world.save()
    assert Replay(world.storage).at_revision(100_001).machine.revision == 100_001
    with pytest.raises(NoSuchMoment, match="never had"):
        Replay(world.storage).at_revision(50_000)


@pytest.mark.parametrize("harm", ["delete", "cut", "flip", "swap"])
def test_a_harmed_log_file_is_named_with_the_last_moment_before_it(harm):
    world = busy_world()
    other, before, log_file, _ = world.catalog.log_files[-4:]
    files, data = world.storage.files, world.storage.files[log_file.name]
    files[log_file.name] = {"cut": data[:-9], "flip": data[:50] + b"?" + data[51:]}.get(
        harm, files[other.name]
    )
    named = log_file.name
    if harm == "delete":
        del files[log_file.name]
        named = f"{log_file.first_index} to {log_file.last_index}"
    for when in (None, log_file.mark.revision):
        with pytest.raises(DamagedArchive, match=f"{named}.* is revision {before.mark.revision} "):
            moment_of(Replay(world.storage), when)
    moment = moment_of(Replay(world.storage), before.mark.revision)
    assert records(moment.rebuilt.machine) == records(world.machine, before.mark.revision)
    assert named in moment.warnings[-1]
    assert named in " ".join(Replay(world.storage).verify())


def test_a_log_file_that_is_lost_between_two_bases_fails_the_trial_but_not_the_newest_moment():
    world = busy_world()
    del world.storage.files[world.catalog.log_files[2].name]
    assert len(Replay(world.storage).verify()) == 1
    assert store_at(Replay(world.storage), None).machine.digest() == world.machine.digest()


def test_a_damaged_base_is_named_and_an_older_one_used():
    world = busy_world()
    name = world.catalog.bases[-1].name
    world.storage.files[name] = world.storage.files[name][:-1]
    moment = moment_of(Replay(world.storage), None)
    assert moment.rebuilt.machine.digest() == world.machine.digest()
    assert name in moment.warnings[0] and name in Replay(world.storage).verify()[0]


def test_the_trial_sees_intact_log_files_that_do_not_lead_to_the_next_base():
    world = busy_world()
    wrong = [(term, kind, body.replace(b"/time", b"/tame")) for term, kind, body in world.log]
    log_file = world.catalog.log_files[1]
    content = decode_log_file(log_file, world.storage.files[log_file.name])
    batch = EntryBatch(log_file.first_index, wrong[log_file.first_index - 1 : log_file.last_index])
    world.storage.files[log_file.name] = encode_log_file(
        log_file, content._replace(blocks=[block_of(batch.encode())])
    )
    [problem] = Replay(world.storage).verify()
    assert world.catalog.bases[1].name in problem


def test_log_files_that_are_merged_after_the_listing_are_found():
    world = World()
    world.save()
    for _ in range(20):
        world.work()
        world.archiver.catch_up()
    replay = Replay(world.storage)
    world.keep(), world.keep(), world.keep()
    assert len(world.catalog.log_files + world.catalog.spare) == 1
    assert store_at(replay, None).machine.digest() == world.machine.digest() and not replay.damages


@pytest.mark.parametrize("is_raised", [True, False])
def test_a_command_that_the_cluster_has_carried_out_is_not_refused_in_a_replay(is_raised):
    """One before the raise was refused by the cluster, too. Without a raise, the base is wrong."""
    world, add = World(), protocol.write_body(ADD, 0, 0, 0, b"/n", b"1")
    world.save()
    world.write(add, *(version_bodies(6, world.now_ms) if is_raised else ()), add)
    world.save()
    for log_file in world.catalog.log_files:
        content = decode_log_file(log_file, world.storage.files[log_file.name])
        world.storage.files[log_file.name] = encode_log_file(log_file, content._replace(rules=6))
    if is_raised:
        assert [item.value for item in records(store_at(Replay(world.storage), None).machine)] == [b"1"]
    else:
        with pytest.raises(WrongArchive, match="needs cluster version 6"):
            Replay(world.storage).newest()


def test_commands_of_a_later_version_are_not_passed_over():
    world = busy_world()
    log_file = world.catalog.log_files[-1]
    content = decode_log_file(log_file, world.storage.files[log_file.name])
    world.storage.files[log_file.name] = encode_log_file(
        log_file, content._replace(rules=CLUSTER_VERSION + 1)
    )
    with pytest.raises(WrongArchive, match="later release"):
        store_at(Replay(world.storage), None)


def change(action, name, *arguments):
    return user_body(0, 0, 0, action, name, *arguments)


def test_later_removals_hold_also_from_within_a_gap_and_refused_ones_do_not():
    world = World()
    world.write(*(change(ADD_USER, name) for name in ("gone", "again", "web", "safe", "weak")))
    world.write(change(ADD_KEY, "web", b"old", b"1" * 32), change(ADD_KEY, "web", b"new", b"2" * 32))
    world.work()
    world.save()
    revision = world.machine.revision
    world.work()
    world.write(change(REMOVE_USER, "again"), change(ADD_USER, "again"), change(SET_PASSWORD, "weak", b"x"))
    world.write(user_tag_of(world.machine.users.named("web")[0].number) + change(REMOVE_USER, "safe"))
    world.save()
    world.write(change(REMOVE_USER, "gone"), change(REMOVE_KEY, "web", b"old"))
    world.first_index = len(world.log)
    world.save()

    moment = moment_of(Replay(world.storage), revision)
    assert (moment.removed, moment.changed) == (["gone", "again", "web/old"], ["weak"])
    users = moment.rebuilt.machine.users
    assert [user.name for user in users.frozen()] == ["web", "safe", "weak"]
    assert list(users.public_keys()) == [b"2" * 32]


@pytest.mark.parametrize("keeps_users", [False, True])
@pytest.mark.parametrize("has_root", [False, True])
def test_a_login_that_was_switched_on_later_stays_on(has_root, keeps_users):
    world = World()
    world.write(*[change(ADD_USER, "root")] * has_root)
    world.save()
    revision = world.machine.revision
    world.work()
    world.write(change(SET_LOGIN, "", 1))
    world.save()
    moment = moment_of(Replay(world.storage), revision, keeps_users=keeps_users)
    restored = StoreMachine.offline()
    restore_all(restored, snapshot_of(moment.rebuilt, b"")[1])
    assert restored.users.must_log_in != keeps_users and "login" in moment.warnings[0]


def test_changes_of_users_that_a_revision_cannot_undo_are_named():
    world = World()
    world.write(*(change(ADD_USER, name) for name in ("app", "other")))
    world.save()
    world.work()
    revision = world.machine.revision
    world.write(change(REMOVE_USER, "app"))
    world.work()
    world.save()
    for when, is_named in ((revision, True), (revision - 1, False)):
        warning = moment_of(Replay(world.storage), when, keeps_users=True).warnings[0]
        assert ("the next one: app. " in warning) == is_named


def test_a_snapshot_of_a_moment_is_not_held_in_memory():
    world, size_bytes = World(), 32 << 20
    world.write(*(protocol.put_body(0, 0, 0, b"/%d" % key, bytes(size_bytes >> 7)) for key in range(128)))
    tracemalloc.start()
    try:
        meta, content = snapshot_of(Rebuilt(world.machine, world.cluster_id, 1), b"")
        assert sum(map(len, content)) == meta.size_bytes > size_bytes
        assert tracemalloc.get_traced_memory()[1] < size_bytes / 2
    finally:
        tracemalloc.stop()


def test_the_newest_revision_has_what_came_after_it_without_a_revision():
    world = World()
    world.save()
    world.work()
    world.write(protocol.delete_body(0, 0, 0, b"/nothing"), change(ADD_USER, "late"))
    world.save()
    assert moment_of(Replay(world.storage), world.machine.revision).rebuilt.machine.users.named("late")


def test_the_trial_names_files_that_lie_behind_another_damaged_one():
    world = busy_world()
    catalog = world.catalog
    names = [each.name for each in (*catalog.log_files[:2], catalog.bases[1], catalog.log_files[6])]
    for name in names:
        world.storage.files[name] = world.storage.files[name][:-1]
    said = " ".join(Replay(world.storage).verify())
    assert [name for name in names if name not in said] == []


@pytest.mark.parametrize("is_the_oldest", [False, True])
def test_what_rotation_deletes_during_a_trial_is_no_damage(is_the_oldest):
    world, told = busy_world(), []
    replay, second = Replay(world.storage, told.append), world.catalog.bases[1]
    old = [log_file for log_file in world.catalog.log_files if log_file.last_index < second.log_index]
    for each in old if is_the_oldest else [second]:
        del world.storage.files[each.name]
    assert replay.verify() == []
    assert any(f"at revision {world.catalog.bases[-1].mark.revision} " in each for each in told)


def test_the_time_that_is_listed_for_a_lone_base_can_be_restored():
    world = World()
    world.work()
    world.now_ms += 300
    world.save()
    [span] = world.catalog.spans
    assert span.start.rounded_up.time_ms == span.last_time_ms
    assert Replay(world.storage).at_time(span.last_time_ms).machine.revision == world.machine.revision
