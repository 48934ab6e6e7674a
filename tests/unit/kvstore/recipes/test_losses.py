"""A program learns of each loss: from its callbacks, from the log, and when it asks."""

import asyncio
from functools import partial

import pytest

from kvstore.client import AsyncClient, Client, NotHeld, Operation, State
from kvstore.recipes import Cache, Partitioner, Party, Queue, Registry, Semaphore
from tests.harness.waiting import wait_for
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints) as client:
        Queue(client, "/it").put("mail")
        yield client


# Each takes a client and `on_lost`. The name is that of the event in the log.
HOLDERS = {
    "lock": lambda client, call: client.lock("/it", on_lost=call).acquire(),
    "leadership": lambda client, call: client.election("/it").campaign("me", on_lost=call),
    "slot": lambda client, call: Semaphore(client, "/it", 2, on_lost=call).acquire(),
    "membership": lambda client, call: Partitioner(client, "/it", 2).join(on_lost=call),
    "claim": lambda client, call: Queue(client, "/it").take(on_lost=call),
    "lease": lambda client, call: client.lease(2, on_lost=call),
}


def warnings_in(caplog):
    return [each.getMessage() for each in caplog.records if each.levelname == "WARNING"]


@pytest.mark.parametrize("kind", HOLDERS)
def test_a_loss_is_logged_once_and_a_coroutine_function_is_run(cluster, client, kind, caplog):
    async def main():
        async with AsyncClient(cluster.endpoints) as own:
            told = asyncio.Event()

            async def tell():
                told.set()

            _kept = await HOLDERS[kind](own, tell)
            await own.revoke_lease(*(await own.leases()).ids)
            await asyncio.wait_for(told.wait(), WAIT_SECONDS)

    asyncio.run(main())
    [warning] = warnings_in(caplog)
    assert warning.startswith(f"event={kind}_lost " + ("lease=" if kind == "lease" else "name=b'/it'"))
    assert "lease" in warning.partition("reason=")[2]


@pytest.mark.parametrize("kind", HOLDERS)
def test_a_blocking_client_refuses_what_it_cannot_run(client, kind):
    async def stop(): ...

    class Stop:
        async def __call__(self): ...

    def generator():
        yield

    for function in (stop, partial(stop), Stop(), generator):
        with pytest.raises(TypeError, match="on_lost"):
            HOLDERS[kind](client, function)
        with pytest.raises(TypeError, match="listener"):
            client.add_listener(function)
    assert client.leases().ids == []


def test_a_coroutine_behind_a_lambda_is_an_error_in_the_log(client, caplog):
    lock = client.lock("/lock", on_lost=lambda: asyncio.sleep(0)).acquire()
    client.delete(lock.key)
    wait_for(lambda: "only an AsyncClient awaits" in caplog.text)


def test_a_release_and_the_end_of_the_client_are_no_losses(cluster, caplog):
    with Client(cluster.endpoints) as client:
        with client.lock("/lock"), Party(client, "/party"), Registry(client, "/s").register("web", "h:80"):
            client.lease(10)
        _kept = client.lock("/lock").acquire()
    assert warnings_in(caplog) == []


def test_the_loss_and_the_recovery_of_the_cluster_are_logged_and_told(cluster, caplog):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            states = asyncio.Queue()
            client.add_listener(states.put)
            await client.put("/a", "1")
            assert await states.get() is State.CONNECTED and warnings_in(caplog) == []
            leader = cluster.leader
            cluster.kill(leader)
            assert await states.get() is State.SUSPENDED
            cluster.lead("n2" if leader == "n1" else "n1")
            await client.put("/a", "2")
            assert await states.get() is State.CONNECTED

    asyncio.run(asyncio.wait_for(main(), WAIT_SECONDS))
    assert [each.split()[0] for each in warnings_in(caplog)] == [
        "event=cluster_lost",
        "event=cluster_recovered",
    ]


@pytest.mark.parametrize("kind", ["lock", "leadership", "slot", "membership", "claim", "registration"])
def test_is_held_guards_a_transaction_and_answers_no_if(client, kind):
    def register(client, _):
        return Registry(client, "/it").register("web", "h:80")

    held = HOLDERS.get(kind, register)(client, None)
    guard = held.is_held()
    with pytest.raises(TypeError, match=r"remaining\(\) > 0"):
        bool(guard)
    assert client.txn().when(guard).commit().succeeded
    client.revoke_lease(*client.leases().ids)
    wait_for(lambda: held.lost.is_set() or held.token > guard.operand)
    assert not client.txn().when(guard).then(Operation.put("/a", "1")).commit().succeeded


def test_a_condition_of_a_cache_is_awaited_or_refused(cluster, client):
    async def has_a(cache):
        return cache.get("a")

    async def main():
        async with AsyncClient(cluster.endpoints) as own, Cache(own, "/app") as cache:
            assert await cache.wait_for(has_a, timeout_seconds=0.01) is None
            found, _ = await asyncio.gather(cache.wait_for(has_a), own.put("/app/a", "1"))
            return found

    assert asyncio.run(asyncio.wait_for(main(), WAIT_SECONDS)) == b"1"
    with Cache(client, "/app") as cache, pytest.raises(TypeError, match="only an AsyncClient awaits"):
        cache.wait_for(has_a)


def test_a_lock_that_was_never_acquired_has_no_compare(client):
    with pytest.raises(NotHeld, match="/lock has not been acquired"):
        client.lock("/lock").is_held()
