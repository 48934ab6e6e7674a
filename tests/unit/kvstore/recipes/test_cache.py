"""A cache is a prefix of the store's history at all times, and ends up with all of it."""

import asyncio
import threading
import time

import pytest

from kvstore import errors, protocol
from kvstore.client import AsyncClient, Client, ClusterMismatch, Operation
from kvstore.recipes import Cache, Changed, cache
from tests.harness.balancer import Balancer
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.client.forked_child import told_by_child
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS
from tests.unit.kvstore.recipes.started_cache import caught_up, read, started


@pytest.fixture
def writer(cluster):
    with Client(cluster.endpoints) as client:
        yield client


def test_it_has_what_is_below_its_path_and_follows_it(either, writer):
    for key in ("/app", "/app-b", "/app/a", "/app/b/c", "/app2/a"):
        writer.put(key, key[1:])
    with started(either, "/app/") as following:
        assert read(either, following, "copy") == {b"a": b"app/a", b"b/c": b"app/b/c"}
        writer.put("/app/new", "1")
        writer.delete("/app/a")
        writer.put("/app-b", "2")
        assert caught_up(either, following) == {b"b/c": b"app/b/c", b"new": b"1"}
        assert following.revision == writer.get("/app-b").mod_revision
        assert read(either, following, "item", "new") == writer.get("/app/new")
    with started(either, "/ap", prefix=True) as following:
        assert read(either, following, "__len__") == 5


def test_it_is_a_mapping(writer, cluster):
    writer.put("/app/a", "1")
    with Client(cluster.endpoints) as client, Cache(client, "/app") as following:
        assert following["a"] == following[b"a"] == following.get("a") == b"1"
        assert "a" in following and "b" not in following and 5 not in following
        assert following.get("b") is None and following.get("b", 3) == 3
        assert list(following) == list(following.keys()) == [b"a"] and len(following) == 1
        assert list(following.items()) == [(b"a", b"1")] and list(following.values()) == [b"1"]
        assert following == {b"a": b"1"}
        with pytest.raises(KeyError):
            following["b"]


def test_before_its_start_it_is_not_taken_for_an_empty_one(either):
    following = Cache(either.client(), "/app")
    with pytest.raises(RuntimeError, match=r"until start\(\)"):
        either.do(len, following)
    assert following.age_seconds() == float("inf")


def test_on_change_is_told_of_each_change_and_first_of_what_is_there(either, writer, caplog):
    writer.put("/app/a", "1")
    told = []

    def take(change):
        told.append(change)
        raise ValueError("no")

    with started(either, "/app", on_change=take) as following:
        assert told == [Changed(b"a", b"1", None)]
        writer.txn().then(Operation.put("/app/b", "2"), Operation.delete("/app/a")).commit()
        writer.put("/app/b", "3")
        caught_up(either, following)
        wait_for(lambda: len(told) == 4)
    assert set(told[1:3]) == {Changed(b"a", None, b"1"), Changed(b"b", b"2", None)}
    assert told[3] == Changed(b"b", b"3", b"2")
    wait_for(lambda: caplog.text.count("event=callback_failed callback=on_change") == 4)


def test_a_reader_never_sees_a_part_of_a_revision_and_never_the_past(either, writer):
    """Two keys are always put together. Reading goes on in a loop while they change, and a leader dies."""
    both = [Operation.put("/app/a", "0"), Operation.put("/app/b", "0")]
    writer.txn().then(*both).commit()
    with started(either, "/app") as following:
        states = set()

        def look(frame, *_):
            """At each line of the follower, where another thread could take its turn."""
            states.add(tuple(each.version for each in following._copy.copy().values()))
            return look if frame.f_code is Cache._apply.__code__ else None

        threading.settrace_all_threads(look)
        try:
            writer.txn().then(*both).commit()
            caught_up(either, following)
        finally:
            threading.settrace_all_threads(None)
        assert states == {(1, 1), (2, 2)}
        done = threading.Event()

        def write():
            for number in range(1, 80):
                value = str(number)
                writer.txn().then(Operation.put("/app/a", value), Operation.put("/app/b", value)).commit()
            done.set()

        threading.Thread(target=write, daemon=True).start()
        last = 0
        while not done.is_set():
            seen = read(either, following, "copy")
            assert seen[b"a"] == seen[b"b"] and int(seen[b"a"]) >= last
            last = int(seen[b"a"])
        assert caught_up(either, following) == {b"a": b"79", b"b": b"79"}


def test_it_misses_nothing_when_the_leader_is_killed(either, cluster, writer):
    with started(either, "/app") as following:
        writer.put("/app/a", "1")
        cluster.kill("n1")
        cluster.lead("n2")
        writer.put("/app/b", "2")
        assert caught_up(either, following) == {b"a": b"1", b"b": b"2"}
        cluster.revive("n1")
        writer.delete("/app/a")
        assert caught_up(either, following) == {b"b": b"2"}


def test_a_compaction_that_overtakes_it_costs_one_more_read_and_tells_the_difference(either, cluster, writer):
    for name in "abc":
        writer.put(f"/app/{name}", "1")
    told = []
    with started(either, "/app", on_change=told.append) as following:
        told.clear()
        either.do(following.catch_up)
        cluster.compact_unseen(
            protocol.delete_body(0, 0, 0, b"/app/a"),
            protocol.put_body(0, 0, 0, b"/app/b", b"2"),
            protocol.put_body(0, 0, 0, b"/app/d", b"2"),
            protocol.delete_body(0, 0, 0, b"/app/d"),
        )
        assert caught_up(either, following) == {b"b": b"2", b"c": b"1"}
        writer.put("/app/e", "3")
        assert caught_up(either, following)[b"e"] == b"3"
    assert told == [Changed(b"a", None, b"1"), Changed(b"b", b"2", b"1"), Changed(b"e", b"3", None)]


def test_messages_that_are_lost_are_made_good(either, cluster, writer):
    with started(either, "/app") as following:
        for node in cluster.nodes.values():
            node.stream_messages_to_lose = 2
        for name in "abcd":
            writer.put(f"/app/{name}", "1")
        assert sorted(caught_up(either, following)) == [b"a", b"b", b"c", b"d"]


def test_it_leaves_a_node_that_lags(either, cluster, writer, monkeypatch):
    """Such a node is alive and says so, but its watchers live in the past."""
    monkeypatch.setattr(
        "kvstore.client.engine.watching.stream_health.DEAD_SECONDS", 3600.0
    )  # or the client leaves
    monkeypatch.setattr(cache, "CHECK_SECONDS", 0.05)
    client = either.client(endpoints=[cluster.endpoints[1], cluster.endpoints[0]])
    either.do(client.put, "/app/a", "1")  # from now on it also reads from the leader
    with started(either, "/app", client=client) as following:
        cluster.do(lambda: setattr(cluster.nodes["n2"], "lags", True))
        writer.put("/app/b", "2")
        assert either.do(following.wait_for, "b", timeout_seconds=WAIT_SECONDS) == b"2"


def test_its_age_tells_of_an_outage(either, cluster, writer, monkeypatch):
    monkeypatch.setattr(cache, "CHECK_SECONDS", 0.02)
    monkeypatch.setattr(cache, "ANSWER_SECONDS", 0.02)
    writer.put("/app/a", "1")
    with started(either, "/app") as following:
        for name in cluster.nodes:
            cluster.kill(name)
        fresh_at = []

        def is_older():
            fresh_at.append(following._fresh_at)
            return following.age_seconds() > 0.2

        wait_for(is_older)
        assert fresh_at[-1] == fresh_at[len(fresh_at) // 2], "nothing made it younger"
        assert read(either, following, "copy") == {b"a": b"1"}, "it can be read all the same"
        for name in cluster.nodes:
            cluster.revive(name)
        wait_for(lambda: following.age_seconds() < 0.2)


def test_an_answer_after_its_deadline_makes_it_young(either, cluster, writer, monkeypatch):
    monkeypatch.setattr(cache, "CHECK_SECONDS", 0.02)
    monkeypatch.setattr(cache, "ANSWER_SECONDS", 0.02)
    with Balancer(cluster.endpoints[:1]) as way:
        client = either.client(endpoints=[way.endpoint])
        with started(either, "/app", client=client) as following:
            way.delay_seconds = 0.1
            slow_since = time.monotonic()
            wait_for(lambda: following._fresh_at > slow_since)
            assert client._engine.core.counters["late_replies"]


def test_wait_for_a_name_or_a_condition(either, writer):
    with started(either, "/app") as following:
        name = either.begin(following.wait_for, "a")
        two = either.begin(following.wait_for, lambda cache: len(cache) >= 2 and len(cache))
        writer.put("/app/a", "")
        assert name.result(WAIT_SECONDS) == b""
        assert not two.done()
        writer.put("/app/b", "")
        assert two.result(WAIT_SECONDS) == 2
        assert either.do(following.wait_for, "c", timeout_seconds=0.01) is None
        assert either.do(following.wait_for, lambda cache: "", timeout_seconds=0) == ""


def test_closing_ends_all_waiting_and_it_can_be_started_again(either, cluster, writer):
    client = either.client()
    with started(either, "/app", client=client) as following:
        waiting = either.begin(following.wait_for, "a")
        wait_for(lambda: bool(following._bell._events))
        either.do(following.close)
        with pytest.raises(errors.ClientClosed):
            waiting.result(WAIT_SECONDS)
        writer.put("/app/a", "1")
        assert read(either, following, "copy") == {}
        either.do(following.start)
        assert read(either, following, "copy") == {b"a": b"1"}
        writer.put("/app/b", "2")
        assert either.do(following.wait_for, "b", timeout_seconds=WAIT_SECONDS) == b"2"
        waiting = either.begin(following.wait_for, "c")
        wait_for(lambda: bool(following._bell._events))
        either.do(client.close)
        with pytest.raises(errors.ClientClosed):
            waiting.result(WAIT_SECONDS)
    wait_for(lambda: all(thread.name != "assent-cache" for thread in threading.enumerate()))


def test_on_change_that_waits_for_its_own_cache_is_told_so(cluster, writer, caplog):
    with Client(cluster.endpoints) as client:
        following = Cache(client, "/app", on_change=lambda change: following.wait_for("b"))
        with following:
            writer.put("/app/a", "1")
            wait_for(lambda: "RuntimeError: on_change cannot wait" in caplog.text)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.posix
def test_it_goes_on_in_a_forked_child(cluster, writer):
    """A server may load its configuration before it forks its workers."""
    writer.put("/app/a", "1")
    with Client(cluster.endpoints) as client, Cache(client, "/app") as following:

        def in_child():
            first = following.copy()
            client.put("/app/child", "2")
            return first, following.wait_for("child", timeout_seconds=5.0), following.catch_up()

        assert told_by_child(in_child) == "({b'a': b'1'}, b'2', True)"
        assert following.wait_for("child", timeout_seconds=WAIT_SECONDS) == b"2"


def test_it_goes_on_in_the_next_event_loop(cluster, writer):
    client = AsyncClient(cluster.endpoints)
    following = Cache(client, "/app")

    async def second():
        writer.put("/app/a", "1")
        assert await following.wait_for("a", timeout_seconds=WAIT_SECONDS) == b"1"
        following.close()
        await client.close()

    asyncio.run(following.start())
    asyncio.run(second())


def test_many_keys_come_in_pages_of_one_revision(either, writer, monkeypatch):
    monkeypatch.setattr("kvstore.client.ops.paging.PAGE_KEYS", 3)
    for number in range(10):
        writer.put(f"/app/{number}", "")
    with started(either, "/app") as following:
        assert read(either, following, "__len__") == 10


def test_a_part_of_the_store_has_caches_too(cluster, writer):
    writer.put("/app/a/b", "1")
    with Client(cluster.endpoints) as client, Cache(client.under("/app"), "/a") as following:
        assert following["b"] == b"1"
        writer.put("/app/a/c", "2")
        assert following.wait_for("c", timeout_seconds=WAIT_SECONDS) == b"2"


def test_it_may_begin_empty_and_has_the_keys_as_soon_as_the_cluster_is_back(
    either, cluster, writer, monkeypatch
):
    monkeypatch.setattr(cache, "AGAIN_SECONDS", 0.01)
    writer.put("/app/a", "1")
    for name in cluster.nodes:
        cluster.kill(name)
    told = []
    following = Cache(either.client(timeout_seconds=0.1), "/app", on_change=told.append)
    assert either.do(following.start, may_be_empty=True) is following
    assert read(either, following, "copy") == {} and following.age_seconds() == float("inf")
    for name in cluster.nodes:
        cluster.revive(name)
    assert either.do(following.wait_for, "a", timeout_seconds=WAIT_SECONDS) == b"1"
    wait_for(lambda: told == [Changed(b"a", b"1", None)])
    either.do(following.close)


def test_what_it_cannot_read_is_told_at_the_start(either):
    with FakeCluster(1) as gone:
        endpoints = gone.endpoints
    following = Cache(either.client(endpoints=endpoints, timeout_seconds=0.1), "/app")
    with pytest.raises(errors.Unreachable):
        either.do(following.start)


def test_a_cache_that_meets_another_cluster_shows_its_values_no_more(either, cluster, caplog):
    client = either.client(timeout_seconds=1)
    either.do(client.put, "/config/a", "lost", timeout_seconds=WAIT_SECONDS)
    cache = either.do(Cache(client, "/config").start)
    for name, node in cluster.nodes.items():
        cluster.kill(name)
        node.cluster_id = "restored"
    assert cache["a"] == b"lost"  # an outage alone changes nothing
    for name in cluster.nodes:
        cluster.revive(name)
    with pytest.raises(ClusterMismatch):
        either.do(cache.wait_for, "b", timeout_seconds=WAIT_SECONDS)
    for look in (cache.copy, lambda: cache.get("a"), lambda: "a" in cache):
        with pytest.raises(ClusterMismatch):
            look()
    assert "event=cache_void" in caplog.text
    cache.close()


def test_catch_up_returns_false_if_the_cluster_does_not_answer_in_time(either, cluster):
    with started(either, "/app") as following:
        cluster.lead(None)
        assert either.do(following.catch_up, timeout_seconds=0.1) is False
        cluster.lead("n1")
        assert caught_up(either, following) == {}


@pytest.mark.parametrize("look", [Cache.age_seconds, Cache.revision.fget])
@pytest.mark.posix
def test_any_look_starts_it_in_a_forked_child(cluster, writer, look):
    writer.put("/app/a", "1")
    told = []
    with Client(cluster.endpoints) as client, Cache(client, "/app", on_change=told.append) as following:

        def in_child():
            with Client(cluster.endpoints) as other:
                other.put("/app/a", "2")
            look(following)
            return wait_for(lambda: told[-1].value == b"2")

        assert told_by_child(in_child) == "True"


def test_ctrl_c_in_the_first_callback_ends_the_start_and_loses_no_call(cluster, writer):
    for name in "ab":
        writer.put(f"/app/{name}", "1")
    told = []

    def on_change(change):
        told.append(change.name)
        raise KeyboardInterrupt

    with Client(cluster.endpoints) as client:
        cache = Cache(client, "/app", on_change=on_change)
        with pytest.raises(KeyboardInterrupt):
            cache.start()
        assert told == [b"a"]
        with cache:  # in the follower's thread, that exception is one like any other
            writer.put("/app/c", "1")
            wait_for(lambda: told == [b"a", b"b", b"c"])


def test_the_first_callback_cannot_wait_for_a_later_change(cluster, writer, caplog):
    writer.put("/app/a", "1")
    with Client(cluster.endpoints) as client:
        found = []
        cache = Cache(client, "/app", on_change=lambda _: found.extend(map(cache.wait_for, "ab")))
        with cache:
            assert found == [b"1"] and "on_change cannot wait" in caplog.text
