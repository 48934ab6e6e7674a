"""`client.atomically()`: a function that runs again until nothing that it read has changed meanwhile."""

import asyncio
import gc
import inspect
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvstore import errors
from kvstore.client import AsyncClient, Client, Contended, Operation
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import Plan


def number_of(item):
    return 0 if item is None else int(item.value)


def increment(store):
    total = number_of(store.get("/n")) + 1
    store.put("/n", str(total))
    return total


def runs_against(client, read, changes):
    """How often a function runs that reads and writes while others make a change, one in each run."""
    runs = 0

    def function(store):
        nonlocal runs
        read(store)
        if runs < len(changes):
            changes[runs]()
        runs += 1
        store.put("/result", str(runs))

    client.atomically(function)
    return runs


def test_no_increment_is_lost_whoever_else_increments(client, other):
    with ThreadPoolExecutor(4) as pool:
        asked = [pool.submit(each.atomically, increment) for each in (client, other) * 20]
        totals = [each.result(30.0) for each in asked]
    assert sorted(totals) == list(range(1, 41))
    assert client.get("/n").value == b"40"


def test_it_runs_again_only_if_something_that_it_read_has_changed(client, other):
    client.put("/a", "1")
    client.put("/x/1", "1")
    client.put("/x/3", "3")
    changes = [
        lambda: other.put("/a", "2"),  # a value
        lambda: other.delete("/a"),  # its end
        lambda: other.put("/a", "1"),  # a key that was absent
    ]
    assert runs_against(client, lambda store: store.get("/a"), changes) == 4
    changes = [
        lambda: other.put("/x/3", "4"),
        lambda: other.delete("/x/3"),
        lambda: other.put("/x/2", "2"),
        lambda: other.put("/y", ""),  # which is not in the range
    ]
    assert runs_against(client, lambda store: store.prefix("/x/"), changes) == 4
    assert runs_against(client, lambda store: store.range("/x/", "/x/9"), changes[:1]) == 2


def test_only_the_keys_before_a_limit_were_read(client, other):
    """Whoever takes the first of a queue is not disturbed by what comes to its end."""
    for number in "357":
        client.put(f"/x/{number}", number)
    changes = [lambda: other.put("/x/9", ""), lambda: other.delete("/x/7")]
    assert runs_against(client, lambda store: store.prefix("/x/", limit=2), changes) == 1
    changes = [lambda: other.put("/x/4", ""), lambda: other.put("/x/1", "")]
    assert runs_against(client, lambda store: store.prefix("/x/", limit=2), changes) == 3


def test_all_reads_are_as_of_one_revision(client, other):
    """Otherwise a function would see money that is in no account, and could fail for it."""
    client.put("/a", "10")
    client.put("/b", "0")
    seen = []

    def move():
        other.txn().then(Operation.put("/a", "0"), Operation.put("/b", "10")).commit()

    def total(store):
        first = number_of(store.get("/a"))
        if not seen:
            move()
        seen.append(first + sum(map(number_of, store.prefix("/b"))))
        return seen[-1]

    assert client.atomically(total) == 10
    assert seen == [10], "it wrote nothing, so what it saw was true at its revision"


def test_it_sees_its_own_writes(client):
    for number in "123":
        client.put(f"/x/{number}", number)

    def function(store):
        store.put("/x/0", "0")
        store.put("/x/2", "two")
        store.delete("/x/1")
        store.put("/x/9", "9")
        store.delete("/x/9")
        assert store.get("/x/1") is None and store.get("/x/2").value == b"two"
        assert [item.key for item in store.prefix("/x/", limit=2)] == [b"/x/0", b"/x/2"]
        return [(item.key, item.value) for item in store.prefix("/x/")]

    found = client.atomically(function)
    assert found == [(b"/x/0", b"0"), (b"/x/2", b"two"), (b"/x/3", b"3")]
    assert found == [(item.key, item.value) for item in client.prefix("/x/").items]
    assert client.get("/x/0").mod_revision == client.get("/x/2").mod_revision == 5


def test_what_it_raises_is_raised_and_nothing_is_written(client):
    def function(store):
        store.put("/a", "1")
        raise KeyError("no")

    with pytest.raises(KeyError):
        client.atomically(function)
    assert client.get("/a") is None


def test_one_that_never_succeeds_ends_at_its_deadline(client, other, client_clock):
    def function(store):
        increment(store)
        other.atomically(increment)
        client_clock.advance(0.06)

    with pytest.raises(Contended, match=r"at each of \d+ attempts") as caught:
        client.atomically(function, timeout_seconds=0.2)
    assert not caught.value.may_be_applied
    assert client.get("/n").value == str(caught.value.attempts).encode()


def test_a_lost_answer_is_no_conflict(cluster, client):
    """The commit comes again in its session, and is answered as the first time. The function runs once."""
    client.put("/n", "1")
    runs = []

    def function(store):
        runs.append(1)
        cluster.nodes["n1"].plan.append(Plan.DIE_AFTER)
        threading.Thread(target=revive).start()
        return increment(store)

    def revive():
        wait_for(lambda: not cluster.nodes["n1"].is_alive)
        cluster.revive("n1")

    assert client.atomically(function) == 2
    assert (client.get("/n").value, len(runs)) == (b"2", 1)


def test_an_unknown_outcome_is_raised_and_the_function_does_not_run_again(cluster, client):
    client.put("/n", "1")

    def function(store):
        cluster.nodes["n1"].plan.extend([Plan.COMMIT_ONLY, *[Plan.LOSE] * 100])
        return increment(store)

    with pytest.raises(errors.MaybeApplied):
        client.atomically(function, timeout_seconds=0.3)
    assert cluster.applied(b"/n") == 2


def test_a_leader_that_is_killed_costs_no_attempt(cluster, client):
    client.put("/n", "1")

    def function(store):
        total = increment(store)
        if cluster.leader == "n1":
            cluster.kill("n1")
            cluster.lead("n2")
        return total

    assert client.atomically(function) == 2


@pytest.mark.parametrize("arrives", [False, True])
def test_a_client_is_killed_while_it_commits(cluster, client, other, arrives):
    """All of its writes are there, or none. The others go on."""

    def move(store):
        left, moved = number_of(store.get("/a")) - 1, number_of(store.get("/b")) + 1
        store.put("/a", str(left))
        store.put("/b", str(moved))
        return left, moved

    client.put("/a", "10")  # opens its session
    node = cluster.nodes["n1"]
    plan = [Plan.COMMIT_ONLY if arrives else Plan.LOSE, *[Plan.LOSE] * 1000]
    cluster.do(lambda: node.plan.extend(plan))
    with ThreadPoolExecutor(1) as pool:
        asked = pool.submit(client.atomically, move)
        wait_for(lambda: len(node.plan) < len(plan))
        client.close()
        assert isinstance(asked.exception(30.0), errors.AssentError)
    cluster.do(node.plan.clear)
    assert other.atomically(move) == ((8, 2) if arrives else (9, 1))


def test_it_runs_again_if_its_revision_is_compacted(client, other):
    client.put("/a", "1")
    runs = []

    def function(store):
        runs.append(number_of(store.get("/a")))
        if len(runs) < 3:
            other.compact(other.put("/a", str(len(runs) + 1)).revision)
        if len(runs) == 2:
            with pytest.raises(errors.Compacted):
                store.get("/b")
            return None  # as if nothing had happened
        return store.get("/b")

    assert client.atomically(function) is None
    assert runs == [1, 2, 3]

    def asks_by_itself(store):
        client.get("/a", revision=2)

    with pytest.raises(errors.Compacted):
        client.atomically(asks_by_itself)


def test_one_that_writes_reads_no_more_than_can_be_compared(client):
    for number in range(128):
        client.put(f"/x/{number}", "")
    assert len(client.atomically(lambda store: store.prefix("/x/"))) == 128
    with pytest.raises(errors.TooManyOperations, match="fewer than 128 keys"):
        client.atomically(lambda store: store.prefix("/x/") and store.put("/y", ""))
    assert client.get("/y") is None


def test_a_store_is_of_no_use_after_its_function(client):
    kept = client.atomically(lambda store: store)
    for use in (lambda: kept.put("/a", ""), lambda: kept.delete("/a"), lambda: kept.get("/a")):
        with pytest.raises(RuntimeError, match="has ended"):
            use()


def test_something_else_than_a_function_is_refused(client):
    async def function(store):
        pass

    with pytest.raises(TypeError, match="expected a function, got int 5"):
        client.atomically(5)
    with pytest.raises(TypeError, match=r"AsyncClient\.atomically"):
        client.atomically(function)


def test_the_asyncio_client_does_the_same(cluster, client_clock):
    async def add(store):
        total = number_of(await store.get("/n")) + 1
        store.put("/n", str(total))
        return total

    async def race(store):
        """The tasks' first reads overlap, and are of one revision nevertheless."""
        return await asyncio.gather(store.get("/n"), store.prefix("/n"), store.get("/none"))

    async def run():
        async with AsyncClient(cluster.endpoints) as client, AsyncClient(cluster.endpoints) as other:
            totals = await asyncio.gather(*(each.atomically(add) for each in (client, other) * 10))
            assert sorted(totals) == list(range(1, 21))
            writing = asyncio.gather(*(other.put("/n", "7") for _ in range(20)))
            for _ in range(20):
                item, [same], none = await client.atomically(race)
                assert item == same and none is None
            await writing
            with pytest.raises(Contended):
                await client.atomically(lambda store: spoil(store, other), timeout_seconds=0.1)

    async def spoil(store, other):
        await add(store)
        await other.atomically(add)
        client_clock.advance(0.06)

    asyncio.run(run())


def test_the_asyncio_client_may_await_its_writes(cluster):
    """As everywhere else with an AsyncClient."""

    async def move(store):
        await store.put("/b", (await store.get("/a")).value)
        await store.delete("/a")
        await asyncio.gather(store.put("/c", "2"), store.delete("/none"))

    async def run():
        async with AsyncClient(cluster.endpoints) as client:
            await client.put("/a", "1")
            await client.atomically(move)
            await client.atomically(lambda store: store.put("/d", "3"))
            return [(item.key, item.value) for item in (await client.prefix("/")).items]

    assert asyncio.run(run()) == [(b"/b", b"1"), (b"/c", b"2"), (b"/d", b"3")]


def test_the_asyncio_client_says_what_a_plain_function_lacks(cluster):
    def wrong_key(store):
        return store.get(5)

    async def run():
        async with AsyncClient(cluster.endpoints) as client:
            with pytest.raises(TypeError, match="needs `async def`"):
                await client.atomically(lambda store: [store.put("/a", "1")])
            with pytest.warns(RuntimeWarning, match="never awaited"):
                with pytest.raises(TypeError, match="needs `async def`, and `await` before each read"):
                    await client.atomically(increment)
                gc.collect()  # the error kept what was never awaited
            with pytest.raises(TypeError, match=r"^key\b"):
                await client.atomically(wrong_key)
            assert not (await client.prefix("/")).items

    asyncio.run(run())


def test_both_clients_explain_it():
    assert inspect.getdoc(Client.atomically) and inspect.getdoc(AsyncClient.atomically)
