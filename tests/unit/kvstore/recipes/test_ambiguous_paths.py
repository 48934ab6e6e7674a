"""A path without its first slash is refused where keys are spelled like it, by everything that takes one."""

import asyncio
import copy

import pytest

from kvstore.client import AmbiguousPath, AsyncClient
from kvstore.recipes import Cache, Registry
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS


def walk(client, path):
    async def collect():
        return [item async for item in client.walk(path)]

    return collect() if isinstance(client, AsyncClient) else list(client.walk(path))


USES = {
    "children": lambda client, path: client.children(path),
    "local children": lambda client, path: client.children(path, consistency="local"),
    "walk": walk,
    "delete_tree": lambda client, path: client.delete_tree(path),
    "watch_tree": lambda client, path: client.watch_tree(path),
    "a read of a part": lambda client, path: client.under(path).get("/y"),
    "a write of a part": lambda client, path: client.under(path).delete_tree("/"),
    "a watch of a part": lambda client, path: client.under(path).watch("/y"),
    "a part of a part": lambda client, path: client.under(path).under("y").delete_tree("/"),
    "cache": lambda client, path: Cache(client, path).start(may_be_empty=True),
    "a new user": lambda client, path: client.users.add("web", write=iter([path])),
}


@pytest.mark.parametrize("use", USES)
def test_a_bare_path_is_refused_only_while_it_is_ambiguous(either, use):
    client, path = either.client(), "app" if use == "delete_tree" or "part" in use else "app/"
    either.do(client.put, "/app/y", "1")
    either.do(client.put, "app-x", "1")
    for key in ("app", "app/x"):
        either.do(client.put, key, "1")
        with pytest.raises(AmbiguousPath, match="write '/app'"):
            either.do(USES[use], client, path)
        assert either.do(client.get, "/app/y") and either.do(client.delete, key).deleted
    if use != "a new user":  # the fake cluster has no addresses of members
        either.do(USES[use], client, path)


def test_a_part_has_no_bare_keys_and_its_copy_checks_its_path(either):
    client = either.client()
    for key in ("/app/db/x", "db/x", "app/x"):
        either.do(client.put, key, "1")
    assert [item.key for item in either.do(walk, client.under("/app"), "db")] == [b"/db/x"]
    copied = copy.copy(client.under("app"))
    with pytest.raises(AmbiguousPath):
        either.do(copied.get, "/db/x")
    either.do(copied.close)


def test_calls_that_wait_for_the_check_keep_their_order_and_a_watch_delivers_nothing(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            app = client.under("app")
            await asyncio.gather(*(app.put("/n", str(number)) for number in range(50)))
            assert (await client.get("/app/n")).value == b"49"
            await client.put("app/x", "1")
            seen, ended = [], asyncio.Queue()
            client.watch_tree("app", start_revision=1, on_batch=seen.append, on_end=ended.put)
            assert isinstance(await asyncio.wait_for(ended.get(), WAIT_SECONDS), AmbiguousPath)
            with pytest.raises(AmbiguousPath):
                await anext(client.watch_tree("app", start_revision=1))
            assert seen == []

    asyncio.run(main())


def test_a_registry_without_a_slash_finds_what_it_has_registered(either):
    client = either.client()
    either.do(client.put, "/services/web/other:80", "")
    registry = Registry(client, "services")
    registration = either.do(registry.register, "web", "host:80")
    assert list(either.do(registry.find("web").start)) == [b"host:80"]
    either.do(registration.deregister)
