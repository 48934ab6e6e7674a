"""Typed settings: a reader sees one valid model of one revision, whatever is written."""

import asyncio
from contextlib import contextmanager
from datetime import time
from functools import partial
from ipaddress import IPv4Address
from time import monotonic
from unittest import mock

import pytest
from pydantic import BaseModel, SecretStr, model_validator
from pydantic_settings import BaseSettings

from kvstore.client import AsyncClient, Client, Operation
from kvstore.errors import ClientClosed
from kvstore.recipes import Cache, cache
from kvstore.recipes.settings import InvalidSettings, Settings
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.forked_child import told_by_child
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS


class Pool(BaseModel):
    least: int = 1
    most: int = 5

    @model_validator(mode="after")
    def ordered(self):
        assert self.least <= self.most
        return self


class Shop(BaseModel):
    host: str
    pool: Pool = Pool()


@pytest.fixture
def writer(cluster):
    cluster.tell_time(1_800_000_000)
    with Client(cluster.endpoints) as client:
        client.put("/shop/host", "db1")
        yield client


@contextmanager
def started(either, model=Shop, seconds=WAIT_SECONDS, **options):
    settings = Settings(either.client(timeout_seconds=seconds), "/shop", model, **options)
    try:
        yield either.do(settings.start)
    finally:
        either.do(settings.close)


def test_an_invalid_change_is_logged_without_its_value_and_the_last_valid_model_stays(either, writer, caplog):
    seen = []
    with started(either, on_change=seen.append) as settings:
        both = writer.txn().then(
            Operation.put("/shop/pool/least", "8"), Operation.put("/shop/pool/most", "9")
        )
        valid = both.commit().revision
        wrong = writer.put("/shop/pool/most", "hunter2").revision
        writer.put("/shop/host", "db2")
        assert either.do(settings.catch_up, timeout_seconds=WAIT_SECONDS)
        assert (settings.current, settings.revision) == (Shop(host="db1", pool=Pool(least=8, most=9)), valid)
        assert settings.error.startswith("pool/most: Input should be a valid integer")
        writer.put("/shop/pool/most", "10")
        wait_for(lambda: len(seen) == 3)
        assert [(each.host, each.pool.most) for each in seen] == [("db1", 5), ("db1", 9), ("db2", 10)]
        assert settings.error is None and settings.current is seen[-1]
    author = writer.history.log("/shop/pool/most").entries[1].stamp.author
    assert f"key='/shop/pool/most' revision={wrong} author={author!r}" in caplog.text
    assert "hunter2" not in caplog.text


@pytest.mark.parametrize("source", ["history", "file", "nothing"])
def test_a_program_that_starts_after_an_invalid_change_gets_the_last_valid_model(
    either, writer, source, tmp_path
):
    file = tmp_path / "shop.cache" if source == "file" else None
    with started(either, file=file) as running:
        writer.put("/shop/pool/most", "7")
        writer.delete("/shop/host")
        last = writer.put("/shop/pool/least", "2").revision
        either.do(running.catch_up)
    if source != "history":
        writer.compact(last)
    if source == "nothing":
        with (
            pytest.raises(InvalidSettings, match="below /shop/ are invalid: host: Field required"),
            started(either),
        ):
            pass
        return
    with started(either, file=file) as settings:
        assert settings.current == running.current == Shop(host="db1", pool=Pool(most=7))
        assert settings.error == "host: Field required"
        writer.put("/shop/host", "db3")
        wait_for(lambda: settings.current == Shop(host="db3", pool=Pool(least=2, most=7)))


def test_it_starts_from_its_file_unless_that_is_of_another_model(either, cluster, writer, tmp_path):
    class Other(BaseModel):
        port: int

    with started(either, file=tmp_path / "file"):
        pass
    cluster.lead(None)
    with started(either, seconds=0.2, file=tmp_path / "file") as settings:
        assert settings.current.host == "db1"
    with pytest.raises(InvalidSettings, match="port"), started(either, Other, 0.2, file=tmp_path / "file"):
        pass


def test_the_environment_overrides_the_keys_and_other_keys_do_no_harm(either, writer, monkeypatch):
    class Service(BaseSettings, env_prefix="SHOP_", env_nested_delimiter="__"):
        pool: Pool

    monkeypatch.setenv("SHOP_POOL__MOST", "50")
    writer.put("/shop/pool/most", "3")
    with started(either, Service) as settings:
        writer.put("/shop/pool/least", "20")
        either.do(settings.catch_up)
        assert settings.current.pool == Pool(least=20, most=50) and isinstance(settings.current, Service)


class Doubtful(BaseModel):
    host: SecretStr
    closes: time = time(18)
    gateways: list[IPv4Address] = []


@pytest.mark.parametrize(("key", "typo", "meant"), [("closes", "17.30", "1800"), ("gateways/0", "5432", "0")])
def test_a_number_that_is_no_time_or_address_is_invalid_and_another_is_logged(
    writer, caplog, key, typo, meant
):
    with Settings(writer, "/shop", Doubtful) as settings:
        good = settings.current
        writer.put(f"/shop/{key}", typo)
        settings.catch_up()
        assert settings.current is good and settings.error.startswith(f"{key}: a number means")
        for name, value in (key, meant), ("host", "db1"), ("host", "db2"):
            writer.put(f"/shop/{name}", value)
        settings.catch_up()
        assert settings.error is None and settings.current.host.get_secret_value() == "db2"
        writer.put("/shop/host", "null")
        settings.catch_up()
        assert (
            settings.error.startswith("host: it is null")
            and settings.current.host.get_secret_value() == "db2"
        )
    assert caplog.text.count("settings_doubtful") == caplog.text.count(f"doubtful key='/shop/{key}'") == 1


def test_a_key_without_a_field_is_logged_once(either, writer, caplog):
    writer.put("/shop/pool/mots", "7")
    with started(either) as settings:
        writer.put("/shop/HOST", "db2")
        either.do(settings.catch_up)
        assert settings.current == Shop(host="db1")
    for key, similar in ("pool/mots", "most"), ("HOST", "host"):
        line = (
            f"settings_key_ignored key='/shop/{key}' reason='no field has this name: did you mean {similar}?'"
        )
        assert caplog.text.count(line) == 1


class Noting:
    def __init__(self, seen):
        self.seen = seen

    async def __call__(self, change):
        await asyncio.sleep(0)
        self.seen.put_nowait(change)


FOLLOWERS = [
    lambda client, on_change: Settings(client, "/shop", Shop, on_change=on_change),
    lambda client, on_change: Cache(client, "/shop", on_change=on_change),
    lambda client, on_change: Cache(client.under("/shop"), "/", on_change=on_change),
]


@pytest.mark.parametrize("follower", FOLLOWERS[:2], ids=["settings", "cache"])
@pytest.mark.parametrize("wrap", [lambda each: each, partial, lambda each: each.__call__])
def test_on_change_is_awaited_with_an_async_client(cluster, writer, follower, wrap):
    async def main():
        seen = asyncio.Queue()
        async with AsyncClient(cluster.endpoints) as client, follower(client, wrap(Noting(seen))):
            await client.put("/shop/host", "db2")
            async with asyncio.timeout(WAIT_SECONDS):
                assert "db1" in repr(await seen.get()) and "db2" in repr(await seen.get())

    asyncio.run(main())


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("follower", FOLLOWERS, ids=["settings", "cache", "under"])
@pytest.mark.posix
def test_on_change_goes_on_in_a_forked_child_that_uses_only_its_client(cluster, writer, follower):
    seen = []

    def in_child():
        client.put("/shop/host", "db2")
        wait_for(lambda: "db2" in repr(seen))
        return True

    with Client(cluster.endpoints) as client, follower(client, seen.append):
        assert told_by_child(in_child) == "True"


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.posix
def test_on_change_goes_on_in_the_event_loop_of_a_forked_child(cluster, writer):
    client, seen = AsyncClient(cluster.endpoints), asyncio.Queue()
    settings = asyncio.run(Settings(client, "/shop", Shop, on_change=Noting(seen)).start())

    async def in_child():
        await client.put("/shop/host", "db2")
        async with asyncio.timeout(WAIT_SECONDS):
            return [(await seen.get()).host for _ in range(2)]

    async def close():
        settings.close()
        await client.close()

    try:
        assert told_by_child(lambda: asyncio.run(in_child())) == "['db1', 'db2']"
    finally:
        asyncio.run(close())


@pytest.mark.parametrize("follower", FOLLOWERS[:2], ids=["settings", "cache"])
def test_start_has_a_block_with_an_async_client(cluster, writer, follower):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            async with follower(client, None).start() as following:
                assert await following.catch_up()
                assert "'/shop/'" in repr(following) and "db1" not in repr(following)
            await client.put("/shop/host", "db2")
            with pytest.raises(ClientClosed):
                await following.catch_up()

    asyncio.run(main())


@pytest.fixture
def unfollowed(cluster, writer, monkeypatch):
    """Settings of an AsyncClient whose event loop has ended long ago."""
    client = AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS)
    settings = Settings(client, "/shop", Shop)
    asyncio.run(settings.start())
    monkeypatch.setattr(cache, "monotonic", lambda: monotonic() + cache.STALE_SECONDS + 1)
    yield settings
    settings.close()
    asyncio.run(client.close())


@pytest.mark.parametrize("has_loop", [True, False], ids=["in a new loop", "outside of loops"])
def test_a_copy_that_was_long_without_a_loop_is_not_read(unfollowed, has_loop):
    async def view():
        return unfollowed.current

    with pytest.raises(RuntimeError, match="first await catch_up"):
        asyncio.run(view()) if has_loop else unfollowed.current


@pytest.mark.parametrize("is_outage", [False, True])
def test_such_a_copy_is_read_after_catching_up_even_in_an_outage(cluster, writer, unfollowed, is_outage):
    async def view():
        is_current = await unfollowed.catch_up(timeout_seconds=0 if is_outage else WAIT_SECONDS)
        return is_current, unfollowed.current.host

    writer.put("/shop/host", "db2")
    if is_outage:
        cluster.kill("n1")
    is_current, host = asyncio.run(view())
    assert not is_current if is_outage else (is_current, host) == (True, "db2")


@contextmanager
def started_in_an_outage(either, cluster, path, model, **options):
    cluster.lead(None)
    settings = Settings(either.client(timeout_seconds=0.2), path, model, **options)
    try:
        yield either.do(settings.start, may_be_empty=True)
    finally:
        either.do(settings.close)


def test_an_empty_start_has_the_defaults_until_the_last_valid_keys_come(
    either, cluster, writer, caplog, tmp_path
):
    seen, file = [], tmp_path / "file"
    writer.put("/pool/most", "7")
    writer.put("/pool/most", "many")
    with started_in_an_outage(either, cluster, "/pool", Pool, on_change=seen.append, file=file) as settings:
        assert (settings.current, settings.error) == (Pool(), "the cluster has not answered")
        assert "event=settings_empty" in caplog.text and not file.exists()
        cluster.lead("n1")
        wait_for(lambda: seen == [Pool(), Pool(most=7)])
        assert settings.current == Pool(most=7)


def test_after_an_empty_start_a_model_without_defaults_raises_until_the_keys_come(either, cluster, writer):
    with started_in_an_outage(either, cluster, "/shop", Shop) as settings:
        with pytest.raises(InvalidSettings, match=r"has not answered.*host: Field required"):
            _ = settings.current
        cluster.lead("n1")
        wait_for(lambda: settings.error is None)
        assert settings.current.host == "db1"


def test_a_test_overrides_the_model_and_a_patch_is_told_so(writer):
    settings = Settings(writer, "/shop", Shop)
    with settings.override(Shop(host="outer")):
        with settings.override(Shop(host="inner")):
            assert settings.current.host == "inner"
        assert settings.current.host == "outer"
    with settings:
        assert settings.current.host == "db1"
        with pytest.raises(AttributeError, match="override"), mock.patch.object(settings, "current"):
            pass
        with pytest.raises(TypeError, match="expected a Shop"), settings.override(Pool()):
            pass
