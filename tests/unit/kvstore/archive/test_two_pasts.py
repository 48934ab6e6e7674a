"""Nodes on a copy of the disks run an archiver on the archive of the original."""

import random
from contextlib import suppress

import pytest

from kvstore import protocol
from kvstore.archive.catalog import DISPUTED_NAME, Base, LogFile, Mark, parse_name
from kvstore.archive.errors import DamagedArchive, WrongArchive
from kvstore.archive.lineage import Lineage
from kvstore.archive.log_file import decode_log_file, encode_log_file
from kvstore.archive.storage import scratch_file
from kvstore.errors import AssentError
from tests.harness.draws import draws
from tests.unit.kvstore.archive.world import HOUR, World, records


def original_and_copy(seed=0):
    """Both archivers are accepted, because the copy is level with the archive."""
    original = World(seed=seed)
    original.work()
    original.save()
    copy = World(original.storage, seed=seed + 1000)
    copy.log, copy.now_ms, copy.lease_ms = original.log, original.now_ms, original.lease_ms
    copy.roll_back(len(original.log))
    copy.start()
    copy.save()
    return original, copy


def put(world, *keys):
    world.write(*(protocol.put_body(0, 0, 0, key.encode(), b"") for key in keys))
    world.archiver.catch_up()


def newest(world):
    return Lineage(world.storage).store_at(None).machine.digest()


def check_is_forked(world, shared_revision):
    assert "two pasts" in " ".join(Lineage(world.storage).verify())
    with pytest.raises(DamagedArchive, match="two pasts"):
        newest(world)
    shared = Lineage(world.storage).moment_of(shared_revision).rebuilt.machine
    assert records(shared) == records(world.machine, shared_revision)


def move_out(world, index):
    """Does what the message says."""
    for name in list(world.storage.files):
        file = parse_name(name)
        if name == DISPUTED_NAME or (file and file[not isinstance(file, Base)] >= index):
            del world.storage.files[name]


@pytest.mark.parametrize("has_base", [False, True])
@pytest.mark.parametrize("is_copy_first", [False, True])
@pytest.mark.parametrize("copy_keys", ["x", "xy", "xyz"])
def test_files_that_disagree_are_a_fork_until_a_person_chooses(copy_keys, is_copy_first, has_base):
    original, copy = original_and_copy()
    revision, index = original.machine.revision, len(original.log) + 1
    copy.clock_ahead_ms = 2000 * HOUR * has_base
    steps = [lambda: (put(copy, *copy_keys), copy.keep()), lambda: (put(original, "a"), put(original, "b"))]
    for step in steps if is_copy_first else reversed(steps):
        with suppress(WrongArchive):
            step()
    check_is_forked(original, revision)
    files = set(original.storage.files)
    for world in (original, copy):
        with pytest.raises(WrongArchive, match=f"from log index {index} on"):
            world.keep()
        world.start()
        with pytest.raises(WrongArchive, match="two pasts"):
            world.archiver.catch_up()
    assert set(original.storage.files) == files | {DISPUTED_NAME}
    assert "two pasts" in Lineage(original.storage).why_uncertain(), "the nodes raise an alarm for this"

    move_out(original, index)
    original.start()
    original.save()
    assert Lineage(original.storage).verify() == [] and newest(original) == original.machine.digest()


def test_a_replay_ends_at_the_last_entry_that_both_pasts_share():
    original, copy = original_and_copy()
    put(copy, "same", "x")
    put(original, "same", "a", "b")
    with pytest.raises(DamagedArchive, match=f"can be restored is revision {original.machine.revision - 2} "):
        newest(original)
    with pytest.raises(DamagedArchive, match="two pasts"):
        Lineage(original.storage).store_at(original.machine.revision - 1)


def test_the_base_of_a_copy_is_not_continued_with_the_log_of_the_original():
    original, copy = original_and_copy()
    revision = original.machine.revision
    copy.clock_ahead_ms = 2000 * HOUR
    put(copy, "same")
    copy.write(*(protocol.put_body(0, 0, 0, key, b"") for key in (b"x", b"y")))
    copy.keep()  # and its archiver is killed
    put(original, "same", "a", "b")
    put(original, "c")
    check_is_forked(original, revision)


def test_a_base_that_an_earlier_version_stored_ahead_of_its_log_is_replaced():
    original, copy = original_and_copy()
    copy.write(protocol.put_body(0, 0, 0, b"x", b""))
    with scratch_file() as file:
        with file.open("wb") as opened:
            copy.save_snapshot(opened, 1)
        copy.storage.upload(Base(len(copy.log), Mark(copy.machine.revision, copy.now_ms)).name, file)
    original.write(*(protocol.put_body(0, 0, 0, key, b"") for key in (b"a", b"b")))
    original.start()
    original.save()
    assert newest(original) == original.machine.digest()


@pytest.mark.parametrize("has_gap", [False, True])
def test_the_archiver_of_quiet_nodes_notices_a_copy_that_is_ahead(has_gap):
    original, copy = original_and_copy()
    for _ in range(5):
        copy.work()
    copy.first_index = len(copy.log) if has_gap else 1
    copy.save()
    original.save()
    with pytest.raises(WrongArchive, match=f"from log index {len(original.log) + 1} on"):
        original.save()
    check_is_forked(original, original.machine.revision)
    assert f"nothing after revision {original.machine.revision} " in " ".join(Lineage(copy.storage).verify())
    with pytest.raises(DamagedArchive, match="two pasts"):
        Lineage(copy.storage).moment_of(copy.machine.revision)


def test_two_pasts_that_an_earlier_version_has_merged_into_one_file_are_found():
    original, copy = original_and_copy()
    revision, files = original.machine.revision, original.storage.files
    put(copy, "x")
    put(original, "a", "b")
    parts = original.catalog.spare[-1], original.catalog.log_files[-1]
    one, other = (decode_log_file(each, files.pop(each.name)) for each in parts)
    merged = LogFile(parts[0].first_index, parts[1].last_index, parts[1].mark)
    files[merged.name] = encode_log_file(merged, one._replace(blocks=one.blocks + other.blocks))
    check_is_forked(original, revision)


@pytest.mark.parametrize("seed", draws(range(30)))
def test_whatever_two_archivers_do_the_newest_moment_is_of_one_past(seed):
    worlds, choose, pasts = original_and_copy(seed), random.Random(seed), set()
    running = {*worlds}
    for _ in range(25):
        pasts |= {each.machine.digest() for each in worlds}
        world, step = choose.choice(worlds), choose.choice(["work", "work", "copy", "keep", "start"])
        try:
            if step == "work":
                world.work(choose.choice([1, 1, 2 * HOUR]))
            elif step == "start":
                world.start()[0].catch_up()
                running.add(world)
            elif world in running:
                world.keep() if step == "keep" else world.archiver.catch_up()
        except WrongArchive:
            running.discard(world)
        except AssentError as error:
            assert "behind the archive" in str(error)
        with suppress(DamagedArchive):
            assert newest(world) in pasts
