"""`client.under(path)`: a program cannot tell a part of a store from a store of its own."""

import asyncio
import copy
import inspect
import threading

import pytest

from kvstore import errors
from kvstore.client import AsyncClient, Client, Compare, HeldByAnother, NotHeld, Operation
from tests.unit.kvstore.client.fake_server import FakeCluster, Plan

NEIGHBOURS = ("/app", "/app-b", "/app0", "/app2/a", "/appa", "/ap", "/b/a", "a", "zz")


def steps_of(store):
    """Uses of the client, one for each method that has keys. All are made in this order."""
    yield "put", lambda: store.put("/a", "1")
    yield "put", lambda: store.put(b"/a", b"2", previous=True)
    yield "put", lambda: [store.put(f"/t/{number}", "x" * number).revision for number in range(9)]
    yield "get", lambda: [store.get("/a"), store.get("/none"), store.get("/a", revision=12)]
    yield "get", lambda: store.get("/a", consistency="local")
    yield "range", lambda: [store.range("/a", "/t/3"), store.range("/t/3", "\0"), store.range("/b", "/a")]
    yield (
        "prefix",
        lambda: [store.prefix(""), store.prefix("/"), store.prefix("/t/", limit=2, keys_only=True)],
    )
    yield "prefix", lambda: store.prefix("/", sort_by="value", descending=True, min_mod_revision=14)
    yield "pages", lambda: list(store.pages("/"))
    yield "children", lambda: [store.children("/"), store.children("t", start_after="2", limit=3)]
    yield "walk", lambda: [list(store.walk("/")), list(store.walk("t")), list(store.walk("/a"))]
    yield "usage", lambda: [store.usage("/").child_count, store.usage("/t").keys]
    yield "txn", lambda: transaction(store)
    yield "atomically", lambda: store.atomically(move)
    yield "lease", lambda: lease(store)
    yield "lock", lambda: lock(store)
    yield "election", lambda: election(store)
    yield "watch", lambda: seen(store.watch("/", prefix=True, start_revision=12, previous=True))
    yield "watch", lambda: seen(store.watch("", prefix=True, start_revision=12))
    yield "watch", lambda: seen(store.watch("/a", start_revision=12))
    yield "watch_tree", lambda: seen(store.watch_tree("/", start_revision=12))
    yield "watch_tree", lambda: seen(store.watch_tree("/t", start_revision=12))
    yield "under", lambda: [store.under("t").get("/1"), store.under("/t").prefix("/")]
    yield "history", lambda: history(store)
    yield "delete", lambda: [store.delete("/a", previous=True), store.delete("/none")]
    yield "delete_prefix", lambda: store.delete_prefix("/t/1", previous=True)
    yield "delete_tree", lambda: store.delete_tree("/t/2")
    yield "delete_all", lambda: store.delete_all("/t/3")
    yield "delete_tree", lambda: store.delete_tree("/t")
    yield "delete_all", lambda: store.delete_all("/")


def history(store):
    then = store.put("/t/7", "new", message="why").revision - 1
    past = store.history.as_of(then)
    looks = [past.get("/t/7"), past.children("/"), past.walk("/t"), store.history.diff("/", then)]
    logs = [store.history.log(path, since=since).entries for path, since in (("/", then + 1), ("/t", 12))]
    return looks, logs, store.history.stamps(store.walk("/t")), store.history.revert("/", then)


def transaction(store):
    nested = Operation.nested([Compare.exists("/t/1")], [Operation.put("/n", "1"), Operation.get("/n")])
    return (
        store.txn()
        .when(Compare.value("/a", "=", "2"), Compare.mod_revision("", ">", 1, prefix=True))
        .then(
            Operation.put("/b", "1", previous=True), Operation.prefix("/t/"), nested, Operation.delete("/t/0")
        )
        .otherwise(Operation.get("/none"))
        .commit()
    )


def move(store):
    for item in store.prefix("/t/", limit=1):
        store.delete(item.key)
        store.put("/moved", item.key)
    return store.get("/a")


def lease(store):
    with store.lease(60, id=77) as lease:
        store.put("/leased", "1", lease=lease)
        return store.lease_info(lease, keys=True).keys


def lock(store):
    with store.lock("/lock") as lock:
        assert store.txn().when(lock.is_held()).then(Operation.put("/guarded", "1")).commit()
        with pytest.raises(HeldByAnother, match=r"^/lock is held"):
            store.lock("/lock", wait_seconds=0).acquire()
        assert lock.key.startswith(b"/lock/")
        return [item.key for item in store.prefix("/lock").items] == [lock.key]


def election(store):
    election = store.election("/chief")
    with election.campaign("me") as leadership:
        leadership.proclaim("you")
        return election.leader().value, next(election.observe()).key == leadership.key


def seen(watch):
    with watch:
        batches = []
        while batch := watch.next(timeout_seconds=5.0 if not batches else 0.0):
            batches.append([(event.type, event.key, event.value, event.previous) for event in batch.events])
        return without_leases(batches)


def without_leases(batches):
    """The keys of locks have the ids of leases, which are random."""
    kept = [[event for event in batch if b"/lock/" not in event[1] + b"/"] for batch in batches]
    return [batch for batch in kept if batch and not any(b"/chief/" in event[1] for event in batch)]


# What has no keys, or is about the client itself.
OTHERS = {
    *("grant_lease", "revoke_lease", "keep_alive", "lease_info", "leases", "close", "counters", "state"),
    *("add_listener", "remove_listener", "status", "status_all", "metrics", "watch_cluster", "lowlevel"),
    "lease_owners",
}
# What concerns more than the keys of a part.
REFUSED = {
    "compact": lambda store: store.compact(2),
    "cluster": lambda store: store.cluster.members(),
    "users": lambda store: store.users.list(),
    "quotas": lambda store: store.quotas.list(),
    "history.undo": lambda store: store.history.undo(2),
    "history.keep": lambda store: store.history.keep("/a", 60),
    "history.release": lambda store: store.history.release("/a"),
    "history.kept": lambda store: store.history.kept(),
    "history.purge": lambda store: store.history.purge("/a"),
    "initialise": lambda store: store.initialise("tcp://127.0.0.1:9"),
}


def test_each_method_does_the_same_in_a_part_as_in_a_store_of_its_own(cluster):
    with FakeCluster(1) as other, Client(other.endpoints) as own, Client(cluster.endpoints) as client:
        for each in (cluster, other):
            each.tell_time(100)
        for name in NEIGHBOURS:
            client.put(name, name)
            own.put("/gone", "")
        client.delete("/none-such") and client.put("/app3", "")
        own.delete("/gone")
        part = client.under("/app")
        asked = set()
        for (name, in_own), (_, in_part) in zip(steps_of(own), steps_of(part), strict=True):
            asked.add(name)
            assert repr(in_part()) == repr(in_own()), name
        public = {name for name, _ in inspect.getmembers(Client) if not name.startswith("_")}
        assert public - OTHERS - REFUSED.keys() == asked
        left = [(item.key, item.value) for item in client.prefix("").items]
        assert left == sorted([*((name.encode(), name.encode()) for name in NEIGHBOURS), (b"/app3", b"")])


@pytest.mark.parametrize("name", REFUSED)
def test_what_concerns_more_than_a_part_is_refused(cluster, name):
    refused = pytest.raises(errors.BadRequest, match="more than the keys under /app: call the client")
    with Client(cluster.endpoints) as client, refused:
        REFUSED[name](client.under("/app"))

    async def run():
        async with AsyncClient(cluster.endpoints) as client:
            with pytest.raises(errors.BadRequest, match="more than the keys under /app"):
                await REFUSED[name](client.under("/app"))

    asyncio.run(run())


def test_a_snapshot_of_the_whole_store_is_refused(cluster, tmp_path):
    with Client(cluster.endpoints) as client, pytest.raises(errors.BadRequest, match="more than the keys"):
        client.under("/app").cluster.save_snapshot(tmp_path / "backup")


@pytest.mark.parametrize("key", ["a", "2/secret", "-b", "../b", "\0"])
def test_a_key_without_a_slash_would_be_outside_and_is_refused(cluster, key):
    with Client(cluster.endpoints) as client:
        part = client.under("/app")
        for use in (
            lambda: part.put(key, ""),
            lambda: part.get(key),
            lambda: part.delete(key),
            lambda: part.delete_prefix(key),
            lambda: part.watch(key),
            lambda: part.txn().when(Compare.exists(key)).commit(),
            lambda: part.txn().then(Operation.delete_range(key, key + "a")).commit(),
        ):
            with pytest.raises(errors.BadRequest, match="begins with a slash, as all keys under /app do"):
                use()


def test_a_lease_of_several_parts_tells_each_its_own_keys(cluster):
    with Client(cluster.endpoints) as client, client.lease(60) as lease:
        client.under("/app").put("/a", "", lease=lease)
        client.put("/b", "", lease=lease)
        assert client.under("/app").lease_info(lease, keys=True).keys == [b"/a"]
        assert client.lease_info(lease, keys=True).keys == [b"/app/a", b"/b"]


def test_a_part_shares_the_connection_and_keeps_it(cluster):
    part = Client(cluster.endpoints).under("/app")  # nobody else has the whole client
    part.put("/a", "1")
    other = copy.copy(part)
    assert other.get("/a").key == b"/a"
    other.close()
    with part:
        lock = part.lock("/lock").acquire()
        part.delete(lock.key)
        assert lock.lost.wait(10.0)
        with pytest.raises(NotHeld, match=r"^/lock/"):
            lock.release()
    with pytest.raises(errors.ClientClosed):
        part.get("/a")


def test_a_write_comes_again_after_a_lost_answer_as_any_other(cluster):
    with Client(cluster.endpoints) as client:
        part = client.under("/app")
        part.put("/a", "1")
        cluster.nodes["n1"].plan.append(Plan.DIE_AFTER)
        threading.Timer(0.05, cluster.revive, ["n1"]).start()
        assert part.put("/a", "2", previous=True).previous.key == b"/a"
        assert cluster.applied(b"/app/a") == 2


def test_the_asyncio_client_does_the_same(cluster):
    async def add(store):
        item = await store.get("/n")
        store.put("/n", "1" if item is None else str(int(item.value) + 1))

    async def run():
        async with AsyncClient(cluster.endpoints).under("/app") as part:
            await part.put("/a", "1")
            watch = part.watch_tree("/", start_revision=2)
            assert [event.key for event in (await anext(watch)).events] == [b"/a"]
            assert [item.key async for item in part.walk("/")] == [b"/a"]
            await asyncio.gather(*(part.atomically(add) for _ in range(5)))
            async with part.lock("/lock") as lock:
                assert await part.txn().when(lock.is_held(), Compare.value("/n", "=", "5")).commit()
            assert (await part.under("/b").put("/c", "1")).revision > 2
            other = copy.copy(part)
            assert (await other.get("/b/c")).key == b"/b/c"
            await other.close()

    asyncio.run(run())
    with Client(cluster.endpoints) as client:
        assert [item.key for item in client.prefix("").items] == [b"/app/a", b"/app/b/c", b"/app/n"]
