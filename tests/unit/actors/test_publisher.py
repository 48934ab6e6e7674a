"""The loop goes on while libzmq works on subscriptions, and a key cannot make libzmq keep any amount of
them."""

import threading
import time
from multiprocessing.connection import wait

import pytest
import zmq

from actors import authenticated_connections, publisher, refused_topics
from actors.authenticated_connections import BARRED_SECONDS, KeyedConnections, NoRoom
from actors.connection_permissions import EVERYTHING
from actors.sockets import received_bytes
from actors.transport import topic_cost
from tests.unit.actors.keyed_world import KeyedService, KeyedWorld, ListGuard, new_pair
from tests.unit.actors.raw_service import ANY, Service
from tests.unit.actors.world import DEADLINE_SECONDS, pump

TOPIC_BYTES = 1000


class Work:
    """Stands for the seconds that libzmq needs: its work ends only when the test allows it."""

    def __init__(self, monkeypatch):
        self.may_end, self.has_begun = threading.Event(), threading.Event()
        self.may_end.set()
        self._real = publisher.do_pending_work
        monkeypatch.setattr(publisher, "do_pending_work", self._do)
        monkeypatch.setattr(publisher, "PATIENCE_SECONDS", 0.01)

    def _do(self, socket):
        if not self.may_end.is_set():
            self.has_begun.set()
            assert self.may_end.wait(DEADLINE_SECONDS), "the loop has waited"
        self._real(socket)

    def begin(self, service, cause):
        pump([service.system], lambda: not service.transport._publishers["watch"].is_away)
        self.may_end.clear()
        cause()
        descriptor = service.transport._ports["watch"].socket.get(zmq.FD)
        assert wait([descriptor], DEADLINE_SECONDS)
        pump([service.system], self.has_begun.is_set)


@pytest.fixture
def world():
    made = KeyedWorld()
    yield made
    made.close()


@pytest.fixture
def work(monkeypatch, world):
    made = Work(monkeypatch)
    yield made
    made.may_end.set()


@pytest.fixture
def service(world, work):
    return KeyedService(world, ANY, ANY)


def subscribed(world, service, topic, pair=None):
    subscriber = world.connect(zmq.SUB, service.watch, pair or world.new_user(1))
    subscriber.subscribe(topic)
    pump([service.system], lambda: b"\1" + topic in service.subscriptions())
    return subscriber


def received(service, subscriber):
    pump([service.system], lambda: subscriber.poll(0))
    return subscriber.recv_multipart()


@pytest.mark.parametrize("cause", ["subscribes", "leaves"])
def test_clients_are_served_while_libzmq_works_and_no_message_is_lost(world, work, service, cause):
    stays, other = subscribed(world, service, b"a"), subscribed(world, service, b"b")
    work.begin(service, other.close if cause == "leaves" else lambda: other.subscribe(b"c"))
    for number in range(3):
        service.actor.publish("watch", [b"a", b"%d" % number])
    world.connect(zmq.DEALER, service.client, world.new_user(2)).send(b"request")
    pump([service.system], lambda: any(event[3:] == (b"request",) for event in service.actor.events))
    assert not stays.poll(0)
    work.may_end.set()
    service.actor.publish("watch", [b"a", b"3"])
    assert [received(service, stays)[1] for _ in range(4)] == [b"0", b"1", b"2", b"3"]
    pump([service.system], lambda: service.subscriptions()[2:] == [b"\0b" if cause == "leaves" else b"\1c"])


def test_a_port_without_keys_lends_its_socket_too(monkeypatch, sockets):
    work, service = Work(monkeypatch), Service(sockets)
    with sockets.context.socket(zmq.SUB) as subscriber:
        subscriber.linger = 0
        subscriber.subscribe(b"a")
        work.begin(service, lambda: subscriber.connect(service.watch_endpoint))
        service.system.turn()
        assert service.subscriptions() == []
        work.may_end.set()
        pump([service.system], lambda: service.subscriptions() == [(True, b"a")])


def test_the_loop_sleeps_meanwhile_and_is_woken_at_the_end(world, work, service):
    subscriber = subscribed(world, service, b"a")
    work.begin(service, lambda: subscriber.subscribe(b"b"))
    service.actor.publish("watch", [b"a"])
    pump([service.system], lambda: not service.transport._poller.poll(0))
    service.system.turn()
    assert not service.transport.ready_ports
    work.may_end.set()
    assert service.transport._poller.poll(DEADLINE_SECONDS * 1000)
    assert received(service, subscriber) == [b"a"]


@pytest.mark.parametrize("bound", ["MAX_HELD", "MAX_HELD_BYTES"])
def test_what_is_held_back_has_a_bound(world, work, service, monkeypatch, bound):
    monkeypatch.setattr(publisher, bound, 2)
    subscriber = subscribed(world, service, b"")
    work.begin(service, lambda: subscriber.subscribe(b"b"))
    taken = [service.transport.publish("watch", [b"%d" % number]) for number in range(3)]
    assert taken == [True, True, False] and service.counters["publisher_full"] == 1
    work.may_end.set()
    assert [received(service, subscriber) for _ in range(2)] == [[b"0"], [b"1"]]
    assert service.transport.publish("watch", [b"3"]) and received(service, subscriber) == [b"3"]


def test_a_user_that_is_removed_meanwhile_gets_nothing_that_was_held_back(world, work, service):
    pair = world.new_user(2)
    removed, stays = subscribed(world, service, b"a", pair), subscribed(world, service, b"")
    work.begin(service, lambda: stays.subscribe(b"b"))
    del world.guard.numbers[pair.public]
    service.transport.judge_again()
    service.actor.publish("watch", [b"a"])
    work.may_end.set()
    assert received(service, stays) == [b"a"] and not removed.poll(0)


def test_a_new_key_of_the_cluster_waits_for_the_socket(world, work, service):
    subscriber = subscribed(world, service, b"a")
    work.begin(service, lambda: subscriber.subscribe(b"b"))
    world.guard.pair = new_pair()
    threading.Timer(0.05, work.may_end.set).start()
    service.transport.judge_again()
    assert work.may_end.is_set()
    subscribed(world, service, b"c")


def test_a_jammed_port_lets_nobody_in_until_its_frames_are_read(world, work, service, monkeypatch):
    old = subscribed(world, service, b"a")
    monkeypatch.setattr(publisher, "JAM_SECONDS", 0.0)
    work.begin(service, lambda: old.subscribe(b"b"))
    pump([service.system], lambda: service.counters["publisher_jammed"])
    world.connect(zmq.SUB, service.watch, world.new_user(2)).subscribe(b"c")
    pump([service.system], lambda: service.transport._connection_limit._waiting)
    work.may_end.set()
    pump([service.system], lambda: service.subscriptions() == [b"\1a", b"\1b", b"\1c"])


def test_who_jams_a_port_is_cut_before_its_frames_are_read_and_is_barred(world, work, service, monkeypatch):
    for module in ("refused_topics", "zeromq_transport"):
        monkeypatch.setattr(f"actors.{module}.MAX_REFUSED_BYTES", 20 * TOPIC_BYTES)
    world.guard.may_have = lambda number, topic: not topic.startswith(b"x")
    greedy, quiet = subscribed(world, service, b"a", world.new_user(2)), subscribed(world, service, b"b")
    monkeypatch.setattr(publisher, "JAM_SECONDS", DEADLINE_SECONDS)
    work.begin(service, lambda: [greedy.subscribe(topic(number)) for number in range(30)])
    limit = service.transport._connection_limit
    pump(
        [service.system],
        lambda: max(map(received_bytes, limit._ports["watch"].connections)) > 30 * TOPIC_BYTES,
    )
    service.transport._publishers["watch"]._jam_due = time.monotonic()
    pump([service.system], lambda: limit._waiting)  # it was cut, and has come back
    work.may_end.set()
    pump([service.system], lambda: service.counters["subscriber_barred"])
    pump([service.system], lambda: service.counters["connection_refused"])
    service.actor.publish("watch", [b"b"])
    assert received(service, quiet) == [b"b"] and service.subscriptions().count(b"\1b") == 1


def test_an_error_of_the_thread_ends_the_loop(world, service, monkeypatch):
    monkeypatch.setattr(publisher, "do_pending_work", lambda socket: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        subscribed(world, service, b"a")


def test_the_thread_ends_with_the_transport(world):
    before = set(threading.enumerate())
    service = KeyedService(world, ANY, ANY)
    (thread,) = set(threading.enumerate()) - before
    service.transport.close()
    assert not thread.is_alive()


@pytest.fixture
def room_for_three(monkeypatch):
    monkeypatch.setattr(refused_topics, "MAX_REFUSED_BYTES", 3 * TOPIC_BYTES + TOPIC_BYTES // 2)


def topic(number):
    return b"x%d" % number + bytes(TOPIC_BYTES)


def test_a_key_that_keeps_refused_topics_is_cut_and_stays_out(world, service, room_for_three):
    world.guard.may_have = lambda number, topic: not topic.startswith(b"x")
    greedy, quiet = subscribed(world, service, b"a", world.new_user(2)), subscribed(world, service, b"b")
    for number in range(9):
        greedy.subscribe(topic(number))
    pump([service.system], lambda: b"\0a" in service.subscriptions())
    pump([service.system], lambda: service.counters["connection_refused"])
    service.actor.publish("watch", [b"b"])
    assert received(service, quiet) == [b"b"]
    assert service.counters["subscriber_barred"] == 1 and service.subscriptions().count(b"\1a") == 1


class Port:
    def __init__(self):
        guard = ListGuard()
        guard.numbers = {b"user": 7, b"other": 8, b"root": EVERYTHING}
        self.connections = KeyedConnections("watch", guard, 10)
        self._descriptors = iter(range(100))

    def connect(self, key, now=0.0, has_ended=False):
        self.connections.open(descriptor := next(self._descriptors))
        connection = self.connections.meet(self.connections.admit(key, now), descriptor)
        if has_ended:
            self.connections.close(descriptor)
        return connection

    def refuse(self, connection, numbers, now=0.0):
        return [
            cut
            for each in numbers
            for cut in self.connections.note_refused(connection, topic(each), now) or []
        ]


def test_all_connections_of_a_key_count_together_and_the_bar_ends(room_for_three):
    port = Port()
    first, second, other = port.connect(b"user"), port.connect(b"user"), port.connect(b"other")
    assert port.refuse(first, [1, 2, 2, 2]) == port.refuse(other, [1, 2, 3]) == []
    assert port.refuse(second, range(9)) == [first.descriptor, second.descriptor]
    with pytest.raises(NoRoom, match="refused subscriptions"):
        port.connect(b"user", BARRED_SECONDS - 1)
    assert port.connect(b"other").handle in port.connections.handles
    port.connections.forget_late_topics()
    assert port.refuse(port.connect(b"user", BARRED_SECONDS), range(3), BARRED_SECONDS) == []


@pytest.mark.parametrize("has_ended", [False, True])
def test_many_programs_of_a_key_may_be_refused_the_same_topics(room_for_three, has_ended):
    port = Port()
    for _ in range(8):
        assert port.refuse(port.connect(b"user", has_ended=has_ended), range(3)) == []
    assert port.connect(b"user").handle in port.connections.handles


def test_copies_of_refused_topics_have_the_bound_of_granted_ones(room_for_three, monkeypatch):
    monkeypatch.setattr(authenticated_connections, "MAX_TOPIC_BYTES", 2 * topic_cost(topic(0)))
    port = Port()
    assert [len(port.refuse(port.connect(b"user"), [0])) for _ in range(3)] == [0, 0, 3]


@pytest.mark.parametrize("end", ["withdrawn", "all read"])
def test_topics_of_connections_that_ended_do_not_add_up_over_time(room_for_three, end):
    port = Port()
    for number in range(9):
        port.refuse(connection := port.connect(b"user", has_ended=True), [number])
        if end == "withdrawn":
            port.connections.unsubscribe(connection, topic(number))
        else:
            port.connections.forget_late_topics()
    assert port.connect(b"user").handle in port.connections.handles


@pytest.mark.parametrize("end", ["withdrawn", "granted", "closed"])
def test_a_refused_topic_counts_only_while_libzmq_keeps_it(room_for_three, end):
    port = Port()
    connection = port.connect(b"user")
    for number in range(9):
        assert port.refuse(connection, [number]) == []
        if end == "withdrawn":
            port.connections.unsubscribe(connection, topic(number))
        elif end == "granted":
            assert port.connections.subscribe(connection, topic(number))
        else:
            port.connections.close(connection.descriptor)
            connection = port.connect(b"user")


def test_root_is_never_barred(room_for_three):
    port = Port()
    assert port.refuse(port.connect(b"root"), range(9)) == []
