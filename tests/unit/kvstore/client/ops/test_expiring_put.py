"""put(…, ttl_seconds=…): the key has a lease of its own, and a put that fails leaves none."""

import asyncio
from functools import partial

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.client import AsyncClient, Client, Compare, ConditionFailed
from kvstore.errors import EmptyKey, KeyNotFound, TooLarge
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture
def cluster():
    with FakeCluster(3) as cluster:
        cluster.tell_time(1.0)
        yield cluster


def test_the_key_ends_with_a_lease_that_nobody_renews(either):
    client = either.client()
    either.do(client.put, "/app/a", "old")
    result = either.do(client.under("/app").put, "/a", "new", ttl_seconds=59.5, previous=True)
    item = either.do(client.get, "/app/a")
    assert (item.value, item.mod_revision, result.previous.value) == (b"new", result.revision, b"old")
    assert either.do(client.lease_info, item.lease).ttl_seconds == 60
    either.do(client.put, "/app/a", "", ttl_seconds=90, ignore_value=True)
    item = either.do(client.get, "/app/a")
    assert item.value == b"new" and either.do(client.leases).ids == [item.lease]
    either.do(client.revoke_lease, item.lease)
    assert either.do(client.get, "/app/a") is None


def test_a_condition_is_about_the_keys_of_the_client(either):
    client = either.client()
    put = partial(either.do, client.under("/app").put, "/a", ttl_seconds=60, message="mine")
    either.do(client.put, "/a", "of another")
    assert put("first", when=Compare.is_absent("/a")).revision
    with pytest.raises(ConditionFailed):
        put("second", when=[Compare.exists("/a"), Compare.is_absent("/a")])
    assert either.do(client.get, "/app/a").value == b"first" and len(either.do(client.leases).ids) == 1


def test_it_keeps_its_place_among_the_writes_of_an_async_client(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            await asyncio.gather(client.put("/a", "first", ttl_seconds=60), client.put("/a", "last"))
            return await client.get("/a")

    assert asyncio.run(main()).value == b"last"


def test_a_put_that_fails_leaves_no_lease(either):
    client = either.client()
    for error, key, options in [
        (KeyNotFound, "/a", {"ignore_value": True}),
        (EmptyKey, "", {}),
        (ValueError, "/a", {"lease": 7}),
        (ValueError, "/a", {"ignore_lease": True}),
        (TooLarge, "/a", {"message": "x" * 999}),
        *((ValueError, "/a", {"ttl_seconds": each}) for each in (0, -1, float("inf"), float("nan"))),
        (TypeError, "/a", {"ttl_seconds": [5]}),
        (TypeError, "/a", {"when": "absent"}),
        (TypeError, "/a", {"when": None}),
        (ValueError, "/a", {"when": Compare.is_absent("/a"), "ttl_seconds": None}),
    ]:
        with pytest.raises(error):
            either.do(client.put, key, "", **{"ttl_seconds": 60} | options)
    assert not either.do(client.leases).ids and either.do(client.get, "/a") is None


def test_the_command_line(cluster):
    def put(*options):
        return CliRunner().invoke(
            cli, ["--endpoints", ",".join(cluster.endpoints), "put", "/a", "1", *options]
        )

    assert put("--ttl", "60", "--lease", "7").exit_code == put("--ttl", "0").exit_code == 2
    assert put("--ttl", "60").exit_code == 0
    with Client(cluster.endpoints) as client:
        assert client.lease_info(client.get("/a").lease).ttl_seconds == 60
