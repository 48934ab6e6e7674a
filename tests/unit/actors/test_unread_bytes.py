"""What waits in a port's queues: bytes that nobody has read, and bursts that nobody has sent yet."""

import socket
import time
from contextlib import ExitStack, closing

import pytest
import zmq

from actors import TransportLimits, backlog, probes
from tests.unit.actors.raw_service import ANY, Service
from tests.unit.actors.world import DEADLINE_SECONDS, pump

MEBIBYTE = 1 << 20
on_linux = pytest.mark.skipif(not probes.can_bound(ANY), reason="only Linux tells what has arrived")


@pytest.fixture
def service(sockets, monkeypatch):
    monkeypatch.setattr(backlog, "_GROWTH_BYTES", 0)  # other tests have left free memory in this process
    made = Service(sockets, TransportLimits(unread_bytes=4 * MEBIBYTE, client_frames=10, publisher_frames=10))
    with closing(made.system):
        yield made


@on_linux
@pytest.mark.parametrize("flags", [0, zmq.SNDMORE], ids=["frames", "parts"])
def test_who_sends_too_much_is_cut_while_the_loop_stands_still(sockets, service, flags):
    hog, quiet = sockets.client(service.client_endpoint), sockets.client(service.client_endpoint)
    for client in (hog, quiet):
        client.send(b"hello")
    service.await_frames(2)
    quiet.send(bytes(MEBIBYTE // 4))
    with hog.socket.get_monitor_socket(zmq.EVENT_DISCONNECTED) as monitor:
        for _ in range(32):
            hog.socket.send(bytes(MEBIBYTE - 1), flags)
        hog.socket.send(b"last")
        assert monitor.poll(DEADLINE_SECONDS * 1000)
        hog.socket.disable_monitor()
    hog.socket.close()
    quiet.send(b"still here")
    pump([service.system], lambda: b"still here" in service.actor.payloads())
    pump([service.system], lambda: service.system.counters["connection_cut"])
    names = {payload: name for name, payload in service.actor.frames()}
    assert service.transport.is_open("client", names[bytes(MEBIBYTE // 4)])


@on_linux
def test_who_waits_for_answers_is_never_cut(sockets, service):
    client = sockets.client(service.client_endpoint)
    for count in range(1, 25):
        client.send(bytes(MEBIBYTE))
        service.await_frames(count)
        time.sleep(0.005)  # so that the thread looks now and then
    assert len({name for name, _ in service.actor.frames()}) == 1
    assert not service.system.counters["connection_cut"]


@on_linux
def test_libzmq_never_stops_reading(service):
    """It would abort the process at a heartbeat of a connection that breaks meanwhile."""
    service.system.open_peer_port(ANY)
    assert [port.socket.get(zmq.RCVHWM) for port in service.transport._ports.values()] == [0, 0, 0]


def test_a_burst_waits_for_the_io_thread(sockets, service, monkeypatch):
    for name in ("_MOST_SECONDS", "_MOST_FOR_ONE_SECONDS"):
        monkeypatch.setattr(f"actors.send_wait_budget.{name}", DEADLINE_SECONDS)
    monkeypatch.setattr("actors.send_wait_budget._SHARE", 1e6)
    client, subscriber = sockets.client(service.client_endpoint), sockets.subscriber(service.watch_endpoint)
    client.send(b"hello")
    service.await_frames(1)
    [(name, _)] = service.actor.frames()
    subscriber.subscribe(b"")
    pump([service.system], service.subscriptions)
    for _ in range(500):
        assert service.actor.send_frame("client", name, b"reply")
    for _ in range(500):
        service.actor.publish("watch", [b"topic", b"event"])
    for end in (client, subscriber):
        got = []
        pump([service.system], lambda g=got: len(g) == 500, each=lambda g=got, e=end: g.extend(e.receive()))


def test_a_loss_at_a_publisher_is_counted(sockets, service):
    with zmq.Context() as context, context.socket(zmq.SUB) as stalled:
        stalled.rcvhwm, stalled.linger = 1, 0
        stalled.connect(service.watch_endpoint)
        stalled.subscribe(b"")
        pump([service.system], service.subscriptions)
        for _ in range(64):
            service.actor.publish("watch", [b"topic", bytes(MEBIBYTE)])
        pump([service.system], lambda: service.system.counters["publisher_full"])


def test_an_old_protocol_is_logged_and_a_mere_probe_is_not(service):
    host, _, port = service.client_endpoint.removeprefix("tcp://").rpartition(":")
    with socket.create_connection((host, int(port))):
        pump([service.system], lambda: service.system.connections("client"))
    pump([service.system], lambda: not service.system.connections("client"))
    assert not service.system.counters["connection_wrong_protocol"]
    with socket.create_connection((host, int(port))) as old:
        old.sendall(b"\xff" + bytes(7) + b"\x01\x7f\x01\x05\x00\x00")  # the greeting of a DEALER in ZMTP 2
        pump([service.system], lambda: service.system.counters["connection_wrong_protocol"])


def test_large_frames_behind_many_small_ones_count_with_their_own_size():
    inflow = backlog.Inflow(backlog.Backlog(64 * MEBIBYTE, has_heartbeats=False))
    inflow.read_bytes = 3000 * 30
    inflow.look(inflow.read_bytes + 30 * MEBIBYTE, 0.0)
    assert inflow.left_bytes() == 30 * MEBIBYTE


@on_linux
@pytest.mark.parametrize(
    ("limit", "size_bytes"),
    [({"client_connections": 6}, 1), ({"unread_bytes": 4 * MEBIBYTE}, MEBIBYTE)],
    ids=["places", "bytes"],
)
def test_displaced_clients_that_have_gone_keep_nobody_out(sockets, monkeypatch, limit, size_bytes):
    monkeypatch.setattr(backlog, "_GROWTH_BYTES", 0)
    service = Service(sockets, TransportLimits(client_handshake_seconds=0.5, **limit))
    with closing(service.system), zmq.Context() as context, ExitStack() as stack:
        former, turn, ends_at = None, 0, time.monotonic() + 6 * DEADLINE_SECONDS
        while service.system.counters["port_reopened"] < 2:
            assert time.monotonic() < ends_at
            copy, turn = stack.enter_context(context.socket(zmq.DEALER)), turn + 1
            copy.routing_id, copy.linger = b"worker", 1000
            copy.connect(service.client_endpoint)
            copy.send(b"%d" % turn)
            for _ in range(10):
                service.system.turn(0.01)
            if former is not None:
                former.send(bytes(size_bytes))
                former.close()
            former = copy
        former.close()
        other = sockets.client(service.client_endpoint)
        pump(
            [service.system], lambda: b"other" in service.actor.payloads(), each=lambda: other.send(b"other")
        )
