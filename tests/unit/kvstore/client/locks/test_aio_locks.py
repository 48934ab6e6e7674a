"""Locks and elections of the client for asyncio: as those that block, and a body that ends with its lock."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest

from kvstore import errors, protocol
from kvstore.client import AsyncClient, AsyncLock, HeldByAnother, NotHeld, Operation
from tests.unit.kvstore.client.fake_server import FakeCluster

WAIT_SECONDS = 20.0
CONTENDERS = 100
DEATHS = 50

Scenario = Callable[[AsyncClient, AsyncClient], Awaitable[None]]


def play(cluster: FakeCluster, scenario: Scenario) -> None:
    """With two clients, and an end if it does not come to one."""

    async def run() -> None:
        async with (
            asyncio.timeout(WAIT_SECONDS),
            AsyncClient(cluster.endpoints) as client,
            AsyncClient(cluster.endpoints) as other,
        ):
            await scenario(client, other)

    asyncio.run(run())


async def in_line(client: AsyncClient) -> list[bytes]:
    return [item.key for item in (await client.prefix("/lock/", sort_by="create")).items]


def test_nested_blocks_release_the_lock_at_the_end_of_the_outermost(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        lock = client.lock("/lock", reentrant=True)
        for _ in range(2):
            async with lock:
                async with lock:
                    assert await in_line(client) == [lock.key]
                assert await in_line(client) == [lock.key] and lock.remaining() > 0.0
            assert await in_line(client) == []
        with pytest.raises(NotHeld):
            async with lock, lock:
                await other.delete(lock.key)
                await asyncio.sleep(WAIT_SECONDS)
        async with lock:
            assert not lock.lost.is_set()

    play(cluster, scenario)


async def enter(lock: AsyncLock) -> None:
    async with lock:
        pass


def test_tasks_that_share_a_lock_exclude_each_other(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, _: AsyncClient) -> None:
        lock, impatient = client.lock("/lock"), client.lock("/lock", wait_seconds=0.05)
        inside = 0

        async def work(how: int) -> None:
            nonlocal inside
            for _ in range(5):
                if how % 2:
                    await asyncio.wait_for(lock.acquire(), WAIT_SECONDS)
                else:
                    await lock.__aenter__()
                inside += 1
                for _ in range(random.randrange(4)):
                    assert (inside, (await in_line(client))[0]) == (1, lock.key)
                inside -= 1
                if how % 2:
                    await lock.release()
                else:
                    await lock.__aexit__(None)
                await asyncio.sleep(random.random() / 100)

        await asyncio.gather(*(work(number) for number in range(4)))
        async with impatient:
            with pytest.raises(HeldByAnother):
                await asyncio.create_task(enter(impatient))

    play(cluster, scenario)


async def is_granted(client: AsyncClient) -> None:
    """Its key may be in the line before the client has heard of its lease."""
    while client._keeper().unsettled:
        await asyncio.sleep(0.002)


async def comes_to(client: AsyncClient, count: int) -> None:
    """So many are in the line."""
    while len(await in_line(client)) != count:
        await asyncio.sleep(0.002)


def test_a_lock_from_with_to_its_end(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        async with client.lock("/lock/", ttl_seconds=60) as lock:
            assert await in_line(client) == [lock.key] and 50.0 < lock.remaining() <= 60.0
            assert (await client.txn().when(lock.is_held()).then(Operation.put("/a", "1")).commit()).succeeded
            with pytest.raises(HeldByAnother):
                await other.lock(b"/lock", wait_seconds=0.05).acquire()
            waiting = asyncio.ensure_future(other.lock("/lock").acquire())
            await comes_to(client, 2)
            assert not waiting.done()
        second = await waiting
        assert second.token > lock.token
        assert not (await client.txn().when(lock.is_held()).then(Operation.put("/a", "2")).commit()).succeeded
        await second.release()
        with pytest.raises(NotHeld):
            await second.release()
        with pytest.raises(NotHeld, match="acquire the lock object again"):
            await second.acquire()
        third = await other.lock("/lock").acquire()
        with pytest.raises(RuntimeError, match="held already"):
            await third.acquire()
        await third.release()
        with pytest.raises(errors.EmptyKey):
            client.lock("")
        async with client.lock("/lock") as lock:
            await lock.release()
        assert await in_line(client) == [] == (await client.leases()).ids

    play(cluster, scenario)


def test_who_is_cancelled_while_it_waits_leaves_nothing(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        async with client.lock("/lock") as lock:
            waiting = asyncio.ensure_future(other.lock("/lock").acquire())
            await comes_to(client, 2)
            await is_granted(other)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            assert await in_line(client) == [lock.key] and len((await client.leases()).ids) == 1
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05), other.lock("/lock"):
                    pass
            await other.put("/later", "than a grant that is still on its way")
            while len((await client.leases()).ids) != 1:
                await asyncio.sleep(0.002)
            assert await in_line(client) == [lock.key]

    play(cluster, scenario)


def test_who_is_cancelled_while_its_lease_is_granted_leaves_none(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        await client.put("/session", "is open")
        granted = len(cluster.nodes["n1"].writes())
        attempt = asyncio.ensure_future(client.lock("/lock", ttl_seconds=600).acquire())
        while not client._engine.core.outstanding:
            await asyncio.sleep(0)
        attempt.cancel()
        with pytest.raises(asyncio.CancelledError):
            await attempt
        while len(cluster.nodes["n1"].writes()) < granted + 4:  # grant and claim, and what takes them back
            await asyncio.sleep(0.002)
        assert (await client.leases()).ids == []

    play(cluster, scenario)


def test_who_waits_leaves_its_place_when_its_client_is_closed(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        async with client.lock("/lock") as lock:
            waiting = asyncio.ensure_future(other.lock("/lock", ttl_seconds=600).acquire())
            await comes_to(client, 2)
            await is_granted(other)
            await other.close()
            assert await in_line(client) == [lock.key] and len((await client.leases()).ids) == 1
            with pytest.raises((errors.ClientClosed, NotHeld)):
                await waiting

    play(cluster, scenario)


def test_a_lock_is_given_back_though_the_session_has_expired(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        lock = await client.lock("/lock", ttl_seconds=600).acquire()
        cluster.expire_session(cluster.nodes["n1"].writes()[-1][0])
        await lock.release()
        assert await in_line(other) == [] == (await other.leases()).ids

    play(cluster, scenario)


def test_a_lock_that_no_node_watches_is_held_and_looked_at(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        lock = await client.lock("/lock", ttl_seconds=600).acquire()
        cluster.watch_no_more()
        while client.counters["watch_refusals"] <= len(cluster.nodes):
            await asyncio.sleep(0.01)
        assert not lock.lost.is_set() and lock.remaining() > 0.0
        await other.delete(lock.key)
        await lock.lost.wait()

    play(cluster, scenario)


def cancel_all_others() -> None:
    """As asyncio.run() does at its end, though a body may be cleaning up still."""
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()


def test_a_lock_is_kept_though_all_tasks_are_cancelled(cluster: FakeCluster) -> None:
    """Another held it beside the body, and no later lease of the client was renewed."""

    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        async with client.lock("/lock", ttl_seconds=2) as lock:
            cancel_all_others()
            last_seconds = lock.remaining()
            while (seconds := lock.remaining()) <= last_seconds:  # until it is renewed
                last_seconds = seconds
                await asyncio.sleep(0.01)

    play(cluster, scenario)


def test_a_holder_hears_of_a_loss_though_all_tasks_were_cancelled(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        with pytest.raises(NotHeld):
            async with client.lock("/lock", ttl_seconds=600) as lock:
                while not isinstance(lock._shared_hold._guarding, asyncio.Task):
                    await asyncio.sleep(0.002)
                cancel_all_others()
                await other.delete(lock.key)
                await asyncio.sleep(WAIT_SECONDS)

    play(cluster, scenario)


@pytest.mark.parametrize("how", ["revoked", "deleted"])
def test_the_body_is_cancelled_when_its_lock_is_lost_and_its_caller_sees_why(
    cluster: FakeCluster, how: str
) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        told: list[str] = []
        with pytest.raises(NotHeld, match=r"^/lock/"):
            async with client.lock("/lock", ttl_seconds=600, on_lost=lambda: told.append("lost")) as lock:
                try:
                    if how == "revoked":
                        await other.revoke_lease(int(lock.key.rpartition(b"/")[2], 16))
                    else:
                        await other.delete(lock.key)
                    await asyncio.sleep(WAIT_SECONDS)
                except asyncio.CancelledError:
                    told.append("cancelled")
                    raise
        assert told == ["lost", "cancelled"] and lock.lost.is_set()
        task = asyncio.current_task()
        assert task is not None and task.cancelling() == 0
        await asyncio.sleep(0)  # nothing is left of the cancellation
        assert (await client.leases()).ids == []

    play(cluster, scenario)


def test_a_body_that_is_cancelled_from_outside_stays_cancelled_though_its_lock_is_lost_too(
    cluster: FakeCluster,
) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        entered: asyncio.Future[AsyncLock] = asyncio.get_running_loop().create_future()

        async def hold() -> None:
            async with client.lock("/lock") as lock:
                entered.set_result(lock)
                await asyncio.sleep(WAIT_SECONDS)

        for is_lost in (False, True):
            entered = asyncio.get_running_loop().create_future()
            task = asyncio.ensure_future(hold())
            lock = await entered
            if is_lost:
                lock._shared_hold.lose("lost")
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert await in_line(client) == []

    play(cluster, scenario)


def test_an_error_of_the_body_is_not_hidden(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        with pytest.raises(ZeroDivisionError):
            async with client.lock("/lock"):
                raise ZeroDivisionError
        with pytest.raises(ZeroDivisionError):
            async with client.lock("/lock") as lock:
                try:
                    await other.delete(lock.key)
                    await asyncio.sleep(WAIT_SECONDS)
                finally:
                    raise ZeroDivisionError
        with pytest.raises(NotHeld):  # it heard of the loss, and went on
            async with client.lock("/lock") as lock:
                with suppress(asyncio.CancelledError):
                    await other.delete(lock.key)
                    await asyncio.sleep(WAIT_SECONDS)
        assert await in_line(client) == []

    play(cluster, scenario)


def test_a_body_ends_in_time_though_nobody_answers(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        with pytest.raises(NotHeld):
            async with client.lock("/lock", ttl_seconds=2):
                for name in cluster.nodes:
                    cluster.mute(name)
                await asyncio.sleep(WAIT_SECONDS)
        for name in cluster.nodes:
            cluster.unmute(name)

    play(cluster, scenario)


def test_a_hundred_contenders_of_whom_many_die_hold_it_one_at_a_time(cluster: FakeCluster) -> None:
    """Some are cancelled, some lose their lease, while they wait or hold."""

    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        rng = random.Random(7)
        holding: set[int] = set()
        tokens: list[int] = []

        async def contend() -> None:
            async with client.lock("/lock") as lock:
                # Who was robbed of it is told a moment later, so its key is asked for.
                for token in list(holding):
                    gone = await other.prefix("/lock/", min_create_revision=token, max_create_revision=token)
                    assert not gone.items, "two hold it at once"
                holding.add(lock.token)
                tokens.append(lock.token)
                try:
                    await asyncio.sleep(0.001)
                finally:
                    holding.discard(lock.token)

        tasks = [asyncio.ensure_future(contend()) for _ in range(CONTENDERS)]
        for _ in range(DEATHS):
            if rng.random() < 0.5:
                rng.choice(tasks).cancel()
            elif leases := (await other.leases()).ids:
                with suppress(errors.LeaseNotFound):
                    await other.revoke_lease(rng.choice(leases))
            await asyncio.sleep(0.005)
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        kinds = {type(outcome) for outcome in outcomes}
        assert kinds <= {type(None), asyncio.CancelledError, NotHeld}
        assert tokens == sorted(set(tokens)) and len(tokens) >= CONTENDERS - DEATHS
        assert await in_line(client) == []

    play(cluster, scenario)


def test_an_election(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        election, watching = client.election("/chief"), other.election(b"/chief/")
        assert await election.leader() is None
        leaders = watching.observe()
        coming = asyncio.ensure_future(anext(leaders))
        leadership = await election.campaign("a")
        first = await coming
        assert (first.value, first.create_revision) == (b"a", leadership.token)
        for number in range(20):
            await leadership.proclaim(str(number))
        async for leader in leaders:
            if leader.value == b"19":
                break
        await other.delete(leadership.key)
        with pytest.raises(NotHeld):
            await leadership.proclaim("late")
        with pytest.raises(NotHeld):
            await leadership.resign()
        async with await election.campaign("b"):
            assert (await anext(leaders)).value == b"b"
            now = await watching.leader()
            assert now is not None and now.value == b"b"
        await leaders.aclose()  # type: ignore[attr-defined]

    play(cluster, scenario)


def test_who_leads_no_more_and_has_not_heard_of_it_proclaims_nothing(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        leadership = await client.election("/chief").campaign("a")

        def take_away() -> None:
            cluster.commit(cluster.nodes["n1"], [protocol.delete_body(0, 0, 0, leadership.key, b"")])

        cluster.do(take_away)  # the loop stands still meanwhile: nobody hears of it before it proclaims
        with pytest.raises(NotHeld):
            await leadership.proclaim("late")
        assert (await other.prefix("/chief/")).items == []

    play(cluster, scenario)


def test_an_observer_goes_on_though_what_it_missed_is_compacted(cluster: FakeCluster) -> None:
    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        leaders = other.election("/chief").observe()
        async with await client.election("/chief").campaign("a") as leadership:
            assert (await anext(leaders)).value == b"a"
            for value in ("b", "c", "d"):
                await leadership.proclaim(value)
            await client.compact((await client.put("/other", "x")).revision)
            assert (await anext(leaders)).value == b"d"
        await leaders.aclose()  # type: ignore[attr-defined]

    play(cluster, scenario)


def test_a_lock_that_is_released_soon_watches_nothing(cluster: FakeCluster, monkeypatch) -> None:
    monkeypatch.setattr("kvstore.client.aio.locks.UNWATCHED_SECONDS", WAIT_SECONDS)

    async def scenario(client: AsyncClient, other: AsyncClient) -> None:
        async with client.lock("/lock"):
            await client.put("/inside", "1")
            assert not client.lowlevel.watches.active()

    play(cluster, scenario)
