"""A cache and settings against a plain model of the store, which is compacted, restarted and replaced.

Their callbacks read the copy, take time and raise.
"""

import asyncio
import itertools
import os
import sys
from contextlib import suppress
from functools import partial

import pytest
from pydantic import BaseModel, Field, field_validator

from kvstore.client import Operation
from kvstore.client.errors import ClusterMismatch, RevisionWentBack
from kvstore.client.ops.paging import Pager
from kvstore.recipes import Cache, Settings, cache_proof
from kvstore.recipes.background_steps import OffLoop
from kvstore.recipes.settings import InvalidSettings
from tests.harness.client_world import pass_time
from tests.harness.draws import draws

NAMES = b"a", b"b", b"c", b"d"
SETTLING_SECONDS = 20


class Model(BaseModel):
    a: int = 0
    b: int = 0
    c: int = 0
    d: int = 0

    @field_validator("a")
    @classmethod
    def is_lucky(cls, value):
        if value % 13 == 0:
            sys.exit("unlucky")
        return value


def is_valid(keys):
    return int(keys.get(b"a", 1)) % 13 != 0


class Store:
    """Writes to the node, and knows each state that the path has had in any history."""

    def __init__(self, world):
        self.world, self.numbers = world, itertools.count(1)
        self.keys, self.states, self.revision, self.saved = {}, [{}], 0, None
        self.writer = world.program()
        self.revision = self.writer.do(self.writer.client.put, "/other", "").revision
        self.empty = world.copy_of_disk()

    def change(self):
        rng, operations = self.world.rng, []
        self.keys = dict(self.keys)
        for name in rng.sample(NAMES, rng.randint(1, 2)):
            if name in self.keys and rng.random() < 0.3:
                del self.keys[name]
                operations.append(Operation.delete(b"/it/" + name))
            else:
                self.keys[name] = b"%d" % next(self.numbers)
                operations.append(Operation.put(b"/it/" + name, self.keys[name]))
        self.states.append(self.keys)
        self.revision = self.writer.do(self.writer.client.txn().then(*operations).commit).revision

    def compact(self):
        self.revision = self.writer.do(self.writer.client.put, "/other", "").revision
        self.writer.do(self.writer.client.compact, self.revision)

    def save(self):
        self.saved = self.world.copy_of_disk(), self.keys

    def restart(self):
        self.world.restart_node(self.world.any_seconds(0.1, 8))

    def replace(self):
        """It comes back as an older copy, and is written to until it has passed its old revision."""
        world, reached = self.world, self.revision
        disk, self.keys = self.saved if self.saved and world.rng.random() < 0.6 else (self.empty, {})
        hidden = [each for each in world.programs if world.rng.random() < 0.7]
        world.replace_node(disk, hidden_from=hidden)
        self.writer, self.saved = world.program(), None
        for _ in range(world.rng.randrange(3)):
            self.change()
        self.revision = 0
        while self.revision < reached:
            self.revision = self.writer.do(self.writer.client.put, "/other", "").revision
        world.show_node(hidden)


class Follower:
    """A program with a copy, and with what its callback was told."""

    def __init__(self, world, kind, store):
        self.world, self.kind, self.store, self.program = world, kind, store, world.program()
        self.told, self.is_inside, self.faults = {}, False, []
        self.looks = world.rng.random() < 0.5  # otherwise nothing would revive a follower that has died
        client = self.program.client
        if kind == "cache":
            self.copy = Cache(client, "/it", on_change=self.on_change)
        else:
            self.copy = Settings(client, "/it", Model, on_change=self.on_change)
        self.starting = self.program.start(self.start)

    async def start(self):
        await self.copy.start(may_be_empty=True)

    def keys(self):
        return self.copy.copy() if self.kind == "cache" else keys_of(self.copy.current)

    async def on_change(self, change):
        rng = self.world.rng
        if self.is_inside:
            self.faults.append("two callbacks at a time")
        self.is_inside = True
        try:
            if not self.starting.done() or self.looks:
                with suppress(RevisionWentBack):
                    if self.keys() not in self.store.states:
                        self.faults.append(f"the copy has {self.keys()}, which the store never had")
            if rng.random() < 0.4:
                await asyncio.sleep(self.world.any_seconds(0.01, 2))
            self.note(change)
        finally:
            self.is_inside = False
        if rng.random() < 0.25:
            raise rng.choice([ValueError, SystemExit, asyncio.CancelledError, GeneratorExit])

    def note(self, change):
        if self.kind == "settings":
            self.told = keys_of(change)
            return
        if self.told.pop(change.name, None) != change.previous:
            self.faults.append(f"{change} does not follow what was told before")
        if change.value is not None:
            self.told[change.name] = change.value


def keys_of(model):
    return {name.encode(): b"%d" % value for name, value in model if value}


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["cache", "settings"])
@pytest.mark.parametrize("story", draws(range(3)))
def test_a_copy_is_of_one_history_and_tells_each_change_in_order(world, kind, story):
    store, followers = Store(world), []
    steps = [store.change] * 6 + [store.compact, store.save, store.restart, store.replace]
    for _ in range(3):
        for _ in range(3):
            store.change()
        while not is_valid(store.keys):
            store.change()
        followers.append(Follower(world, kind, store))
        world.run(0.1)
        for _ in range(10):
            world.rng.choice(steps)()
            if world.rng.random() < 0.2:
                world.rng.choice(followers).program.pause(world.any_seconds(0.5, 7))
            world.run(world.any_seconds(0.01, 6))
        while not is_valid(store.keys):
            store.change()
        world.run(SETTLING_SECONDS)
        for each in followers:
            assert each.faults == []
            assert each.told == store.keys
            assert each.keys() == store.keys and each.copy.age_seconds() <= 10


@pytest.fixture
def on_loop(monkeypatch):
    """The world has no threads, so files are written in the event loop."""

    async def wait(step):
        return step.function()

    monkeypatch.setattr(OffLoop, "wait", wait)


def following(world, keys):
    writer, program = world.program(), world.program()
    for number in range(keys):
        writer.do(writer.client.put, f"/it/{number}", "old")
    cache = program.do(Cache(program.client, "/it").start)
    world.run(1)
    return writer, program, cache


@pytest.mark.parametrize("is_busy", [False, True])
def test_an_outage_costs_a_proof_and_no_second_read(world, is_busy, caplog, monkeypatch):
    writer, program, cache = following(world, 50)
    if is_busy:
        writer.do(writer.client.put, "/it/1", "new")
        writer.do(writer.client.delete, "/it/2")
        world.run(0.1)
    pages, took = [], Pager.took
    monkeypatch.setattr(Pager, "took", lambda self, page: (pages.append(len(page.items)), took(self, page)))
    world.restart_node(3)
    world.run(8)
    assert program.do(cache.catch_up) and cache.age_seconds() <= 10
    assert pages == [int(is_busy)] and "cache_read_again" not in caplog.text


def test_a_store_that_is_filled_again_in_the_same_order_is_noticed_at_once(world, caplog):
    writer = world.program()
    writer.do(writer.client.put, "/other", "")
    empty = world.copy_of_disk()
    _, program, cache = following(world, 5)
    world.replace_node(empty, hidden_from=[program])
    writer = world.program()
    for number in range(5):
        writer.do(writer.client.put, f"/it/{number}", "old" if number else "new")
    world.show_node([program])
    world.run(1)
    assert program.do(cache.catch_up) and cache["0"] == b"new"
    assert caplog.text.count("event=cache_read_again") == 1


def test_reading_raises_after_a_wipe(world):
    *_, cache = following(world, 5)
    world.replace_node(None)
    world.run(SETTLING_SECONDS)
    with pytest.raises(ClusterMismatch, match="restart the program"):
        cache.get("0")


def test_a_start_blames_the_change_that_ended_the_last_valid_state(world, caplog):
    program = world.program()
    for name, value in ("a", "1"), ("a", "no number"), ("b", "2"):
        program.do(program.client.put, f"/it/{name}", value)
    settings = program.do(Settings(program.client, "/it", Model).start)
    assert settings.current == Model(a=1) and "event=settings_invalid key='/it/a'" in caplog.text


def test_invalid_keys_after_an_empty_start_are_logged_and_followed(world, caplog):
    writer, program = world.program(), world.program()
    writer.do(writer.client.put, "/it/a", "no number")
    program.cut(4, is_heard=False)
    settings = program.do(partial(Settings(program.client, "/it", Model).start, may_be_empty=True))
    world.run(5)
    assert program.do(settings.catch_up) and settings.current == Model()
    assert caplog.text.count("event=settings_invalid key='/it/a'") == 1
    writer.do(writer.client.put, "/it/a", "1")
    assert program.do(settings.catch_up) and settings.current == Model(a=1)


@pytest.mark.parametrize("kind", ["cache", "settings"])
def test_a_start_that_is_cancelled_while_it_saves_loses_no_call(world, kind, tmp_path, monkeypatch):
    async def slowly(step):
        await pass_time(1)
        return step.function()

    monkeypatch.setattr(OffLoop, "wait", slowly)
    program, told = world.program(), []
    program.do(program.client.put, "/it/a", "1")
    make = Cache if kind == "cache" else partial(Settings, model=Model)
    copy = make(program.client, "/it", on_change=told.append, file=tmp_path / "file")
    starting = program.start(copy.start)
    world.run(1.5)
    starting.cancel()
    world.finish(starting)
    program.do(copy.start)
    world.run(1)
    assert len(told) == 1


@pytest.mark.parametrize("most", [1, 64])
def test_a_history_that_differs_only_in_its_deletions_is_noticed(world, most, monkeypatch):
    monkeypatch.setattr(cache_proof, "MAX_DELETED", most)
    writer, program, cache = following(world, 4)
    disk = world.copy_of_disk()
    for name in "10":
        writer.do(writer.client.delete, f"/it/{name}")
    world.run(1)
    world.replace_node(disk, hidden_from=[program])
    writer = world.program()
    for name in "12":
        writer.do(writer.client.delete, f"/it/{name}")
    world.show_node([program])
    world.run(1)
    assert program.do(cache.catch_up) and sorted(cache) == [b"0", b"3"]


def test_settings_that_read_again_find_the_last_valid_state(world, tmp_path, on_loop):
    writer, program = world.program(), world.program()
    writer.do(writer.client.put, "/it/b", "1")
    first = program.do(Settings(program.client, "/it", Model, file=tmp_path / "file").start)
    first.close()
    for name, value in ("b", "2"), ("a", "no number"):
        writer.do(writer.client.put, f"/it/{name}", value)
    program.cut(4, is_heard=False)
    second = program.do(Settings(program.client, "/it", Model, file=tmp_path / "file").start)
    assert second.current == Model(b=1)
    world.run(5)
    assert second.current == Model(b=2)


class Stricter(Model):
    b: int = Field(default=0, le=1)


def test_a_stricter_release_neither_puts_a_shared_file_back_nor_starts_empty_unasked(
    world, tmp_path, on_loop
):
    program, file = world.program(), tmp_path / "file"
    for value in "12":
        program.do(program.client.put, "/it/b", value)
    program.do(Settings(program.client, "/it", Model, file=file).start).close()
    good = file.read_bytes()
    os.utime(file, (0, 0))
    program.do(Settings(program.client, "/it", Stricter, file=file).start).close()
    assert file.read_bytes() == good

    async def start_thrice():
        settings = Settings(program.client, "/it", Stricter, file=file)
        for _ in range(2):
            with pytest.raises(InvalidSettings):
                await settings.start()
        return await settings.start(may_be_empty=True)

    program.cut(20, is_heard=False)
    assert program.do(start_thrice).current == Stricter()
