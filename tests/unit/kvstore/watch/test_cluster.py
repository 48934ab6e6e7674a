"""The cluster's own topic: at the client, over sockets, and in a cluster of which a member goes silent.

And what watchers hear of a leader that is cut off.
"""

import asyncio
from functools import partial

from actors import MemorySubscriber
from kvstore import protocol
from kvstore.client import AsyncClient, Client, ClusterEvent
from kvstore.client.engine.watching.manager import MAX_BATCHES, WatchPhase
from kvstore.client.engine.watching.watch import ClusterWatch
from kvstore.protocol import watch as watch_frames
from kvstore.watch.hub import WatchHub
from kvstore.watch.streams import PAUSE_SECONDS_PER_SUBSCRIBER
from raft import Configuration
from tests.harness.memory_cluster import Caller, MemoryCluster
from tests.harness.watch_host import FakeHost
from tests.unit.kvstore.client.fake_server import FakeCluster, FakeNode
from tests.unit.kvstore.watch.watch_desk import WatchDesk

MEMBERS = Configuration(["a", "b", "c"], [])
CROWDED = watch_frames.stream_topic(b"/k/", b"/k0")  # that a crowd subscribes to


def watching(desk: WatchDesk) -> ClusterWatch:
    watch = ClusterWatch()
    desk.watches.start(watch, desk.now)
    desk.run(0.3)
    assert watch.is_established and watch.phase is WatchPhase.STREAMING
    return watch


def lead(desk: WatchDesk, leader: str | None, term: int, names: str = "abc") -> None:
    for name in names:
        hub = desk.machines[name].watch_hub
        desk.publish(name, hub.role_changed("follower", term, leader))


def taken(watch: ClusterWatch) -> list[tuple[str, int, str]]:
    found = [tuple(event) for event in watch.events]
    watch.events.clear()
    return found  # type: ignore[return-value]


# ---------------------------------------------------------------- at the client


def test_who_leads_now_is_told_first_and_then_what_changes() -> None:
    desk = WatchDesk()
    lead(desk, "b", 3)
    watch = watching(desk)
    assert taken(watch) == [("leader_elected", 3, "b")]
    lead(desk, None, 4)
    lead(desk, None, 5)
    lead(desk, "c", 5)
    for name in "abc":
        hub = desk.machines[name].watch_hub
        desk.publish(name, hub.members_changed(MEMBERS))
        desk.publish(name, hub.members_changed(Configuration(["a", "b", "c"], ["d"])))
        desk.publish(name, hub.health_changed(5, ["b"]))
        desk.publish(name, hub.health_changed(5, []))
    desk.run(0.1)
    assert taken(watch) == [
        ("leader_lost", 4, ""),
        ("leader_elected", 5, "c"),
        ("member_added", 5, "d"),
        ("member_unhealthy", 5, "b"),
        ("member_healthy", 5, "b"),
    ]
    desk.run(2.0)
    assert taken(watch) == [], "heartbeats are no events"
    assert desk.core.counters["watch_silences"] == 0


def test_on_another_node_only_what_is_news_is_told() -> None:
    desk = WatchDesk()
    lead(desk, "b", 3)
    for name in "abc":
        hub = desk.machines[name].watch_hub
        hub.members_changed(MEMBERS)
        desk.publish(name, hub.health_changed(3, ["c"]))
    watch = watching(desk)
    assert taken(watch) == [("leader_elected", 3, "b"), ("member_unhealthy", 3, "c")]
    first = desk.place_of(watch)
    desk.lose_subscriber(desk.subscribers(first)[0])
    desk.run(0.5)
    assert desk.place_of(watch) != first and taken(watch) == []
    desk.lose_subscriber(desk.subscribers(desk.place_of(watch))[0])
    lead(desk, "c", 4)
    desk.run(0.5)
    assert taken(watch) == [("leader_elected", 4, "c")], "though it was elected when nobody listened"


def test_a_member_that_recovered_while_nobody_listened_is_told_of_and_so_is_its_next_failure() -> None:
    """The watch believed what the node before had said, and passed over the next failure as old."""
    desk = WatchDesk()
    lead(desk, "b", 3)

    def tell(names: str, silent: list[str]) -> None:
        for name in names:
            desk.publish(name, desk.machines[name].watch_hub.health_changed(3, silent))

    for name in "abc":
        desk.machines[name].watch_hub.members_changed(MEMBERS)
    tell("abc", ["a", "c"])
    watch = watching(desk)
    here = desk.place_of(watch)
    assert taken(watch)[1:] == [("member_unhealthy", 3, "a"), ("member_unhealthy", 3, "c")]
    desk.mute = {here}
    tell("abc", ["a"])
    desk.run(4.0)
    assert desk.place_of(watch) != here
    assert taken(watch) == [("member_healthy", 3, "c")]
    tell("abc", ["a", "c"])
    assert taken(watch) == [("member_unhealthy", 3, "c")]


def change_members(desk: WatchDesk, index: int, members: Configuration, names: str = "abc") -> None:
    """These nodes learn that the entry at `index` is committed, and has these members."""
    for name in names:
        desk.indexes[name] = index
        desk.publish(name, desk.machines[name].watch_hub.members_changed(members))


def test_members_that_changed_while_the_watch_moved_are_told_once() -> None:
    desk = WatchDesk()
    lead(desk, "b", 3)
    change_members(desk, 1, Configuration("abc", "e"))
    watch = watching(desk)
    here = desk.place_of(watch)
    assert taken(watch) == [("leader_elected", 3, "b")], "who is a member at the start is no news"
    others = "abc".replace(here, "")
    change_members(desk, 2, Configuration([*others, "d", "e"], removed=[here]), others)
    desk.lose_subscriber(desk.subscribers(here)[0])
    desk.run(0.5)
    assert desk.place_of(watch) != here
    expected = [
        ("member_removed", here),
        ("member_added", "d"),
        ("member_promoted", "d"),
        ("member_promoted", "e"),
    ]
    assert [(name, node) for name, _, node in taken(watch)] == expected
    for node in others:  # the same news, late on the way
        for name, member in expected:
            desk.publish(node, desk.machines[node].watch_hub._cluster_events([(name, member)]))
    desk.run(0.5)
    assert taken(watch) == []


def test_a_node_that_lags_repeats_no_change_of_members() -> None:
    desk = WatchDesk()
    change_members(desk, 1, MEMBERS)
    watch = watching(desk)
    here = desk.place_of(watch)
    change_members(desk, 2, Configuration("abc", "d"), here)
    change_members(desk, 3, Configuration("abcd"), here)
    desk.run(0.1)
    assert taken(watch) == [("member_added", 0, "d"), ("member_promoted", 0, "d")]
    desk.lose_subscriber(desk.subscribers(here)[0])
    desk.run(0.7)
    there = desk.place_of(watch)
    assert there != here and taken(watch) == [], "d is not removed, though this node does not know it yet"
    change_members(desk, 2, Configuration("abc", "d"), there)
    desk.run(0.7)
    change_members(desk, 3, Configuration("abcd"), there)
    change_members(desk, 4, Configuration("abc", removed="d"), there)
    desk.run(0.7)
    assert taken(watch) == [("member_removed", 1, "d")]


def test_a_change_of_members_from_a_node_that_is_lost_at_once_is_told_once() -> None:
    desk = WatchDesk()
    change_members(desk, 1, MEMBERS)
    watch = watching(desk)
    here = desk.place_of(watch)
    change_members(desk, 2, Configuration("abc", "d"), here)
    desk.lose_subscriber(desk.subscribers(here)[0])
    desk.run(0.7)
    there = desk.place_of(watch)
    assert there != here
    change_members(desk, 2, Configuration("abc", "d"), there)
    desk.run(0.7)
    assert taken(watch) == [("member_added", 0, "d")]


def test_a_watch_that_joins_another_one_at_its_node_knows_as_much() -> None:
    desk = WatchDesk()
    lead(desk, "b", 3)
    change_members(desk, 1, MEMBERS)
    for name in "abc":
        desk.publish(name, desk.machines[name].watch_hub.health_changed(3, ["c"]))
    known = [("leader_elected", 3, "b"), ("member_unhealthy", 3, "c")]
    first = watching(desk)
    here = desk.place_of(first)
    desk.lose_subscriber(desk.subscribers(here)[0])
    desk.run(0.5)
    there = desk.place_of(first)
    second, third = watching(desk), watching(desk)
    assert desk.place_of(second) == desk.place_of(third) == here != there
    assert taken(first) == taken(second) == taken(third) == known
    lead(desk, "a", 4, there)
    desk.lose_subscriber(desk.subscribers(here)[0])
    desk.run(1.0)
    assert desk.place_of(second) == desk.place_of(third) == there
    assert taken(first) == taken(second) == taken(third) == [("leader_elected", 4, "a")]


def test_a_node_that_has_just_started_is_asked_again_for_its_members() -> None:
    desk = WatchDesk()
    change_members(desk, 1, MEMBERS)
    watch = watching(desk)
    here = desk.place_of(watch)
    for name in "abc".replace(here, ""):
        desk.restart(name)
    desk.lose_subscriber(desk.subscribers(here)[0])
    desk.run(0.7)
    there = desk.place_of(watch)
    assert there != here and taken(watch) == []
    change_members(desk, 2, Configuration("ab", removed="c"), there)
    desk.run(0.7)
    assert taken(watch) == [("member_removed", 1, "c")]


def test_a_node_that_lags_does_not_bring_an_old_leader_back() -> None:
    desk = WatchDesk()
    lead(desk, "b", 3)
    watch = watching(desk)
    here = desk.place_of(watch)
    lead(desk, "c", 4, here)
    assert taken(watch) == [("leader_elected", 3, "b"), ("leader_elected", 4, "c")]
    desk.lose_subscriber(desk.subscribers(here)[0])
    desk.run(0.5)
    assert desk.place_of(watch) != here and taken(watch) == []


def test_a_silent_node_is_left() -> None:
    desk = WatchDesk()
    watch = watching(desk)
    here = desk.place_of(watch)
    desk.mute = {here}
    desk.run(3.5)
    assert desk.place_of(watch) != here
    assert desk.core.counters["watch_silences"] == 1


def test_events_that_nobody_takes_are_bounded() -> None:
    desk = WatchDesk()
    watch = watching(desk)
    for term in range(MAX_BATCHES + 10):
        lead(desk, "b", term + 1)
    assert [event.term for event in watch.events] == list(range(11, MAX_BATCHES + 11))


def test_a_watch_of_the_cluster_that_is_cancelled_leaves_nothing_behind() -> None:
    desk = WatchDesk()
    watch = watching(desk)
    desk.watches.cancel(watch)
    desk.run(0.1)
    assert desk.wire.topics == {} and watch.phase is WatchPhase.ENDED


def test_garbage_on_the_cluster_topic_is_counted() -> None:
    desk = WatchDesk()
    watch = watching(desk)
    [number] = desk.subscribers(desk.place_of(watch))
    topic = protocol.CLUSTER_TOPIC
    event = watch_frames.encode_cluster_event("leader_elected", 3, "b")
    for parts in ([topic], [topic, b""], [topic, event, event], [topic, b"\x90"]):
        desk.watches.on_message(number, parts, desk.now)
    assert desk.core.counters["malformed_stream_messages"] == 4
    assert taken(watch) == []


# ---------------------------------------------------------------- over sockets


def test_both_clients_watch_the_cluster() -> None:
    async def follow(endpoints: list[str]) -> list[ClusterEvent]:
        async with AsyncClient(endpoints) as client, client.watch_cluster() as watch:
            return [await anext(watch)]

    with FakeCluster(3) as cluster:
        for node in cluster.nodes.values():
            node.machine.watch_hub.role_changed("follower", 3, "n2")
        with Client(cluster.endpoints) as client, client.watch_cluster() as watch:
            assert watch.next(5.0) == ("leader_elected", 3, "n2")
            assert watch.next(0.01) is None
            watch.cancel()
            assert list(watch) == []
        assert asyncio.run(follow(cluster.endpoints)) == [("leader_elected", 3, "n2")]


def test_both_clients_hear_of_a_member_that_was_removed_while_they_moved() -> None:
    def tell(node: FakeNode, members: Configuration) -> None:
        node.publish(node.machine.watch_hub.members_changed(members))

    def remove(cluster: FakeCluster) -> None:
        cluster.kill("n1")
        for name in ("n2", "n3"):
            node = cluster.nodes[name]
            cluster.do(partial(tell, node, Configuration(["n2", "n3"], removed=["n1"])))

    async def follow(cluster: FakeCluster) -> ClusterEvent:
        async with AsyncClient(cluster.endpoints) as client, client.watch_cluster() as watch:
            remove(cluster)
            return await anext(watch)

    def follow_blocking(cluster: FakeCluster) -> ClusterEvent | None:
        with Client(cluster.endpoints) as client, client.watch_cluster() as watch:
            remove(cluster)
            return watch.next(10.0)

    for face in (follow_blocking, lambda cluster: asyncio.run(follow(cluster))):
        with FakeCluster(3) as cluster:
            for node in cluster.nodes.values():
                node.machine.watch_hub.members_changed(Configuration(["n1", "n2", "n3"]))
            event = face(cluster)
            assert event is not None and (event.name, event.node) == ("member_removed", "n1")


# ---------------------------------------------------------------- in a whole cluster


def test_every_node_tells_of_a_member_that_its_leader_does_not_hear() -> None:
    cluster = MemoryCluster(seed=5)
    leader = cluster.leader()
    silent, other = [name for name in cluster.names if name != leader]
    listeners = {
        name: cluster.network.connect_subscriber(f"ipc:///memory/{name}/watch") for name in (leader, other)
    }
    for listener in listeners.values():
        listener.subscribe(protocol.CLUSTER_TOPIC)
    cluster.run(1.0)
    cluster.crash(silent)
    cluster.run(5.0)
    cluster.start(silent)
    cluster.run(5.0)
    for name, listener in listeners.items():
        events = [watch_frames.decode_cluster_event(parts[1]) for parts in listener.receive()]
        about = [(event.name, event.node) for event in events if event.name.startswith("member")]
        assert about == [("member_unhealthy", silent), ("member_healthy", silent)], name


def test_no_event_of_what_is_not_committed_is_told() -> None:
    """A leader by itself proposes, syncs and waits; its watchers hear nothing of it, until others have it."""
    cluster = MemoryCluster(seed=6)
    leader = cluster.leader()
    listener = cluster.network.connect_subscriber(f"ipc:///memory/{leader}/watch")
    topic = watch_frames.stream_topic(b"/k/", b"/k0")
    listener.subscribe(topic)
    listener.subscribe(b"/k/")
    cluster.run(0.2)
    listener.receive()
    others = [name for name in cluster.names if name != leader]
    for name in others:
        cluster.crash(name)
    cluster.client(leader).ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/k/a", b"v")])
    cluster.run(0.5)
    assert all(told_events(parts, topic) == 0 for parts in listener.receive())
    for name in others:
        cluster.start(name)
    cluster.run(5.0)
    cluster.client(cluster.leader()).ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/k/b", b"v")])
    cluster.run(1.0)
    assert sum(told_events(parts, topic) for parts in listener.receive()) >= 2


def told_events(parts: list[bytes], topic: bytes) -> int:
    if parts[0] != topic:
        return 1
    return len(watch_frames.decode_stream_message(*parts[1:])[1])


def crowd_of(cluster: MemoryCluster, count: int) -> tuple[list[MemorySubscriber], Caller]:
    """So many who subscribe to one stream of the leader, and somebody who can write there."""
    leader = cluster.leader()
    crowd = [cluster.network.connect_subscriber(f"ipc:///memory/{leader}/watch") for _ in range(count)]
    for listener in crowd:
        listener.subscribe(CROWDED)
    return crowd, cluster.client(leader)


def test_who_is_left_of_a_crowd_hears_each_event_at_once() -> None:
    """A stream lives as long as somebody subscribes to it, and many may come and go meanwhile."""
    cluster = MemoryCluster(seed=7)
    crowd, caller = crowd_of(cluster, 200)

    def messages() -> int:
        crowd[0].receive()
        for _ in range(5):
            caller.ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/k/a", b"v")])
            cluster.run(0.01)
        return sum(told_events(parts, CROWDED) > 0 for parts in crowd[0].receive())

    cluster.run(1.0)
    assert messages() == 1, "the others are held"
    for listener in crowd[1:]:
        listener.close()
    cluster.run(1.0)
    assert messages() == 5


def test_what_is_held_of_a_stream_is_told_when_its_pause_is_over_though_nothing_else_comes() -> None:
    cluster = MemoryCluster(seed=7)
    crowd, caller = crowd_of(cluster, 100)
    cluster.run(1.0)
    crowd[0].receive()
    for _ in range(10):
        for seconds in (0.01, 100 * PAUSE_SECONDS_PER_SUBSCRIBER + 0.02):
            caller.ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/k/a", b"v")])
            cluster.run(seconds)
        assert sum(told_events(parts, CROWDED) for parts in crowd[0].receive()) == 2


def test_who_subscribes_to_many_streams_is_greeted_by_all_without_a_pause() -> None:
    """They are told bit by bit, each turn going on where the last one ended."""
    cluster = MemoryCluster(seed=7)
    listener = cluster.network.connect_subscriber(f"ipc:///memory/{cluster.leader()}/watch")
    topics = [watch_frames.stream_topic(b"/k/%04d" % number, b"") for number in range(500)]
    for topic in topics:
        listener.subscribe(topic)
    cluster.run(0.05)
    assert {parts[0] for parts in listener.receive()} == set(topics)


def test_the_status_lists_members_in_an_order_that_no_hash_seed_decides() -> None:
    hub = WatchHub(1, FakeHost())
    hub.members_changed(Configuration(["c", "a"], ["b"]))
    assert [*hub.status()["watched_members"].items()] == [("a", "voter"), ("b", "learner"), ("c", "voter")]
