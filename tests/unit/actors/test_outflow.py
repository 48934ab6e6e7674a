"""A port of real sockets tells what waits for a client, and takes fewer of the frames that are costly."""

import sys
import tempfile
from unittest.mock import Mock

import pytest
import zmq

from actors import ManualClock, TransportLimits, ZeroMqTransport
from actors.drop_counters import Counters
from actors.outflow import STUCK_SECONDS, Outflow
from kvstore.node.node import LIMITS
from tests.harness.waiting import wait_for

FRAME = bytes(60_000)


@pytest.fixture(params=["tcp", "ipc"])
def ends(request):
    transport = ZeroMqTransport(TransportLimits(extra_work=LIMITS.extra_work))
    transport.attach("n1", Counters(ManualClock()))
    with (
        tempfile.TemporaryDirectory() as folder,
        zmq.Context() as context,
        context.socket(zmq.DEALER) as client,
    ):
        transport.open_client_port(
            "client", "tcp://127.0.0.1:*" if request.param == "tcp" else f"ipc://{folder}/c"
        )
        transport.track_origins("client")
        client.linger, client.rcvhwm, client.rcvbuf, client.rcvtimeo = 0, 1, 1 << 17, 60_000
        client.connect(transport.endpoint("client"))
        yield transport, client
        transport.close()


def turn(transport):
    transport.wait(0.01)
    return transport.receive_port("client")


def flood(transport, client):
    client.send(b"hello")
    [(name, _)] = wait_for(lambda: turn(transport))
    assert all(transport.send_frame("client", name, FRAME) for _ in range(300))
    return name


def test_bytes_wait_until_the_client_has_read_them(ends):
    transport, client = ends
    name, outflow = flood(transport, client), Outflow()

    def estimate_of_flood():
        outflow.waiting_bytes = 300 * len(FRAME)
        transport.update_outflow("client", name, outflow)
        return outflow.waiting_bytes

    assert wait_for(estimate_of_flood) > 250 * len(FRAME)  # a socket file counts only once it is full
    for _ in range(300):
        client.recv()
    wait_for(lambda: transport.update_outflow("client", name, outflow) or not outflow.waiting_bytes)
    transport.cut_if_stuck("client", name, outflow)
    assert transport.send_frame("client", name, b"more") and client.recv() == b"more"


def test_a_connection_is_cut_only_after_it_has_been_stuck_for_a_while(ends, monkeypatch):
    transport, client = ends
    name, outflow, clock = flood(transport, client), Outflow(), ManualClock()
    monkeypatch.setattr("actors.outflow.monotonic", clock.now)

    def has_ended():
        outflow.waiting_bytes = 300 * len(FRAME)
        transport.update_outflow("client", name, outflow)
        transport.cut_if_stuck("client", name, outflow)
        turn(transport)
        return not transport.is_open("client", name)

    assert not any(has_ended() for _ in range(20))
    wait_for(lambda: (clock.advance(STUCK_SECONDS), has_ended())[1])


def test_a_turn_takes_few_transactions_and_keeps_their_order(ends):
    transport, client = ends
    sent = [b'{"op":"txn","id":%d,"then":[%b]}' % (number, b" " * 10_000) for number in range(100)]
    for each in sent:
        client.send(each)
    taken = []
    while len(taken) < len(sent):
        frames = wait_for(lambda: turn(transport))
        assert len(frames) <= 4
        taken += [payload for _, payload in frames]
    assert taken == sent


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the door")
def test_a_port_with_a_door_asks_the_public_one_which_alone_knows_connections_with_keys(ends):
    transport, _ = ends
    transport._ports["client"].descriptor_of = {b"with a key": 77}.get
    transport.open_door("client", "local")
    transport.update_outflow("client", b"with a key", outflow := Mock())
    outflow.update.assert_called_once_with(77)
