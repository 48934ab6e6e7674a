"""Client ports and publishers: raw frames in both directions, subscriptions, and what strangers may do
there."""

import os
import socket
import sys
import time
from pathlib import Path

import pytest
import zmq

from actors import Subscription, TransportLimits, ZeroMqTransport
from tests.unit.actors.by_hand import FarEnd
from tests.unit.actors.raw_service import ANY, Service
from tests.unit.actors.world import DEADLINE_SECONDS, SocketWorld, World, pump


def test_replies_go_to_the_connection_that_asked(world: World) -> None:
    service = Service(world)
    clients = [world.client(service.client_endpoint) for _ in range(3)]
    for number, client in enumerate(clients):
        client.send(b"ask %d" % number)
        client.send(b"ask %d again" % number)
    service.await_frames(6)
    for connection, payload in service.actor.frames():
        assert isinstance(connection, bytes)
        assert isinstance(payload, bytes)
        service.actor.send_frame("client", connection, b"re: " + payload)
    for number, client in enumerate(clients):
        replies: list[bytes] = []
        pump(
            [service.system],
            lambda replies=replies: len(replies) >= 2,  # type: ignore[misc]
            each=lambda replies=replies, client=client: replies.extend(client.receive()),  # type: ignore[misc]
        )
        assert replies == [b"re: ask %d" % number, b"re: ask %d again" % number]
    service.system.close()


def test_a_reply_to_nobody_is_counted(world: World) -> None:
    """No exception reaches the actor, and nothing is kept."""
    service = Service(world)
    service.actor.send_frame("client", b"\x00none", b"reply")
    assert service.system.counters["client_unreachable"] == 1
    service.system.close()


def test_replies_to_a_client_that_does_not_read_are_bounded(sockets: SocketWorld) -> None:
    service = Service(sockets, TransportLimits(client_frames=10))
    client = sockets.client(service.client_endpoint, most_frames=1)
    client.send(b"hello")
    service.await_frames(1)
    [(connection, _)] = service.actor.frames()
    assert isinstance(connection, bytes)
    for _ in range(300):
        service.actor.send_frame("client", connection, bytes(1 << 20))
    assert service.system.counters["client_full"] > 200
    client.socket.close()
    service.system.close()


@pytest.mark.parametrize("parts", [[bytes(256), b"body"], [b""] * 18, [b""] * 200])
def test_too_large_an_envelope_is_dropped_and_counted(sockets: SocketWorld, parts: list[bytes]) -> None:
    service = Service(sockets)
    client = sockets.client(service.client_endpoint)
    client.send_parts(parts)
    client.send(b"whole")
    service.await_frames(1)
    assert service.actor.payloads() == [b"whole"]
    assert service.system.counters["client_wrong_parts"] == 1
    service.system.close()


@pytest.mark.parametrize("envelope", [[b""], [b"a", b""], [b"a"], [bytes(255)] * 16])
def test_an_envelope_is_sent_back(sockets: SocketWorld, envelope: list[bytes]) -> None:
    service = Service(sockets)
    client = sockets.client(service.client_endpoint)
    client.send_parts([*envelope, b"ask"])
    service.await_frames(1)
    [(name, payload)] = service.actor.frames()
    assert payload == b"ask"
    assert service.actor.send_frame("client", name, b"answer")
    assert client.socket.poll(DEADLINE_SECONDS * 1000)
    assert client.socket.recv_multipart() == [*envelope, b"answer"]
    service.system.close()


@pytest.mark.parametrize("has_left", [True, False])
def test_no_answer_goes_to_a_later_connection_with_the_routing_id(sockets: SocketWorld, has_left) -> None:
    service = Service(sockets)
    service.transport.track_origins("client")
    with zmq.Context() as context, context.socket(zmq.DEALER) as first, context.socket(zmq.DEALER) as second:
        for count, client in enumerate((first, second), 1):
            client.linger, client.routing_id, client.rcvtimeo = 0, b"worker", int(DEADLINE_SECONDS * 1000)
            client.connect(service.client_endpoint)
            client.send(b"ask")
            service.await_frames(count)
            if has_left:
                first.close()
        (former, _), (later, _) = service.actor.frames()
        assert not service.actor.send_frame("client", former, b"for the first")
        assert service.actor.send_frame("client", later, b"for the second")
        assert second.recv() == b"for the second"
    service.system.close()


def test_a_program_addresses_a_client_by_its_routing_id_also_after_a_reconnect(sockets: SocketWorld) -> None:
    service = Service(sockets)
    for count in (1, 2):
        with zmq.Context() as context, context.socket(zmq.DEALER) as worker:
            worker.linger, worker.routing_id, worker.rcvtimeo = 0, b"worker", int(DEADLINE_SECONDS * 1000)
            worker.connect(service.client_endpoint)
            worker.send(b"ready")
            service.await_frames(count)
            assert service.actor.frames()[-1] == (b"worker", b"ready")
            assert service.actor.send_frame("client", b"worker", b"job") and worker.recv() == b"job"
    service.system.close()


def test_each_part_at_a_publisher_is_judged_alone(sockets: SocketWorld) -> None:
    """libzmq swallows the second part of the second message, since the topic has another subscriber."""
    service = Service(sockets)
    sockets.subscriber(service.watch_endpoint).subscribe(b"topic")
    pump([service.system], service.subscriptions)
    with zmq.Context() as context, context.socket(zmq.XSUB) as odd:
        odd.linger = 0
        odd.connect(service.watch_endpoint)
        odd.send_multipart([b"", b"\x01topic"])
        odd.send_multipart([b"", b"\x00topic"])
        pump([service.system], lambda: service.system.counters["publisher_bad_subscription"] == 2)
    service.system.close()


def test_a_request_beyond_the_limit_is_not_read(world: World) -> None:
    service = Service(world, TransportLimits(client_frame_bytes=1000))
    large, small = world.client(service.client_endpoint), world.client(service.client_endpoint)
    small.send(b"before")
    service.await_frames(1)
    large.send(bytes(1001))
    large.send(bytes(1000))
    small.send(b"after")
    # The large client may have lost its connection with its second request; the small one has not noticed.
    pump([service.system], lambda: b"after" in service.actor.payloads())
    assert bytes(1001) not in service.actor.payloads()
    service.system.close()


def test_one_client_cannot_starve_another(sockets: SocketWorld) -> None:
    service = Service(sockets, TransportLimits(drain_frames=2))
    busy, other = (sockets.client(service.client_endpoint) for _ in range(2))
    other.send(b"connected")
    service.await_frames(1)
    for _ in range(900):
        busy.send(b"busy")
    service.await_frames(2)
    other.send(b"other")
    while b"other" not in service.actor.payloads():
        time.sleep(0.02)  # so that the queue outlasts the frame's way, also on a busy machine
        service.system.turn(0.01)
        assert service.actor.payloads().count(b"busy") < 900, "it has waited for the busy client's queue"
    service.system.close()


def test_a_turn_takes_a_bounded_part_of_a_port(world: World) -> None:
    service = Service(world, TransportLimits(drain_frames=10))
    busy = world.client(service.client_endpoint)
    for number in range(100):
        busy.send(b"%d" % number)
    longest = 0
    ends_at = time.monotonic() + DEADLINE_SECONDS
    while len(service.actor.frames()) < 100 and time.monotonic() < ends_at:
        before = len(service.actor.frames())
        service.system.turn(0.01)
        longest = max(longest, len(service.actor.frames()) - before)
    assert longest == 10
    assert service.actor.payloads() == [b"%d" % number for number in range(100)]
    service.system.close()


def test_connections_are_bounded_and_those_beyond_wait(sockets: SocketWorld) -> None:
    """A flood of clients is refused, those inside are served, and who leaves makes room."""
    service = Service(sockets, TransportLimits(client_connections=3, client_handshake_seconds=0.2))
    inside = [sockets.client(service.client_endpoint) for _ in range(3)]
    for client in inside:
        client.send(b"in")
    service.await_frames(3)
    outside = sockets.client(service.client_endpoint)
    outside.socket.set(zmq.SNDTIMEO, 0)
    outside.send(b"out")
    pump([service.system], lambda: service.system.counters["connection_refused"] >= 1)
    inside[0].send(b"still in")
    service.await_frames(4)
    assert b"out" not in service.actor.payloads()
    inside[2].socket.close()
    pump([service.system], lambda: b"out" in service.actor.payloads())
    service.system.close()


def test_of_a_crowd_as_many_are_let_in_as_there_are_places(sockets: SocketWorld) -> None:
    """Though all come at once, and again whenever they were refused."""
    service = Service(sockets, TransportLimits(client_connections=3, client_handshake_seconds=0.2))
    crowd: list[FarEnd] = []
    inside: list[FarEnd] = []
    times = 0

    def come_again() -> None:
        """Once those who were refused have been cut."""
        nonlocal times
        inside.extend(each for each in crowd if each.is_welcome() and each not in inside)
        assert len(inside) <= 3
        if service.transport.connections("client") == len(inside):
            for each in crowd:
                if each not in inside:
                    each.close()
            crowd[:] = [FarEnd.connect(service.client_endpoint, b"DEALER") for _ in range(5)]
            while not all(each.is_greeted() for each in crowd):
                pass
            times += 1

    pump([service.system], lambda: len(inside) == 3, each=come_again)
    times = 0
    pump([service.system], lambda: times == 3, each=come_again)
    inside.pop().close()
    pump([service.system], lambda: len(inside) == 3, each=come_again)
    for each in {*crowd, *inside}:
        each.close()
    service.system.close()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the length of a listener's queue")
def test_a_crowd_that_comes_at_once_finds_room(sockets: SocketWorld) -> None:
    """Otherwise those beyond the queue's end wait for seconds."""
    service = Service(sockets)
    service.system.open_peer_port(ANY)
    places = []
    for port in service.transport._ports.values():
        with socket.socket(fileno=os.dup(port.socket.get(zmq.USE_FD))) as listener:
            info = listener.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 32)
        places.append(int.from_bytes(info[28:], sys.byteorder))  # tcpi_sacked
    assert places == [min(4096, int(Path("/proc/sys/net/core/somaxconn").read_text()))] * 3


def test_of_refused_connections_only_some_keep_a_descriptor(sockets: SocketWorld) -> None:
    """Whatever the time for a handshake is: else a crowd would leave none for files and other nodes."""
    limits = TransportLimits(client_connections=1, refused_connections=2, client_handshake_seconds=3600.0)
    service = Service(sockets, limits)
    port = int(service.client_endpoint.rsplit(":", 1)[1])
    crowd = [socket.create_connection(("127.0.0.1", port)) for _ in range(8)]
    for connection in crowd:
        connection.setblocking(False)
    pump([service.system], lambda: sum(map(_is_cut, crowd)) == 5)
    pump([service.system], lambda: service.transport.connections("client") == 3)
    assert sum(map(_is_cut, crowd)) == 5
    for connection in crowd:
        connection.close()
    service.system.close()


def _is_cut(connection: socket.socket) -> bool:
    """Reads all that there is; the end of it stays to be read again."""
    try:
        while connection.recv(4096):
            pass
    except BlockingIOError:
        return False
    except ConnectionResetError:
        pass
    return True


def test_connections_that_say_nothing_hold_no_place_for_long(sockets: SocketWorld) -> None:
    """A port counts what is connected now, however much has come and gone."""
    service = Service(sockets, TransportLimits(client_connections=3))
    assert isinstance(service.transport, ZeroMqTransport)
    limit = service.transport._connection_limit
    port = int(service.client_endpoint.rsplit(":", 1)[1])
    for _ in range(20):
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            service.system.turn(0.002)
    pump([service.system], lambda: limit.connections("client") == 0)
    client = sockets.client(service.client_endpoint)
    client.send(b"in")
    service.await_frames(1)
    service.system.close()


def test_subscribers_get_what_their_topics_are_a_prefix_of(world: World) -> None:
    service = Service(world)
    config, everything = world.subscriber(service.watch_endpoint), world.subscriber(service.watch_endpoint)
    config.subscribe(b"/config/")
    everything.subscribe(b"")
    pump([service.system], lambda: len(service.subscriptions()) >= 2)
    for key in (b"/config/a", b"/config", b"/other", b"/config/b"):
        service.actor.publish("watch", [key, b"meta", b"value of " + key])
    heard: dict[str, list[list[bytes]]] = {"config": [], "everything": []}

    def receive() -> None:
        heard["config"] += config.receive()
        heard["everything"] += everything.receive()

    pump([service.system], lambda: len(heard["everything"]) >= 4, each=receive)
    pump([service.system], lambda: len(heard["config"]) >= 2, each=receive)
    assert [parts[0] for parts in heard["config"]] == [b"/config/a", b"/config/b"]
    assert heard["everything"][1] == [b"/config", b"meta", b"value of /config"]
    service.system.close()


def test_each_subscription_is_told_and_only_the_last_to_leave(world: World) -> None:
    """A stream says its state to each newcomer, and is dropped when nobody is left."""
    service = Service(world)
    first, second = world.subscriber(service.watch_endpoint), world.subscriber(service.watch_endpoint)
    first.subscribe(b"topic")
    pump([service.system], lambda: service.subscriptions() == [Subscription(True, b"topic")])
    second.subscribe(b"topic")
    pump([service.system], lambda: service.subscriptions() == [Subscription(True, b"topic")] * 2)
    first.unsubscribe(b"topic")
    for _ in range(5):
        service.system.turn(0.01)
    assert len(service.subscriptions()) == 2
    second.unsubscribe(b"topic")
    pump([service.system], lambda: service.subscriptions()[2:] == [Subscription(False, b"topic")])
    service.system.close()


def test_a_subscriber_that_goes_away_unsubscribes(sockets: SocketWorld) -> None:
    service = Service(sockets)
    subscriber = sockets.subscriber(service.watch_endpoint)
    subscriber.subscribe(b"topic")
    pump([service.system], lambda: len(service.subscriptions()) == 1)
    sockets.made[-1].socket.close()
    pump([service.system], lambda: len(service.subscriptions()) == 2)
    assert service.subscriptions() == [Subscription(True, b"topic"), Subscription(False, b"topic")]
    service.system.close()


def test_a_topic_beyond_the_limit_is_counted_and_not_passed_on(world: World) -> None:
    """4 KiB are enough for a topic."""
    service = Service(world)
    subscriber = world.subscriber(service.watch_endpoint)
    subscriber.subscribe(b"x" * 4097)
    subscriber.subscribe(b"y" * 4096)
    pump([service.system], lambda: len(service.subscriptions()) == 1)
    assert service.subscriptions()[0].topic == b"y" * 4096
    assert service.system.counters["publisher_bad_subscription"] == 1
    service.system.close()


def _receive(connection: socket.socket) -> bytes:
    try:
        return connection.recv(4096)
    except BlockingIOError:
        return b""


def test_a_topic_of_a_megabyte_costs_its_subscriber_the_connection(sockets: SocketWorld) -> None:
    """It is not even read. (A SUB socket cannot be used to ask for it: libzmq's own would crash.)"""
    service = Service(sockets)
    port = int(service.watch_endpoint.rsplit(":", 1)[1])
    with socket.create_connection(("127.0.0.1", port)) as connection:
        greeting = b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"NULL".ljust(20, b"\0") + bytes(32)
        ready = b"\x05READY\x0bSocket-Type" + (3).to_bytes(4, "big") + b"SUB"
        connection.sendall(greeting + b"\x04" + bytes([len(ready)]) + ready)
        connection.setblocking(False)
        answered = bytearray()
        pump(
            [service.system], lambda: b"XPUB" in answered, each=lambda: answered.extend(_receive(connection))
        )
        connection.setblocking(True)
        connection.sendall(b"\x00\x06\x01small")
        pump([service.system], lambda: service.subscriptions() == [Subscription(True, b"small")])
        topic = b"\x01" + b"z" * (1 << 20)
        try:
            connection.sendall(b"\x02" + len(topic).to_bytes(8, "big") + topic)
        except OSError:
            pass  # cut off in the middle
        pump([service.system], lambda: len(service.subscriptions()) == 2)
        assert service.subscriptions()[1] == Subscription(False, b"small")
        assert service.system.counters["publisher_bad_subscription"] == 0, "it was read"
    service.system.close()


def test_what_is_no_subscription_is_counted(sockets: SocketWorld) -> None:
    service = Service(sockets)
    stranger = sockets.client(service.watch_endpoint)
    stranger.socket.close()
    upward = sockets.context.socket(zmq.XSUB)
    upward.set(zmq.LINGER, 0)
    upward.connect(service.watch_endpoint)
    for parts in ([b"\x07noise"], [b""], [b"\x02", b"more"]):
        upward.send_multipart(parts)
    upward.send(b"\x01topic")
    pump([service.system], lambda: len(service.subscriptions()) == 1)
    assert service.subscriptions() == [Subscription(True, b"topic")]
    assert service.system.counters["publisher_bad_subscription"] >= 1
    upward.close()
    service.system.close()


def test_a_subscriber_that_does_not_read_stalls_nobody(sockets: SocketWorld) -> None:
    service = Service(sockets, TransportLimits(publisher_frames=10))
    stalled, live = sockets.subscriber(service.watch_endpoint), sockets.subscriber(service.watch_endpoint)
    stalled.subscribe(b"")
    live.subscribe(b"live")
    pump([service.system], lambda: len(service.subscriptions()) == 2)
    heard: list[list[bytes]] = []
    for number in range(100):
        service.actor.publish("watch", [b"bulk", bytes(1 << 20)])
        service.actor.publish("watch", [b"live", b"%d" % number])
        pump(
            [service.system],
            lambda number=number: len(heard) > number,  # type: ignore[misc]
            each=lambda: heard.extend(live.receive()),
        )
    assert [parts[1] for parts in heard] == [b"%d" % number for number in range(100)]
    service.system.close()
