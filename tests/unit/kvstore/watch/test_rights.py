"""Who may subscribe to what: nobody hears of a key that it may not read."""

from functools import partial

import pytest
import zmq
from hypothesis import example, given, settings
from hypothesis import strategies as st

from actors.connection_permissions import EVERYTHING
from kvstore import errors, protocol
from kvstore.base.codes import (
    ADD_USER,
    ADMINISTERS,
    CLUSTER_TOPIC,
    GRANT,
    KEY_RANGE,
    NO_KEYS,
    OPERATES,
    READS,
    REMOVE_USER,
    REVOKE,
    TREE,
    TREE_ONLY,
    WRITES,
)
from kvstore.client.engine.watching.manager import Watch, WatchManager, WatchPhase
from kvstore.client.engine.watching.watch import ClusterWatch, TreeWatch
from kvstore.protocol import prefix_range
from kvstore.protocol.key_paths import is_at_or_below, normal_path, tree_range
from kvstore.protocol.users import Right, user_body, user_tag_of
from kvstore.protocol.watch import is_tree_topic, parse_stream_topic, stream_topic
from kvstore.state_machine.rights import Rights
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.watch.rights import may_subscribe
from tests.unit.actors.keyed_world import KeyedService, KeyedWorld
from tests.unit.actors.world import pump
from tests.unit.kvstore.state_machine.user_log import UserLog
from tests.unit.kvstore.watch.fed_hub import within
from tests.unit.kvstore.watch.watch_desk import WatchDesk

READS_APP = Right(READS, TREE, b"/app", b"")
ALL_KEYS = Right(READS | WRITES, KEY_RANGE, b"\x00", b"\x00")
ROOT = Right(ADMINISTERS, NO_KEYS, b"", b"")


def grants(topic: bytes, *rights: Right) -> bool:
    return may_subscribe(topic, Rights("web", 5, rights).may)


@pytest.mark.parametrize("rights", [[], [READS_APP], [ALL_KEYS], [ROOT]])
@pytest.mark.parametrize(
    "topic",
    [
        b"",
        b"\x00",
        b"\x00S",
        b"\x00P",
        b"\x00T",
        b"\x00U",
        b"\x00X",
        CLUSTER_TOPIC + b"\x00",
        stream_topic(b"/app", b"")[:-1],
        stream_topic(b"/app/", b"/app0")[:9],
        stream_topic(*tree_range(b"/app"), is_tree=True)[:-1],
        stream_topic(b"/app/", b"/app0") + b"\x00",
        stream_topic(b"/app/b", b"/app/a"),
        stream_topic(b"", b""),
    ],
)
def test_a_part_of_a_topic_is_granted_to_nobody(topic: bytes, rights: list[Right]) -> None:
    """Its subscriber would have the messages of all topics that begin with it, whoever they are for."""
    assert not grants(topic, *rights)


@pytest.mark.parametrize(
    ("topic", "expected"),
    [
        (b"/app", False),  # it has /app-x, too
        (b"/app/", True),
        (b"/app/x", True),
        (b"/", False),
        (stream_topic(b"/app", b""), True),
        (stream_topic(b"/app-x", b""), False),
        (stream_topic(b"/app/", b"/app0"), True),
        (stream_topic(b"/app/", b"/app0", is_full=True), True),
        (stream_topic(*tree_range(b"/app")), False),
        (stream_topic(*tree_range(b"/app"), is_full=True), False),
        (stream_topic(*tree_range(b"/app"), is_tree=True), True),
        (stream_topic(*tree_range(b"/app"), is_tree=True, is_full=True), True),
        (stream_topic(*tree_range(b"/app/x"), is_tree=True), True),
        (stream_topic(*tree_range(b"/ap"), is_tree=True), False),
        (stream_topic(b"/app/x", b"\x00"), False),  # from a key to the end
        (stream_topic(b"\x00", b"\x00"), False),
        (CLUSTER_TOPIC, True),
    ],
)
def test_a_user_that_may_read_a_tree_hears_of_no_neighbour(topic: bytes, expected: bool) -> None:
    assert grants(topic, READS_APP) is expected
    assert grants(topic, ALL_KEYS) and grants(topic, ROOT)
    others = Right(WRITES, TREE, b"", b""), Right(OPERATES, NO_KEYS, b"", b"")
    assert grants(topic, *others) is (topic == CLUSTER_TOPIC), "to write or to operate is not to read"


BOUNDS = st.text("-/0a", min_size=1, max_size=3).map(str.encode)
SPANS = st.one_of(
    st.tuples(BOUNDS, st.one_of(BOUNDS, st.sampled_from([b"", b"\x00"]))),
    BOUNDS.map(prefix_range),
    BOUNDS.map(tree_range),
)
PATHS = st.text("-/0a", max_size=2).map(lambda text: normal_path(text.encode()))
RIGHTS = st.one_of(
    st.builds(Right, st.just(READS), st.just(TREE), PATHS, st.just(b"")),
    SPANS.filter(lambda span: span[1] in (b"", b"\x00") or span[0] < span[1]).map(
        lambda span: Right(READS, KEY_RANGE, *span)
    ),
)
TOPICS = st.one_of(
    BOUNDS,
    st.builds(lambda span, is_full: stream_topic(*span, is_full=is_full), SPANS, st.booleans()),
    PATHS.filter(bool).map(lambda path: stream_topic(*tree_range(path), is_tree=True)),
)


def hears(topic: bytes, key: bytes) -> bool:
    """What a node publishes to a subscriber of this topic."""
    span = parse_stream_topic(topic)
    if span is None:
        return key.startswith(topic)
    return is_at_or_below(key, span[0]) if is_tree_topic(topic) else within(key, *span)


def reads(right: Right, key: bytes) -> bool:
    if right.scope == TREE:
        return is_at_or_below(key, right.key)
    return within(key, right.key, right.range_end)


@pytest.mark.nightly
@settings(max_examples=1000, deadline=None)
@given(TOPICS, st.lists(RIGHTS, max_size=5))
@example(stream_topic(b"a", b"c"), [Right(READS, KEY_RANGE, b"a", b"b"), Right(READS, KEY_RANGE, b"b", b"c")])
@example(stream_topic(*tree_range(b"/a"), is_tree=True), [Right(READS, KEY_RANGE, b"/a/", b"/a0")])
def test_a_topic_is_granted_if_and_only_if_each_of_its_keys_may_be_read(
    topic: bytes, rights: list[Right]
) -> None:
    """Where ranges begin and end, something may be missing: so these keys, and those right behind them."""
    bounds = {topic, *(part for right in rights for part in prefix_range(right.key) + right[2:])}
    bounds |= {part for right in rights for part in (right.key + b"/", right.key + b"0")}
    span = parse_stream_topic(topic) or prefix_range(topic)
    bounds |= {*span, span[0] + b"/"}
    keys = {key + end for key in bounds for end in (b"", b"\x00") if key + end != b""}
    heard = {key for key in keys if hears(topic, key)}
    is_inverted = not heard
    expected = not is_inverted and all(any(reads(right, key) for right in rights) for key in heard)
    assert grants(topic, *rights) is expected
    if parse_stream_topic(topic) is not None and not is_inverted:
        flags = TREE_ONLY if is_tree_topic(topic) else 0
        judge, read = StoreMachine.offline()._judge, [protocol.WATCH_HISTORY, *span, 0, 0, flags]
        assert (judge.refusal(Rights("web", 5, rights), read) is None) is expected, "of the history"


def test_nothing_arrives_at_whoever_asks_for_parts_of_topics_or_for_neighbours() -> None:
    """Root watches everything meanwhile, so all of it is published."""
    log, world = UserLog(), KeyedWorld()
    number, hub = log.add("web", READS_APP), log.machine.watch_hub
    world.guard.may_have = lambda asker, topic: may_subscribe(topic, partial(log.machine.users.may, asker))
    service = KeyedService(world, "tcp://127.0.0.1:0", "tcp://127.0.0.1:0")
    try:
        greedy = world.connect(zmq.SUB, service.watch, world.new_user(number))
        root = world.connect(zmq.SUB, service.watch, world.new_user(EVERYTHING))
        whole = [stream_topic(b"\x00", b"\x00"), stream_topic(*tree_range(b"/app")), b"/app"]
        greedy.rcvtimeo = root.rcvtimeo = 10_000
        for topic in (*whole, CLUSTER_TOPIC):
            root.subscribe(topic)
        refused = [b"", b"\x00", b"\x00S", whole[0][:-1], whole[1][:-3], *whole]
        for topic in (*refused, b"/app/last"):
            greedy.subscribe(topic)
        pump([service.system], lambda: len(service.subscriptions()) == len(whole) + 2)
        pump([service.system], lambda: service.counters["subscription_refused"] == len(refused))
        frames = hub.subscribed(service.subscriptions())
        for key in (b"/app", b"/app-x", b"/app/x", b"/b", b"/app/last"):
            log.put(key)
            frames += hub.announcements()
        for frame in frames:
            service.actor.publish("watch", frame)
        assert greedy.recv_multipart()[0] == b"/app/last", "the first message is that of its one good topic"
        assert {root.recv_multipart()[0] for _ in frames} >= {*whole[:2], b"/app-x"}
    finally:
        world.close()


def test_nothing_arrives_that_is_published_right_after_the_right_was_taken_away() -> None:
    """The connection is cut before. When it is back, it has what is left to the user."""
    log, world = UserLog(), KeyedWorld()
    number = log.add("web", READS_APP)
    world.guard.may_have = lambda asker, topic: may_subscribe(topic, partial(log.machine.users.may, asker))
    service = KeyedService(world, "tcp://127.0.0.1:0", "tcp://127.0.0.1:0")
    try:
        watcher = world.connect(zmq.SUB, service.watch, world.new_user(number))
        watcher.rcvtimeo = 10_000
        watcher.subscribe(b"/app/")
        watcher.subscribe(CLUSTER_TOPIC)
        pump([service.system], lambda: len(service.subscriptions()) == 2)
        service.actor.publish("watch", [b"/app/seen"])
        assert watcher.recv() == b"/app/seen"
        log.change(REVOKE, "web", *READS_APP)
        service.transport.judge_again()
        for _ in range(100):
            service.actor.publish("watch", [b"/app/secret"])
        pump(
            [service.system],
            lambda: service.counters["subscription_refused"] == 1,
            each=lambda: watcher.poll(0),
        )
        pump([service.system], lambda: service.subscriptions()[-1] == b"\x01" + CLUSTER_TOPIC)
        service.actor.publish("watch", [b"/app/secret"])
        service.actor.publish("watch", [CLUSTER_TOPIC])
        assert watcher.recv() == CLUSTER_TOPIC
    finally:
        world.close()


# ---------------------------------------------------------------- at the client


class JudgedDesk(WatchDesk):
    """Its client is that of a user. The nodes judge each subscription, and cut connections whose rights
    shrank, as a transport with a guard does."""

    def __init__(self, *rights: Right) -> None:
        super().__init__()
        self.watches = WatchManager(self.core, self.wire, has_keys=True)
        self.change(ADD_USER)
        self.number = 1  # where in the log the user was added
        for right in rights:
            self.change(GRANT, *right)

    def change(self, action: int, *arguments: int | bytes) -> None:
        self._commit(user_body(0, 0, 0, action, "web", *arguments))
        for name in self.names:
            for number in self.subscribers(name):
                if not all(self.takes(name, topic) for topic in self.known.get(number, ())):
                    self.lose_subscriber(number)

    def takes(self, name: str, topic: bytes) -> bool:
        users = self.machines[name].users
        return super().takes(name, topic) and may_subscribe(
            topic, lambda right: users.may(self.number, right)
        )

    def query(self, name: str, body: bytes) -> bytes:
        return super().query(name, user_tag_of(self.number) + body)

    def watch_tree(self, path: str) -> TreeWatch:
        watch = TreeWatch(path, 0, progress=False)
        self.watches.start(watch, self.now)
        return watch


def test_a_watch_that_its_user_may_not_have_says_so_soon() -> None:
    desk = JudgedDesk(READS_APP)
    refused = [desk.watch("/app"), desk.watch_tree("/"), desk.watch_tree("/ap"), desk.watch("/b", 1)]
    granted = [desk.watch("/app/"), desk.watch_tree("/app"), desk.watch_tree("/app/x")]
    desk.run(0.7)
    assert [watch.phase for watch in granted] == [WatchPhase.STREAMING] * len(granted)
    for watch in refused:
        assert watch.phase is WatchPhase.ENDED and not watch.is_established
        assert isinstance(watch.error, errors.PermissionDenied)
        assert "web may not read" in watch.error.message and "it may read /app" in watch.error.message
    assert desk.core.counters["watch_silences"] == 0


@pytest.mark.parametrize("is_removed", [False, True], ids=["right revoked", "user removed"])
def test_a_watch_whose_right_is_taken_away_ends_and_no_other_one_misses_anything(is_removed: bool) -> None:
    """The nodes cut the connection, which all watches of a client share."""
    other = Right(READS, TREE, b"/other", b"")
    desk = JudgedDesk(READS_APP, other)
    app, rest, cluster = desk.watch_tree("/app"), desk.watch_tree("/other"), ClusterWatch()
    desk.watches.start(cluster, desk.now)
    desk.run(0.3)
    first = [desk.store("/app/1"), desk.store("/other/1")]
    desk.change(REMOVE_USER) if is_removed else desk.change(REVOKE, *READS_APP)
    last = [desk.store("/app/2"), desk.store("/other/2")]
    desk.run(0.8)
    assert isinstance(app.error, errors.PermissionDenied)
    assert desk.revisions(app) == first[:1]
    if is_removed:
        assert isinstance(rest.error, errors.PermissionDenied)
        assert desk.revisions(rest) == first[1:]
    else:
        assert rest.phase is cluster.phase is WatchPhase.STREAMING
        assert desk.revisions(rest) == [first[1], last[1]]


def test_the_first_message_of_a_distant_node_may_take_longer() -> None:
    """With keys, it comes after six round trips."""
    desk = JudgedDesk(READS_APP)
    desk.mute = set(desk.names)
    watch = desk.watch("/app/")
    desk.run(protocol.WATCH_SILENCE_SECONDS + 1.0)
    desk.mute.clear()
    desk.run(1.0)
    assert watch.phase is WatchPhase.STREAMING
    assert desk.core.counters["watch_silences"] == 0


def test_a_node_that_has_not_heard_of_a_right_is_asked_again() -> None:
    """It refuses the subscription. Whoever was told that the right is granted relies on it."""
    desk = JudgedDesk()
    desk.lagging = set("abc")
    desk.change(GRANT, *READS_APP)
    watch = desk.watch_tree("/app")
    desk.run(0.8)
    assert watch.phase is WatchPhase.STREAMING
    assert desk.core.counters["watch_silences"] == desk.core.counters["watch_moves"] == 0
    revision = desk.store("/app/1")
    assert desk.revisions(watch) == [revision]


def asked(desk: WatchDesk) -> int:
    """How often it was asked whether the user may watch, while the nodes said nothing for 1.9 seconds."""
    desk.run(0.3)
    desk.mute = set("abc")
    watch = Watch(b"/app/x", b"", 0, progress=False)
    desk.watches.start(watch, desk.now)
    before = sum(sent.kind == protocol.READ for sent in desk.wire.sent)
    desk.holds_answers = True
    desk.run(1.9)
    assert watch.phase is WatchPhase.SUBSCRIBING
    return sum(sent.kind == protocol.READ for sent in desk.wire.sent) - before


def test_a_busy_node_is_asked_twice_at_most_and_not_at_all_by_who_has_no_keys() -> None:
    """Thousands may subscribe at once, and the answers take longer than the subscriptions."""
    assert asked(JudgedDesk(READS_APP)) == 2
    assert asked(WatchDesk()) == 0
