"""After a write with an unknown outcome, the same client's next read shows what is final."""

import asyncio
import time

import pytest

from kvstore import errors, protocol
from kvstore.client import AsyncClient, Client
from kvstore.client.engine import timeouts
from kvstore.client.engine.calls import write_barrier
from kvstore.client.engine.calls.session import ClientSession
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster, Plan


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/first", "")
        yield client


def lose_writes(cluster):
    cluster.nodes["n1"].plan.extend([Plan.LOSE] * 100)


def held_up(cluster):
    """Ends the loss of writes. Returns a function that lets the lost write arrive after all."""
    node = cluster.nodes["n1"]
    wait_for(lambda: len(node.plan) < 100)
    cluster.do(node.plan.clear)
    late = [each for each in node.seen if each.kind == protocol.WRITE][-1].bodies
    return lambda: cluster.do(lambda: cluster.commit(node, late))


def put_in_doubt(cluster, client):
    lose_writes(cluster)
    with pytest.raises(errors.MaybeApplied):
        client.put("/order", "", timeout_seconds=0.1)
    return held_up(cluster)


@pytest.mark.parametrize("read", [Client.get, Client.prefix, Client.children])
def test_a_write_that_a_read_did_not_show_is_never_applied(cluster, client, read):
    revision = client.prefix("/").revision
    arrive = put_in_doubt(cluster, client)
    read(client, "/order")
    arrive()
    writes = cluster.nodes["n1"].writes()
    assert client.get("/order") is None and client.prefix("/").revision == revision
    assert cluster.nodes["n1"].writes() == writes  # only the first read costs a write


def test_the_same_holds_with_asyncio(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
            await client.put("/first", "")
            lose_writes(cluster)
            with pytest.raises(errors.MaybeApplied):
                await client.put("/order", "", timeout_seconds=0.1)
            arrive = held_up(cluster)
            assert await asyncio.gather(client.get("/order"), client.get("/order")) == [None, None]
            arrive()

    asyncio.run(main())
    assert cluster.applied(b"/order") == 0


@pytest.mark.parametrize("path", ["", "/app", "app"])
@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_cancelled_write_is_never_applied_behind_a_read(cluster, path, is_awaited):
    async def main():
        async with AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as whole:
            await whole.put("/first", "")
            client, node = whole.under(path) if path else whole, cluster.nodes["n1"]
            lose_writes(cluster)
            put = client.put("/order", "", message="paid" if is_awaited else "")
            while len(node.plan) == 100:
                await asyncio.sleep(0.001)
            arrive = held_up(cluster)
            put.cancel()
            if is_awaited:
                await asyncio.wait([put])
            assert await client.get("/order") is None
            arrive()
            assert await client.get("/order") is None

    cluster.tell_time(1.8e9)  # for messages
    asyncio.run(main())


@pytest.mark.parametrize("path", ["/app", "app"])
def test_a_cancelled_write_does_not_leave_and_a_shielded_one_goes_on(cluster, path):
    async def main():
        async with AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as whole:
            client = whole.under(path)
            client.put("/cancelled", "").cancel()
            asyncio.shield(put := client.put("/shielded", "")).cancel()
            await put
            assert [item.key for item in await client.prefix("/")] == [b"/shielded"]

    asyncio.run(main())


def test_a_client_whose_writes_are_all_cancelled_leaves_a_frozen_leader():
    async def main(cluster):
        async with AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
            await client.put("/first", "")
            cluster.mute("n1")
            cluster.lead("n2")
            async with asyncio.timeout(WAIT_SECONDS):
                while not cluster.applied(b"/later"):
                    await asyncio.wait([put := client.put("/later", "")], timeout=0.05)
                    put.cancel()

    with FakeCluster(3) as cluster:
        asyncio.run(main(cluster))


def test_a_write_that_is_cancelled_after_a_held_up_loop_does_not_count_against_its_node(cluster, monkeypatch):
    async def main():
        async with AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
            await client.put("/first", "")
            put = client.put("/late", "")
            await asyncio.sleep(0)
            wait_for(lambda: cluster.applied(b"/late"))
            time.sleep(2 * timeouts.DEAD_SECONDS)  # its answer lies unread
            put.cancel()
            await client.put("/next", "")
            assert not client._engine.core.counters["silent_links"]

    monkeypatch.setattr(timeouts, "DEAD_SECONDS", 0.3)
    asyncio.run(main())


def test_a_cancelled_revocation_still_ends_a_lease_that_the_client_has_kept(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
            lease = await client.lease(600)
            await client.put("/leased", "", lease=lease.id)
            revoking = asyncio.create_task(lease.revoke())
            asyncio.get_running_loop().call_soon(revoking.cancel)
            await asyncio.wait([revoking])
            async with asyncio.timeout(WAIT_SECONDS):
                while await client.get("/leased"):
                    await asyncio.sleep(0.01)

    asyncio.run(main())


@pytest.mark.parametrize("refusal", [protocol.OVERLOADED, protocol.BAD_FRAME, Plan.LOSE])
def test_a_client_that_cannot_write_still_reads_and_warns(cluster, client, refusal, caplog, monkeypatch):
    monkeypatch.setattr(write_barrier, "MAX_WAIT_SECONDS", 0.05)
    put_in_doubt(cluster, client)
    cluster.nodes["n1"].plan.extend([refusal] * 10_000)
    assert client.get("/first") and client.get("/first")
    assert caplog.text.count("event=write_unsettled") == 1


def test_an_outage_does_not_end_the_doubt(cluster, client):
    arrive = put_in_doubt(cluster, client)
    cluster.lead(None)
    with pytest.raises(errors.NotApplied):
        client.get("/order", timeout_seconds=0.2)
    assert client.get("/first", consistency="local")
    cluster.lead("n1")
    assert client.get("/order") is None
    arrive()
    assert cluster.applied(b"/order") == 0


def test_the_end_of_the_session_settles_the_write(cluster, client, caplog):
    arrive = put_in_doubt(cluster, client)
    cluster.expire_session(client._engine.core.opener.session.session_id)
    assert client.get("/order") is None
    arrive()
    assert client.put("/next", "") and cluster.applied(b"/order") == 0
    assert "write_unsettled" not in caplog.text


def test_a_write_after_one_in_doubt_waits_until_it_can_acknowledge_that_one():
    session = ClientSession(bytes(protocol.NONCE_BYTES))
    slow, lost, meanwhile = (session.take_sequence() for _ in range(3))
    session.mark_in_doubt(lost)
    session.answered(lost)
    session.note_applied(meanwhile)
    assert session.in_doubt and session.take_sequence() == 0
    session.answered(slow)
    session.note_applied(session.take_sequence())
    assert session.acknowledged_below > lost and not session.in_doubt
