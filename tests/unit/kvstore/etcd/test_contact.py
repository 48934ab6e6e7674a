"""A proxy that is out of touch with its cluster tells the clients that require a leader, and no others."""

import asyncio
from unittest.mock import Mock

import pytest

from kvstore import protocol
from kvstore.errors import OutcomeUnknown
from kvstore.etcd import contact, method
from kvstore.etcd.errors import NO_LEADER
from kvstore.etcd.proto.messages import (
    CampaignRequest,
    LeaderRequest,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LockRequest,
    PutRequest,
    RangeRequest,
    UnlockRequest,
)
from kvstore.etcd.renewals import Renewals
from kvstore.etcd.services import lease, lock
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.watch_calls import create, created, put, shown

OBSERVE = "/v3electionpb.Election/Observe"
LOCAL = RangeRequest(key=b"a", serializable=True)


@pytest.fixture
def quick_beats(monkeypatch):
    monkeypatch.setattr(contact, "BEAT_SECONDS", 0.1)
    monkeypatch.setattr(contact, "STALLED_BEATS", 30)


def demanding(proxy: CalledProxy) -> CalledProxy:
    other = CalledProxy(proxy.proxy, proxy.cluster)
    other.headers["hasleader"] = "true"
    return other


@pytest.mark.parametrize("fault", ["no leader", "hangs", "dead"])
def test_without_a_leader_only_those_who_require_one_are_refused(quick_beats, fault):
    async def scenario(proxy: CalledProxy) -> None:
        strict, cluster = demanding(proxy), proxy.cluster
        granted = (await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=600))).ID
        patient, watching = proxy.converse("Watch/Watch"), strict.converse("Watch/Watch")
        renewing, observing = strict.converse("Lease/LeaseKeepAlive"), strict.converse(OBSERVE)
        await created(patient, key=b"a")
        await created(watching, key=b"a")
        renewing.ask(LeaseKeepAliveRequest(ID=granted))
        observing.ask(LeaderRequest(name=b"e"))
        await renewing.next()
        harm, heal = {
            "no leader": (lambda _: cluster.lead(None), cluster.lead),
            "hangs": (cluster.mute, cluster.unmute),
            "dead": (cluster.kill, cluster.revive),
        }[fault]
        harm("n1")
        for stream in (watching, renewing, observing, strict.converse("Watch/Watch")):
            assert await stream.refusal() == NO_LEADER
        assert await strict.refused("KV/Put", PutRequest(key=b"a"), 600) == NO_LEADER
        assert await strict.refused("KV/Range", LOCAL, 600) == NO_LEADER
        if fault == "no leader":
            await proxy.call("KV/Range", LOCAL)
        heal("n1")
        await until(lambda: not proxy.proxy.contact.is_lost)
        revision = await put(strict, b"a")
        assert shown(await patient.next()) == (0, revision, [f"put a@{revision}"])
        patient.running.cancel()

    with_proxy(scenario)


def test_an_election_ends_no_stream():
    async def scenario(proxy: CalledProxy) -> None:
        strict = demanding(proxy)
        stream = strict.converse("Watch/Watch")
        await created(stream, key=b"a")
        proxy.cluster.kill("n1")
        proxy.cluster.lead(None)
        putting = asyncio.ensure_future(put(strict, b"a"))
        await until(lambda: proxy.proxy.contact._silent_beats >= 2)
        proxy.cluster.lead("n2")
        revision = await putting
        assert shown(await stream.next()) == (0, revision, [f"put a@{revision}"])
        stream.running.cancel()

    with_proxy(scenario, nodes=3)


def test_a_watch_leaves_a_node_that_sends_heartbeats_and_applies_nothing(quick_beats, monkeypatch):
    monkeypatch.setattr(
        "kvstore.client.engine.watching.stream_health.DEAD_SECONDS", 3600.0
    )  # or the client leaves

    async def scenario(proxy: CalledProxy) -> None:
        proxy.cluster.lead("n2")
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a")
        proxy.cluster.nodes["n1"].lags = True
        revision = await put(proxy, b"a")
        assert shown(await stream.next()) == (0, revision, [f"put a@{revision}"])
        stream.running.cancel()

    with_proxy(scenario, nodes=2)


def test_a_stream_ends_if_the_leader_answers_and_no_node_serves_its_watch(quick_beats, monkeypatch):
    monkeypatch.setattr(lock, "OBSERVE_SECONDS", 0.1)

    async def scenario(proxy: CalledProxy) -> None:
        strict = demanding(proxy)
        stream, late, observing = (strict.converse(path) for path in ("Watch/Watch", "Watch/Watch", OBSERVE))
        observing.ask(LeaderRequest(name=b"e"))
        await created(stream, key=b"a")
        proxy.cluster.nodes["n1"].publish = lambda frames: None
        create(late, key=b"b")
        await put(proxy, b"a")
        assert await stream.refusal() == await late.refusal() == NO_LEADER
        await proxy.call("/v3electionpb.Election/Campaign", CampaignRequest(name=b"e", value=b"me"))
        assert (await observing.next()).kv.value == b"me"
        observing.running.cancel()

    with_proxy(scenario)


def test_a_client_that_reads_slowly_keeps_its_stream(quick_beats):
    async def scenario(proxy: CalledProxy) -> None:
        stream = demanding(proxy).converse("Watch/Watch")
        await created(stream, key=b"a")
        stream.can_read.clear()
        proxy.cluster.do(
            lambda: proxy.cluster.commit(
                proxy.cluster.nodes["n1"], [protocol.put_body(0, 0, 0, b"a", b"")] * 3000
            )
        )
        last = await put(proxy, b"a")
        await until(lambda: proxy.proxy.client._engine.core.counters["watch_overflows"] > 0)
        for _ in range(2 * contact.STALLED_BEATS):
            proxy.proxy.contact._find_stalled()
        stream.can_read.set()
        while (revision := (await stream.next()).header.revision) < last:
            pass
        assert revision == last
        stream.running.cancel()

    with_proxy(scenario)


def test_a_call_waits_for_a_leader_for_a_while_and_for_a_lock_without_end(quick_beats, monkeypatch):
    monkeypatch.setattr(method, "LEADER_SECONDS", 1.0)

    async def scenario(proxy: CalledProxy) -> None:
        held = await proxy.call("/v3lockpb.Lock/Lock", LockRequest(name=b"l"))
        waiting = asyncio.ensure_future(
            demanding(proxy).call("/v3lockpb.Lock/Lock", LockRequest(name=b"l"), 600)
        )
        queue = RangeRequest(key=b"l/", range_end=b"l0")
        while (await proxy.call("KV/Range", queue)).count < 2:
            await asyncio.sleep(0.01)
        proxy.cluster.lead(None)
        calls = [("KV/Put", PutRequest(key=b"a")), ("KV/Range", RangeRequest(key=b"a")), ("KV/Range", queue)]
        refusals = await asyncio.gather(*(proxy.refused(*call, 600) for call in calls))
        assert {code for code, _ in refusals} == {NO_LEADER[0]}
        proxy.cluster.lead("n1")
        await proxy.call("/v3lockpb.Lock/Unlock", UnlockRequest(key=held.key))
        assert (await waiting).key != held.key

    with_proxy(scenario)


def test_watches_are_searched_for_a_stall_only_after_one_may_have_fallen_behind(monkeypatch):
    monkeypatch.setattr(contact, "BEAT_SECONDS", 3600)

    async def scenario(proxy: CalledProxy) -> None:
        watches, beat = proxy.proxy.client.lowlevel.watches, proxy.proxy.contact._beat
        monkeypatch.setattr(watches, "active", scan := Mock(wraps=watches.active))

        def scans() -> int:
            """Returns how many of three beats go through the watches."""
            scan.reset_mock()
            for _ in range(3):
                beat()
            return scan.call_count

        stream = proxy.converse("Watch/Watch")
        await proxy.proxy.contact.answered.wait()  # the first revision that it learns causes a search, too
        scans()
        await created(stream, key=b"a")
        assert (scans(), scans()) == (1, 0)
        stream.can_read.clear()
        last = [await put(proxy, b"a") for _ in range(6)][-1]
        [watch] = [each for each in watches.active() if each.key == b"a"]
        await until(lambda: watch.next_revision > last)
        assert (scans(), scans()) == (1, 0)
        watches.rewind(watch)
        assert scans() == 3, "it stays behind until its client reads"
        stream.running.cancel()

    with_proxy(scenario)


def slow_contact(monkeypatch, seconds):
    """Returns a contact whose last read of the majority took this long."""
    now, client = [0.0], Mock()
    monkeypatch.setattr(contact, "monotonic", lambda: now[0])

    async def ask(call, timeout_seconds):
        now[0] += seconds
        return Mock(revision=1)

    client.lowlevel.configure_mock(ask=ask, revision=0, timeout_seconds=5.0)
    client.lowlevel.watches.active.return_value = []
    made = contact.Contact(client, Mock())
    asyncio.run(made._timed_revision())
    return made


@pytest.mark.parametrize(("read_seconds", "beats"), [(0.9, 7), (5.0, 27)])
def test_a_majority_that_answers_slowly_may_be_silent_for_longer(monkeypatch, read_seconds, beats):
    made, counted = slow_contact(monkeypatch, read_seconds), 0
    asyncio.run(made._timed_revision())
    while not made.is_lost:
        made._beat()
        counted += 1
    assert counted == beats


@pytest.mark.parametrize(("read_seconds", "waits"), [(0.9, [None, 3.0, 7.0]), (5.0, [17.0, 3.0, 17.0])])
def test_requests_to_a_slow_cluster_may_take_longer_within_their_deadlines(monkeypatch, read_seconds, waits):
    made, callers = (
        slow_contact(monkeypatch, read_seconds),
        [method.Caller(each) for each in (None, 3.0, 60.0)],
    )
    for caller in callers:
        made.check(caller)
    assert [caller.wait_seconds for caller in callers] == waits


@pytest.mark.parametrize(("slow_seconds", "timeouts"), [(None, [None]), (17.0, [None, 17.0])])
def test_a_late_renewal_gets_one_more_attempt_if_the_cluster_has_turned_out_to_be_slow(
    slow_seconds, timeouts
):
    asked = []

    def ask(call, timeout_seconds):
        asked.append(timeout_seconds)
        (answer := asyncio.get_running_loop().create_future()).set_exception(OutcomeUnknown("too late"))
        return answer

    async def renew():
        await Renewals(lambda: slow_seconds if asked else None).renew(7, 0, Mock(lowlevel=Mock(ask=ask)))

    with pytest.raises(OutcomeUnknown):
        asyncio.run(renew())
    assert asked == timeouts


def test_a_renewal_that_took_longer_than_the_usual_timeout_promises_less():
    cases = (15, 5.0), (25, 9.5), (10, 30.0), (0, 30.0)
    assert [lease.ttl_of_answer(ttl, took, 5.0) for ttl, took in cases] == [15, 20, 1, 0]


def test_only_an_ample_ttl_loses_a_shorter_delay():
    cases = (25, 1.0), (25, 5.0), (10, 2.2), (5, 2.2)
    assert [lease.ttl_of_answer(ttl, took, 5.0) for ttl, took in cases] == [25, 21, 8, 5]
