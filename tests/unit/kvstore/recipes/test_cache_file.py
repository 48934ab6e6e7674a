"""A cache that keeps its state in a file, and starts from it during an outage."""

import errno
import math
import os
import random
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvstore.client import Client, KeyValue
from kvstore.errors import RequestRefused
from kvstore.recipes import Cache, CacheFileUnusable, Changed, Registry, cache_file
from kvstore.recipes.background_steps import OffLoop
from kvstore.recipes.cache_file import FORMAT_VERSION, CacheFile, State
from tests.harness.file_calls import FileCalls
from tests.harness.systems import IS_POSIX
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS
from tests.unit.kvstore.recipes.started_cache import caught_up, started
lazy from tests.harness.client_world import new_world

GOLDEN = Path(__file__).parents[3] / "promises/golden"
GOLDEN_TIME = 1_790_000_000.0
GOLDEN_ITEMS = {
    b"a": KeyValue(b"/app/a", b"1", 2, 5, 3, 0),
    b"b/\xff": KeyValue(b"/app/b/\xff", b"\0\xfe\n", 7, 7, 1, 99),
}


@pytest.fixture
def writer(cluster):
    with Client(cluster.endpoints) as client:
        client.put("/app/a", "1")
        yield client


@pytest.fixture
def file(tmp_path):
    return tmp_path / "app.cache"


def set_date(monkeypatch, unix_time):
    monkeypatch.setattr(cache_file, "time", SimpleNamespace(time=lambda: unix_time, monotonic=time.monotonic))


def is_private(file):
    """A mode says nothing on Windows. There, the campaign `windows` looks at the access list."""
    return file.stat().st_mode & 0o777 == 0o600 or not IS_POSIX


def loaded(file, part=b""):
    return CacheFile(file, part, b"/app/").load()


def test_it_starts_from_its_file_knows_the_age_and_then_follows(
    either, cluster, writer, tmp_path, monkeypatch
):
    file_calls = FileCalls(monkeypatch)
    file = tmp_path / "new" / "app.cache"
    with started(either, "/app", file=file) as first:
        assert loaded(file).items.keys() == {b"a"}
        writer.put("/app/b", "2")
        caught_up(either, first)
    assert is_private(file) and list(file.parent.iterdir()) == [file]
    assert file_calls.survives(file) or not IS_POSIX  # Windows syncs a folder without `os`
    writer.delete("/app/a")
    cluster.lead(None)
    set_date(monkeypatch, time.time() + 3600)
    changes, before = [], file.read_bytes()
    with started(either, "/app", file=file, client=either.client(timeout_seconds=0.2)):
        pass
    assert file.read_bytes() == before  # an outage does not make the state younger
    client = either.client(timeout_seconds=0.2)
    with started(either, "/app", file=file, client=client, on_change=changes.append) as second:
        assert either.do(second.copy) == {b"a": b"1", b"b": b"2"} and second.item("b") == first.item("b")
        assert 3600 <= second.age_seconds() < 4000
        cluster.lead("n1")
        wait_for(lambda: len(changes) == 3)
        assert changes == [Changed(b"a", b"1", None), Changed(b"b", b"2", None), Changed(b"a", None, b"1")]
        assert second.age_seconds() < 3600 and loaded(file).items.keys() == {b"b"}


def test_changes_and_the_time_reach_the_file_while_it_follows(either, writer, file, monkeypatch):
    monkeypatch.setattr(cache_file, "SAVE_SECONDS", 0.05)
    monkeypatch.setattr("kvstore.recipes.cache.CHECK_SECONDS", 0.05)
    with started(either, "/app", file=file):
        writer.put("/app/b", "2")
        wait_for(lambda: b"b" in loaded(file).items)
        now = time.monotonic()
        monkeypatch.setattr(cache_file, "REFRESH_SECONDS", 0.01)
        wait_for(lambda: loaded(file).fresh_at > now)


def test_without_a_good_file_an_outage_is_an_error(cluster, writer, file, client_clock):
    cluster.lead(None)
    with Client(cluster.endpoints, timeout_seconds=0.1) as client:
        with pytest.raises(RequestRefused):
            Cache(client, "/app", file=file).start()
        file.write_text("port: 80\n")
        with pytest.raises(CacheFileUnusable, match=r"app\.cache is damaged, or is not the file of a cache"):
            Cache(client, "/app", file=file).start()
        empty = Cache(client, "/app", file=file).start(may_be_empty=True)
        assert (empty.copy(), empty.age_seconds()) == ({}, math.inf)
        empty.close()
    cluster.lead("n1")
    with Cache(writer, "/app", file=file):
        assert loaded(file).items.keys() == {b"a"}
    assert Path(f"{file}.unusable").read_text() == "port: 80\n"


def test_the_file_of_other_keys_is_not_used(writer, file):
    with Cache(writer.under("/shop"), "/app", file=file):
        pass
    assert isinstance(loaded(file, b"/shop"), State)
    assert "has the keys of b'/shop/app/'" in loaded(file).reason
    with pytest.raises(ValueError, match="not a regular file"):
        Cache(writer, "/app", file=file.parent)


def test_a_full_disk_leaves_the_former_file_and_a_cache_that_works(writer, file, monkeypatch, caplog):
    def refuse(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    with Cache(writer, "/app", file=file) as following:
        monkeypatch.setattr("kvstore.system.durable_files.sync_file", refuse)
        writer.put("/app/b", "2")
        assert following.wait_for("b", timeout_seconds=WAIT_SECONDS) == b"2"
    assert loaded(file).items.keys() == {b"a"} and caplog.text.count("cache_file_not_written") == 1
    wait_for(lambda: list(file.parent.iterdir()) == [file])


@pytest.mark.parametrize("version", range(1, FORMAT_VERSION + 1))
def test_the_golden_file_of_each_format_is_read(version, monkeypatch):
    set_date(monkeypatch, GOLDEN_TIME + 1000)
    items, revision, fresh_at = loaded(GOLDEN / f"cache-{version}.bin")
    assert (items, revision) == (GOLDEN_ITEMS, 9) and 999 < time.monotonic() - fresh_at < 1100
    set_date(monkeypatch, GOLDEN_TIME - 1000)
    assert loaded(GOLDEN / f"cache-{version}.bin").fresh_at == -math.inf


def test_each_cut_and_each_changed_byte_is_noticed(file):
    whole, rng = (GOLDEN / "cache-1.bin").read_bytes(), random.Random(1)
    for at in range(len(whole)):
        for content in (
            whole[:at],
            whole[:at] + bytes([whole[at] ^ rng.randrange(1, 256)]) + whole[at + 1 :],
        ):
            file.write_bytes(content)
            assert isinstance(loaded(file), CacheFileUnusable)
    file.write_bytes(whole.replace(b"cache 1", b"cache 99"))
    assert "has format 99" in loaded(file).reason


@pytest.mark.parametrize("how", ["empty", "older revision", "empty, and further", "older key"])
def test_it_keeps_its_file_and_warns_if_the_cluster_has_lost_writes(either, writer, file, caplog, how):
    for value in "234":
        revision = writer.put("/app/a", value).revision
    with started(either, "/app", file=file):
        pass
    good = file.read_bytes()  # close() may write a later time into it
    with FakeCluster(1) as other, Client(other.endpoints) as client:
        if how.startswith("older"):
            client.put("/app/a", "1")
        for _ in range(10 if how in ("empty, and further", "older key") else 0):
            client.put("/other", "")
        cache = either.do(Cache(either.client(other.endpoints), "/app", file=file).start)
        assert cache.get("a") == (b"1" if how.startswith("older") else None)
        either.do(cache.close)
        assert "event=cache_file_kept" in caplog.text
        assert (
            loaded(file).items[b"a"].value == b"1" if how.startswith("older") else file.read_bytes() == good
        )
        either.do(cache.start)
        client.put("/app/b", "new")
        caught_up(either, cache)
        either.do(cache.close)
    assert b"b" in loaded(file).items
    former = Path(f"{file}.former-{revision}")
    assert former.read_bytes() == good and is_private(former)


def test_keys_that_were_merely_deleted_leave_no_former_file(either, writer, file, caplog):
    with started(either, "/app", file=file):
        pass
    writer.delete("/app/a")
    with started(either, "/app", file=file):
        assert loaded(file).items == {}
    assert [*file.parent.iterdir()] == [file] and not caplog.text


def test_a_last_key_that_was_deleted_and_compacted_does_not_return_from_the_file(either, writer, file):
    with started(either, "/app", file=file):
        pass
    writer.compact(writer.delete("/app/a").revision)
    with started(either, "/app", file=file):
        pass
    [former] = file.parent.glob("*.former-*")
    assert loaded(file).items == {} and b"a" in loaded(former).items


def test_the_instances_of_a_service_start_from_a_file(cluster, writer, file):
    services = Registry(writer, "/services")
    with services.register("web", "10.0.0.7:80"), services.find("web", file=file):
        saved = file.read_bytes()
    file.write_bytes(saved)
    cluster.lead(None)
    with (
        Client(cluster.endpoints, timeout_seconds=0.2) as client,
        Registry(client, "/services").find("web", file=file) as web,
    ):
        assert web.choose() == b"10.0.0.7:80"


@pytest.mark.parametrize(
    ("revision", "fresh_seconds", "has_change", "replaces"),
    [
        (9, -6, False, False),  # an idle worker, with a history that was lost since
        (9, -6, True, True),
        (8, -5, False, True),
        (7, -6, False, False),
        (6, -4, False, False),  # it has checked later, and missed a change since
        (6, -1, False, True),  # it has checked after the file was written, so the cluster has lost that
    ],
)
def test_an_older_state_does_not_replace_a_shared_file(file, revision, fresh_seconds, has_change, replaces):
    first, second = (CacheFile(file, b"", b"/app/") for _ in range(2))
    now, date = time.monotonic(), time.time()
    first.save(lambda: State({}, 7, now - 5))
    os.utime(file, (date - 2, date - 2))
    before = file.read_bytes()
    if has_change:
        second.note_change()
    second.save(lambda: State({}, revision, now + fresh_seconds))
    assert (file.read_bytes() != before) == replaces


def test_two_lost_states_of_one_revision_are_both_kept_and_each_once(file):
    for value in b"1", b"2", b"1", b"2":
        state = State({b"a": KeyValue(b"/app/a", value, 2, 2, 1, 0)}, 2, time.monotonic())
        CacheFile(file, b"", b"/app/").keep(state, "a test")
    kept = {path.name: loaded(path).items[b"a"].value for path in file.parent.iterdir()}
    assert kept == {"app.cache.former-2": b"1", "app.cache.former-2.2": b"2"}


def test_a_key_that_an_older_cluster_never_had_is_a_loss(writer, file, caplog):
    revision = writer.put("/app/b", "2").revision
    Cache(writer, "/app", file=file).start().close()
    with FakeCluster(1) as other, Client(other.endpoints) as client:
        for key in "/app/a", "/other", "/other":
            client.put(key, "1")
        Cache(client, "/app", file=file).start().close()
    assert b"b" in loaded(f"{file}.former-{revision}").items and b"b" not in loaded(file).items


@pytest.mark.posix
def test_a_running_cache_keeps_its_last_state_when_the_store_is_replaced(file, monkeypatch, caplog):

    async def on_loop(step):  # the world has no threads
        return step.function()

    monkeypatch.setattr(OffLoop, "wait", on_loop)
    with new_world(1) as world:
        writer, program = world.program(), world.program()
        writer.do(writer.client.put, "/other", "")
        older = world.copy_of_disk()
        revision = writer.do(writer.client.put, "/app/a", "old").revision
        cache = program.do(Cache(program.client, "/app", file=file).start)
        world.replace_node(older, hidden_from=[program])
        writer = world.program()
        writer.do(writer.client.put, "/app/a", "new")
        world.show_node([program])
        world.run(6)
        assert cache.copy() == {b"a": b"new"} and "event=cache_file_kept" in caplog.text
    assert loaded(Path(f"{file}.former-{revision}")).items[b"a"].value == b"old"
