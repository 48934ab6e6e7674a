"""Ports with keys: who gets in, whose frames they are, and which topics a subscriber gets."""

import math
import sys
from contextlib import suppress
from itertools import pairwise

import pytest
import zmq

from actors import (
    MemoryNetwork,
    System,
    SystemClock,
    TransportLimits,
    authenticated_connections,
    bind_listener,
)
from actors import peer_public_key_search as peer_keys
from actors.address import ANYBODY
from actors.authenticated_connections import HANDLE_BYTES, KeyedConnections
from actors.connection_permissions import EVERYTHING
from actors.peer_public_key_search import PeerKeys
from actors.probes import can_bound
from actors.sockets import received_bytes
from actors.worker_transport import WorkerTransport
from tests.unit.actors.keyed_world import KeyedService, KeyedWorld, ListGuard, new_pair
from tests.unit.actors.proxy import Proxy
from tests.unit.actors.world import Node, Note, Recorder, connect_all, link, make_codec, pump

ANY = "tcp://127.0.0.1:0"
FAILED = (
    zmq.EVENT_HANDSHAKE_FAILED_AUTH
    | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
    | zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
)


@pytest.fixture
def world():
    made = KeyedWorld()
    yield made
    made.close()


@pytest.fixture(params=["tcp", "ipc"])
def service(request, world, tmp_path):
    is_tcp = request.param == "tcp"
    ports = [ANY if is_tcp else f"ipc://{tmp_path}/{name}" for name in ("client", "watch")]
    return KeyedService(world, *ports)


def number_of(connection):
    return int.from_bytes(connection[:8], "big")


@pytest.mark.parametrize("plane", ["client", "watch"])
def test_only_known_keys_get_in(world, service, plane):
    endpoint, kind = getattr(service, plane), zmq.SUB if plane == "watch" else zmq.DEALER
    removed = world.new_user(3)
    del world.guard.numbers[removed.public]
    own, another = world.guard.pair.public, new_pair().public  # keys of clusters
    strangers = [
        # The node may hang up before it has said that it wants a key.
        (None, own, zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL | zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL),
        (new_pair(), own, zmq.EVENT_HANDSHAKE_FAILED_AUTH),
        (removed, own, zmq.EVENT_HANDSHAKE_FAILED_AUTH),
        (world.new_user(4), another, zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL),
    ]
    for pair, cluster_key, reason in strangers:
        stranger = world.context.socket(kind)
        monitor = stranger.get_monitor_socket(FAILED)
        if pair is not None:
            stranger.curve_publickey, stranger.curve_secretkey = pair.public, pair.secret
            stranger.curve_serverkey = cluster_key
        stranger.connect(endpoint)
        stranger.subscribe(b"") if plane == "watch" else stranger.send(b"let me in")
        pump([service.system], lambda monitor=monitor: monitor.poll(0))
        event = int.from_bytes(monitor.recv_multipart()[0][:2], sys.byteorder)
        assert event & reason
        stranger.disable_monitor()
        monitor.close(0)
        stranger.close(0)
    pump([service.system], lambda: service.counters["handshake_failed"])
    known = world.connect(kind, endpoint, world.new_user(7))
    known.subscribe(b"mine") if plane == "watch" else known.send(b"mine")
    pump([service.system], service.actor.frames)
    assert service.actor.payloads() == [b"\1mine" if plane == "watch" else b"mine"]
    assert service.counters["key_refused"] == 2


@pytest.mark.parametrize("is_added", [True, False])
def test_a_key_that_is_not_known_yet_is_answered_once_it_is(world, service, is_added):
    """If the node hung up meanwhile, the client would take its key for that of another cluster."""
    world.guard.current_at = -math.inf
    pair = new_pair()
    client = world.context.socket(zmq.DEALER)
    monitor = client.get_monitor_socket(FAILED | zmq.EVENT_HANDSHAKE_SUCCEEDED)
    client.curve_publickey, client.curve_secretkey = pair.public, pair.secret
    client.curve_serverkey = world.guard.pair.public
    client.connect(service.client)
    client.send(b"early")
    pump([service.system], lambda: service.transport._connection_limit._waiting)
    if is_added:
        world.guard.numbers[pair.public] = 5
    else:
        world.guard.current_at = math.inf
    service.transport.judge_waiting()
    pump([service.system], lambda: monitor.poll(0))
    event = int.from_bytes(monitor.recv_multipart()[0][:2], sys.byteorder)
    assert event == (zmq.EVENT_HANDSHAKE_SUCCEEDED if is_added else zmq.EVENT_HANDSHAKE_FAILED_AUTH)
    if is_added:
        pump([service.system], service.actor.frames)
        assert service.actor.payloads() == [b"early"]
    client.disable_monitor()
    monitor.close(0)
    client.close(0)


def test_a_frame_has_the_number_of_its_key_and_the_answer_goes_to_its_connection(world, service):
    pairs = [world.new_user(7), world.new_user(1 << 40), world.new_user(0)]
    clients = [world.connect(zmq.DEALER, service.client, pair) for pair in [*pairs, pairs[0]]]
    for number, client in enumerate(clients):
        client.send(b"%d" % number)
    pump([service.system], lambda: len(service.actor.frames()) == 4)
    for connection, payload in service.actor.frames():
        assert number_of(connection) == [7, 1 << 40, 0, 7][int(payload)]
        assert service.actor.send_frame("client", connection, b"re " + payload)
    assert len({connection[:HANDLE_BYTES] for connection, _ in service.actor.frames()}) == 4
    assert [client.recv() for client in clients] == [b"re 0", b"re 1", b"re 2", b"re 3"]


def test_no_answer_reaches_whoever_took_over_a_routing_id(world, service):
    victim = world.connect(zmq.DEALER, service.client, world.new_user(7), routing_id=b"\0self")
    victim.send(b"secret?")
    pump([service.system], service.actor.frames)
    victim.close()
    pump([service.system], lambda: service.transport.connections("client") == 0)
    thief = world.connect(zmq.DEALER, service.client, world.new_user(8), routing_id=b"\0self")
    thief.send(b"hello")
    pump([service.system], lambda: len(service.actor.frames()) == 2)
    (of_victim, _), (of_thief, _) = service.actor.frames()
    assert of_victim[HANDLE_BYTES:] == of_thief[HANDLE_BYTES:]
    assert not service.actor.send_frame("client", of_victim, b"secret")
    assert service.actor.send_frame("client", of_thief, b"hello")
    assert thief.recv() == b"hello"


@pytest.mark.parametrize("number", [b"\0\0\0\1", b"\0\0\0\0\1"])
def test_a_numbered_client_keeps_its_answers_although_ids_were_being_handed_over(world, service, number):
    world.connect(zmq.DEALER, service.client, world.new_user(6), routing_id=b"mine").send(b"one")
    pump([service.system], lambda: service.counters["client_chose_routing_id"])
    victim = world.connect(zmq.DEALER, service.client, world.new_user(7), routing_id=number)
    victim.send(b"secret?")
    pump([service.system], service.actor.frames)
    twin = world.connect(zmq.DEALER, service.client, world.new_user(8), routing_id=number)
    pump([service.system], lambda: service.transport.connections("client") == 3)
    world.connect(zmq.DEALER, service.client, world.new_user(9)).send(b"later")
    pump([service.system], lambda: len(service.actor.frames()) == 2)
    assert service.actor.send_frame("client", service.actor.frames()[0][0], b"secret")
    assert victim.recv() == b"secret" and not twin.poll(0)


def test_a_client_that_chose_its_routing_id_is_refused_and_so_is_its_twin(world, service):
    service.transport.refuse_routing_ids_with("client", b"no")
    clients = []
    for count, kind in enumerate((zmq.DEALER, zmq.REQ), 1):
        clients.append(world.connect(kind, service.client, world.new_user(count), routing_id=b"mine"))
        clients[-1].send(b"one")
        pump([service.system], lambda count=count: service.counters["client_chose_routing_id"] == count)
        assert clients[-1].recv() == b"no"
    assert service.actor.frames() == []


def test_a_req_socket_is_answered(world, service):
    client = world.connect(zmq.REQ, service.client, world.new_user(7))
    client.send(b"ask")
    pump([service.system], service.actor.frames)
    [(name, payload)] = service.actor.frames()
    assert (number_of(name), payload) == (7, b"ask")
    assert service.actor.send_frame("client", name, b"answer")
    assert client.recv() == b"answer"


def test_a_subscriber_gets_only_topics_that_it_was_granted(world, service):
    world.guard.may_have = lambda number, topic: topic.startswith(b"/%d/" % number)
    first, second = (world.connect(zmq.SUB, service.watch, world.new_user(number)) for number in (1, 2))
    for topic in (b"", b"/", b"/2/x", b"\0", b"/1/", b"/1/"):
        first.subscribe(topic)
    second.subscribe(b"/2/")
    pump([service.system], lambda: len(service.subscriptions()) == 3)
    pump([service.system], lambda: service.counters["subscription_refused"] == 4)
    for topic in (b"/2/x", b"\0S", b"/1/x"):
        service.actor.publish("watch", [topic])
    assert (first.recv(), second.recv()) == (b"/1/x", b"/2/x")
    # The end of a topic is told once, whether the subscriber ends it or leaves.
    first.unsubscribe(b"/1/")
    first.unsubscribe(b"/1/")
    pump([service.system], lambda: service.subscriptions()[3:] == [b"\0/1/"])
    second.close()
    pump([service.system], lambda: service.subscriptions()[4:] == [b"\0/2/"])


def test_a_subscriber_that_confuses_libzmq_gets_nothing_of_others(world, service):
    """After a frame that is no subscription, libzmq takes the next judgement for the one after it."""
    world.guard.may_have = lambda number, topic: topic == b"%d" % number
    thief = world.connect(zmq.XSUB, service.watch, world.new_user(1))
    victim = world.connect(zmq.XSUB, service.watch, world.new_user(2))
    for subscriber, topic in ((thief, b"1"), (victim, b"2")):
        subscriber.send(b"\1" + topic)
    pump([service.system], lambda: len(service.subscriptions()) == 2)
    port = service.transport._ports["watch"].socket

    def arrive(subscriber, frame):
        """In this order, and without a turn of the loop."""
        subscriber.send(frame)
        for _ in range(200):
            port.get(zmq.EVENTS)
            zmq.select([], [], [], 0.0001)

    arrive(thief, b"\2")
    arrive(victim, b"\0" + b"2")
    arrive(victim, b"\1" + b"2")
    arrive(thief, b"\0" + b"1")
    arrive(thief, b"\1" + b"1")
    service.system.turn()
    for _ in range(50):
        service.actor.publish("watch", [b"2"])
        service.system.turn(0.002)
    assert not thief.poll(0)
    assert service.counters["publisher_bad_subscription"] == 1


@pytest.mark.parametrize("has_spoken", [True, False])
def test_a_removed_key_loses_its_connections(world, service, has_spoken):
    gone, stays = world.new_user(7), world.new_user(8)
    one, other = (world.connect(zmq.DEALER, service.client, pair) for pair in (gone, stays))
    spoken = [one, other] if has_spoken else [other]
    for client in spoken:
        client.send(b"1")
    pump([service.system], lambda: len(service.actor.frames()) == len(spoken))
    pump([service.system], lambda: service.transport.connections("client") == 2)
    del world.guard.numbers[gone.public]
    service.transport.judge_again()
    pump([service.system], lambda: service.counters["key_refused"] == 1)  # it tried again
    with suppress(zmq.Again):  # libzmq gives a refused socket up, which then has nobody to send to
        one.send(b"2", zmq.DONTWAIT)
    other.send(b"2")
    pump([service.system], lambda: len(service.actor.frames()) > len(spoken))
    assert [number_of(each) for each, payload in service.actor.frames() if payload == b"2"] == [8]


def test_a_removed_key_is_cut_though_the_node_does_not_know_all_keys_yet():
    guard, pair = ListGuard(), new_pair()
    guard.current_at = -math.inf
    guard.numbers[pair.public] = 7
    connections = KeyedConnections("client", guard, most_of_key=9)
    connections.open(3)
    assert connections.meet(connections.admit(pair.public, 0.0), descriptor=3)
    del guard.numbers[pair.public]
    assert connections.judge_again() == [3]


def test_a_subscriber_loses_its_connection_when_its_rights_shrink(world, service):
    subscriber = world.connect(zmq.SUB, service.watch, world.new_user(7))
    for topic in (b"a", b"b"):
        subscriber.subscribe(topic)
    pump([service.system], lambda: len(service.subscriptions()) == 2)
    world.guard.may_have = lambda number, topic: topic == b"a"
    service.transport.judge_again()
    # It is back. libzmq repeats its subscriptions when it is asked for messages.
    pump([service.system], lambda: len(service.subscriptions()) == 5, each=lambda: subscriber.poll(0))
    pump([service.system], lambda: service.counters["subscription_refused"] == 1)
    assert sorted(service.subscriptions()[2:4]) == [b"\0a", b"\0b"]
    assert service.subscriptions()[4] == b"\1a"
    for topic in (b"b", b"a"):
        service.actor.publish("watch", [topic])
    assert subscriber.recv() == b"a"


class Subscribers:
    """Each has a key of its own, whose number is that of its descriptor, and the topics 0, 1, 2 and so on."""

    def __init__(self, counts):
        """`counts` says how many topics each one has."""
        self.may = {number: set(range(count)) for number, count in counts.items()}
        self.asked = []
        guard = ListGuard()
        guard.extent_of = lambda number: frozenset(self.may[number])
        guard.may_have = lambda number, topic: self.asked.append(number) or int(topic) in self.may[number]
        self.connections = KeyedConnections("watch", guard, most_of_key=9)
        for number, known in self.may.items():
            pair = new_pair()
            guard.numbers[pair.public] = number
            self.connections.open(number)
            connection = self.connections.meet(self.connections.admit(pair.public, 0.0), descriptor=number)
            assert all(self.connections.subscribe(connection, b"%d" % topic) for topic in known)
        self.asked.clear()


def test_only_those_whose_rights_have_shrunk_are_judged_again():
    subscribers = Subscribers({7: 1, 8: 1, 9: 1})
    connections, may = subscribers.connections, subscribers.may
    assert connections.judge_again() == [] == subscribers.asked
    may[7] = {0, 1}
    assert connections.judge_again() == [] == subscribers.asked
    may[8] = {1}
    assert connections.judge_again() == [8] == subscribers.asked


def test_a_subscriber_is_cut_when_it_gets_the_right_to_a_topic_that_was_refused():
    """Only on a new connection does its socket ask again."""
    subscribers = Subscribers({7: 0, 8: 1})
    connections, may = subscribers.connections, subscribers.may
    for connection in connections.by_user_id.values():
        assert not connections.subscribe(connection, b"5")
        connections.note_refused(connection, b"5", 0.0)
    may[7].add(4)
    assert connections.judge_again() == []
    may[7].add(5)
    assert connections.judge_again() == [7]


def test_a_change_has_a_limited_number_of_topics_judged_at_once(monkeypatch):
    """The others are cut. What they ask for when they come back is judged in the turns that follow."""
    monkeypatch.setattr(authenticated_connections, "MAX_JUDGED_TOPICS", 10)
    subscribers = Subscribers({6: 3, 7: 9, 8: 2, 9: 3})
    connections, may = subscribers.connections, subscribers.may
    for each in may.values():
        each.add(99)
    connections.judge_again()
    for each in may.values():
        each.remove(99)
    assert connections.judge_again() == [7]
    assert sorted(subscribers.asked) == [6, 6, 6, 8, 8, 9, 9, 9]


def test_the_end_of_many_topics_is_told_piece_by_piece(world):
    service = KeyedService(world, ANY, ANY, TransportLimits(drain_frames=10))
    subscriber = world.connect(zmq.SUB, service.watch, world.new_user(7))
    topics = [b"%02d" % number for number in range(25)]
    for topic in topics:
        subscriber.subscribe(topic)
    pump([service.system], lambda: len(service.subscriptions()) == 25)
    subscriber.close()
    told = []

    def note():
        told.append(len(service.subscriptions()) - 25)

    pump([service.system], lambda: len(service.subscriptions()) == 50, each=note)
    note()
    assert {after - before for before, after in pairwise(told)} <= {0, 5, 10}
    assert sorted(service.subscriptions()[25:]) == [b"\0" + topic for topic in topics]


def test_one_key_does_not_take_all_connections(world):
    """Neither those that say something, nor those that never do."""
    service = KeyedService(world, ANY, ANY, TransportLimits(client_connections=4))
    greedy, other, root = world.new_user(7), world.new_user(8), world.new_user(EVERYTHING)
    first, silent, third = (world.connect(zmq.DEALER, service.client, greedy) for _ in range(3))
    pump([service.system], lambda: service.counters["connection_refused"] > 0)
    for pair in (other, root):
        client = world.connect(zmq.DEALER, service.client, pair)
        client.send(b"hello")
        pump(
            [service.system], lambda number=world.guard.numbers[pair.public]: number in heard_numbers(service)
        )
    for client in (first, silent, third):
        client.close()
    again = world.connect(zmq.DEALER, service.client, greedy)
    again.send(b"hello")
    pump([service.system], lambda: 7 in heard_numbers(service))


def heard_numbers(service):
    return {number_of(connection) for connection, _ in service.actor.frames()}


def test_peers_have_the_key_of_the_cluster_and_nobody_reads_their_frames(world, tmp_path):
    first, second = Node(world, "n1"), Node(world, "n2", endpoint=f"ipc://{tmp_path}/peer")
    with Listening(first.endpoint) as proxy:
        second.system.connect_peer("n1", proxy.endpoint)
        first.system.connect_peer("n2", second.endpoint)
        link(first, second)
        link(second, first)
        second.send("n1", Note(3, b"in the open"))
        pump([first.system], lambda: 3 in first.recorder.numbers())
        assert len(proxy.seen) > 200 and b"in the open" not in proxy.seen
    stranger = world.connect(zmq.DEALER, first.endpoint, world.new_user(0))  # root is no node
    stranger.send_multipart([b"header", b"frame"])
    pump([first.system], lambda: first.counters["key_refused"])
    assert first.counters["peer_malformed_header"] == 0


def test_nobody_reads_what_clients_and_watchers_send_and_hear(world):
    service = KeyedService(world, ANY, ANY)
    with Listening(service.client) as of_client, Listening(service.watch) as of_watcher:
        client = world.connect(zmq.DEALER, of_client.endpoint, world.new_user(7))
        watcher = world.connect(zmq.SUB, of_watcher.endpoint, world.new_user(8))
        client.send(b"a request")
        watcher.subscribe(b"a topic")
        pump([service.system], lambda: len(service.actor.frames()) == 2)
        [connection] = [connection for connection, payload in service.actor.frames() if connection]
        assert service.actor.send_frame("client", connection, b"an answer")
        service.actor.publish("watch", [b"a topic", b"an event"])
        assert client.recv() == b"an answer"
        assert watcher.recv_multipart() == [b"a topic", b"an event"]
        for way in (of_client, of_watcher):
            assert len(way.seen) > 200
            assert not [text for text in (b"request", b"answer", b"topic", b"event") if text in way.seen]


def test_a_call_to_a_node_with_another_key_is_logged_with_its_endpoint(world, caplog):
    first, stranger = Node(world, "n1"), KeyedWorld()
    try:
        endpoint = Node(stranger, "n2").endpoint
        first.system.connect_peer(ANYBODY + endpoint, endpoint)
        pump([first.system], lambda: "peer_handshake_failed" in caplog.text)
    finally:
        stranger.close()
    # One failure may be that of a peer that was ending.
    assert f"event=peer_handshake_failed count=3 since_last=3 peer={endpoint} " in caplog.text


def test_a_node_says_which_peer_has_another_key(world):
    first, stranger = Node(world, "n1"), KeyedWorld()
    try:
        first.system.connect_peer("n2", Node(stranger, "n2").endpoint)
        pump([first.system], lambda: first.counters["peer_handshake_failed"] == 3)  # it tries again by itself
    finally:
        stranger.close()


def test_a_peer_with_another_key_is_left_alone_for_longer_and_longer(world):
    sockets = world.context.socket(zmq.DEALER), world.context.socket(zmq.DEALER)
    keys = PeerKeys(world.context, sockets, world.guard)
    assert [keys.change() for _ in range(8)] == [0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 2.0, 2.0]
    keys.forget_failures()
    world.guard.peer_keys.append(new_pair().public)  # the next key, which may be the right one
    assert [keys.change() for _ in range(4)] == [0.01, 0.05, 0.01, 0.1]
    keys.close()
    for socket in sockets:
        socket.close()


def test_a_peer_with_another_key_hears_nothing_while_it_is_left_alone(world, monkeypatch):
    """Each handshake costs it processor time, and libzmq would try about a hundred times a second."""
    monkeypatch.setattr(peer_keys, "_FIRST_PAUSE_SECONDS", 3600.0)
    monkeypatch.setattr(peer_keys, "_LONGEST_PAUSE_SECONDS", 3600.0)
    first, stranger = Node(world, "n1"), KeyedWorld()
    try:
        second = Node(stranger, "n2")
        with Counting(second.endpoint) as way:
            first.system.connect_peer("n2", way.endpoint)
            pump([first.system], lambda: first.counters["peer_handshake_failed"])

            def is_left_alone():
                before = way.connections
                for _ in range(50):
                    first.turn(0.005)
                return way.connections == before

            pump([first.system], is_left_alone)
            # When the keys change, it does not wait any longer.
            world.guard.pair, world.guard.peer_keys = stranger.guard.pair, stranger.guard.peer_keys
            first.system._transport.judge_again()
            second.system.connect_peer("n1", first.endpoint)
            link(first, second)
    finally:
        stranger.close()


class Counting(Proxy):
    """Counts the connections that it makes."""

    connections = 0

    def _connect(self):
        self.connections += 1
        return super()._connect()


class Listening(Proxy):
    """Keeps all bytes that it passes on."""

    def __init__(self, endpoint):
        super().__init__(endpoint)
        self.seen = bytearray()

    def note(self, passed):
        self.seen += passed


def test_a_cluster_changes_its_key_while_it_runs(world):
    """Each node knows the new key before the first one listens with it."""
    guards = [ListGuard(), ListGuard()]
    nodes = []
    for name, guard in zip(("n1", "n2"), guards):
        guard.pair, guard.peer_keys = world.guard.pair, world.guard.peer_keys
        world.guard = guard
        nodes.append(Node(world, name))
    connect_all(*nodes)
    first, second = nodes
    link(first, second)
    link(second, first)
    old, new = guards[0].pair, new_pair()
    steps = [(old, [old.public, new.public]), (new, [new.public, old.public]), (new, [new.public])]
    for pair, known in steps:
        for node, guard in zip(nodes, guards):
            guard.pair, guard.peer_keys = pair, known
            node.system._transport.judge_again()
            link(first, second)
            link(second, first)


def test_no_connection_with_the_former_key_is_left(world):
    """Not even between followers, which hardly ever send to each other. It would be refused forever."""
    old, new = world.guard.pair, new_pair()
    guards, nodes = [ListGuard(), ListGuard()], []
    for name, guard in zip(("n1", "n2"), guards):
        guard.pair, guard.peer_keys = old, [old.public, new.public]
        world.guard = guard
        nodes.append(Node(world, name))
    connect_all(*nodes)
    first, second = nodes
    link(first, second)
    link(second, first)
    for node, guard in zip(nodes, guards):
        guard.pair, guard.peer_keys = new, [new.public, old.public]
        other = second if node is first else first
        before = len(other.recorder.connections)
        node.system._transport.judge_again()
        # The other one has lost its connection, and found it again with the new key. This node's own may be
        # replaced between two of its turns, so that it sees no gap.
        pump(
            [first.system, second.system],
            lambda node=node, other=other, before=before: (
                len(other.recorder.connections) >= before + 2
                and other.system.reaches(node.name)
                and node.system.reaches(other.name)
            ),
        )
    # Two connections come from the other node: an ordinary one, and one for express frames.
    pump(
        [first.system, second.system],
        lambda: [each.system._transport.connections("peer") for each in nodes] == [2, 2],
    )


def test_a_peer_that_comes_again_and_again_leaves_nothing_behind():
    guard = ListGuard()
    connections = KeyedConnections("peer", guard, 1)
    for _ in range(100):
        connections.open(9)
        assert connections.admit(guard.pair.public, 0.0) is not None
        connections.close(9)
    assert not any((connections._silent, connections._opened, connections.handles))


def test_a_port_keeps_its_place_when_it_takes_a_new_key(world, service):
    pair = world.new_user(7)
    old = world.connect(zmq.DEALER, service.client, pair)
    old.send(b"old")
    pump([service.system], service.actor.frames)
    world.guard.pair = new_pair()
    service.transport.judge_again()
    new = world.connect(zmq.DEALER, service.client, pair)
    new.send(b"new")
    pump([service.system], lambda: b"new" in service.actor.payloads())
    assert service.system.endpoint("client") == service.client
    assert not service.actor.send_frame("client", service.actor.frames()[0][0], b"late")


def test_a_worker_knows_the_keys_of_its_clients(world, tmp_path):
    actor = Recorder("desk")
    with bind_listener(ANY) as listener:
        endpoint = f"tcp://127.0.0.1:{listener.getsockname()[1]}"
        transport = WorkerTransport(
            world.transport().limits, f"ipc://{tmp_path}/link", "desk-1", listener, {}, world.guard
        )
        system = System("n1", transport, SystemClock(), make_codec())
        system.add(actor)
        system.open_client_port(actor, "client", endpoint)
    system.start()
    client = world.connect(zmq.DEALER, endpoint, world.new_user(7))
    client.send(b"hello")
    pump([system], actor.frames)
    connection, _ = actor.frames()[0]
    assert number_of(connection) == 7
    assert actor.send_frame("client", connection, b"re")
    assert client.recv() == b"re"
    system.close()


def test_a_network_in_memory_has_keys_too():
    network, guard, actor = MemoryNetwork(), ListGuard(), Recorder("service")
    guard.numbers = {b"web": 7}
    guard.may_have = lambda number, topic: topic == b"a"
    transport = network.transport(guard=guard)
    system = System("n1", transport, SystemClock(), make_codec())
    system.add(actor)
    system.open_client_port(actor, "client", "client")
    system.open_publisher(actor, "watch", "watch")
    client, stranger = network.connect_client("client", b"web"), network.connect_client("client")
    subscriber = network.connect_subscriber("watch", b"web")
    for each in (client, stranger):
        each.send(b"hello")
    for topic in (b"a", b"b"):
        subscriber.subscribe(topic)
    system.turn()
    [(connection, _), (_, subscription)] = actor.frames()
    assert (number_of(connection), subscription) == (7, b"\1a")
    actor.send_frame("client", connection, b"re")
    assert client.receive() == [b"re"]
    guard.numbers.clear()
    transport.judge_again()
    client.send(b"again")
    system.turn()
    assert actor.payloads()[2:] == [b"\0a"]


@pytest.mark.skipif(not can_bound(ANY), reason="only Linux tells what has arrived")
def test_what_is_read_of_an_encrypted_connection_is_counted_as_it_was_on_the_wire(world):
    """Otherwise the difference would add up, and a busy client would be cut."""
    service = KeyedService(world, ANY, ANY)
    client = world.connect(zmq.DEALER, service.client, world.new_user(7))
    for _ in range(200):
        client.send(bytes(300))
        client.send_multipart([b"proxy", b"", bytes(300)])
    pump([service.system], lambda: len(service.actor.frames()) == 400)
    [(descriptor, inflow)] = service.transport._ports["client"].backlog.inflows.items()
    handshake_bytes = 1000
    assert inflow.read_bytes + handshake_bytes > received_bytes(descriptor) > 0.9 * inflow.read_bytes
