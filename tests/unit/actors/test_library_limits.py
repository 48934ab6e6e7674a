"""What a program may do with the library on ZeroMQ: many actors, far deadlines, forks, wrong peers."""

import subprocess
import sys
from contextlib import closing

import pytest
import zmq

from actors import TransportLimits, sockets
from kvstore.testing.ports import free_ports
from tests.unit.actors.world import Node, Note, Recorder, SocketWorld, link, make_system, pump

QUICK = TransportLimits(peer_handshake_seconds=0.3)
FORK = """
import os, signal, sys
from actors import *
system = System("n1", ZeroMqTransport(), SystemClock(), Codec())
system.open_peer_port("tcp://127.0.0.1:0")
if sys.argv[1] == "started":
    system.start()
if os.fork() == 0:
    signal.alarm(20)
    try:
        system.run()
    except RuntimeError as error:
        print(error, flush=True)
    os._exit(0)
os.wait()
system.turn()
system.close()
"""


@pytest.fixture
def world():
    with closing(SocketWorld()) as made:
        yield made


def test_a_hundred_actors_all_write_to_each_other(world):
    actors = [Recorder(f"a{number}") for number in range(100)]
    system = make_system(world, *actors)
    system.start()
    for number, sender in enumerate(actors):
        for receiver in actors:
            sender.send_local(receiver.name, Note(number))
        sender.flush()
    system.turn()
    for actor in actors:
        assert [(event[1].actor, event[2].number) for event in actor.events[1:]] == [
            (f"a{number}", number) for number in range(100)
        ]


def test_a_flood_of_one_sender_costs_no_other_its_message(world):
    flooder, other = Recorder("flooder"), Recorder("other")
    system = make_system(world, flooder, other)
    system.start()
    for _ in range(1001):
        flooder.hand_over("other", Note(1))
    other.hand_over("other", Note(2))
    system.turn()
    assert other.numbers() == [1] * 1000 + [2] and system.counters["mailbox_full"] == 1


def test_the_only_deadline_may_be_years_ahead(world):
    actor = Recorder("actor")
    system = make_system(world, actor)
    actor.set_deadline(1e9)
    system.post("actor", Note(1))
    system.turn(None)
    assert actor.events[1:] == [("message", ("n1", ""), Note(1))]


@pytest.mark.parametrize("state", ["new", "started"])
def test_a_system_from_before_a_fork_says_so_in_the_child(state):
    done = subprocess.run([sys.executable, "-c", FORK, state], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0 and "before a fork" in done.stdout, done.stderr


def test_a_link_heals_after_a_socket_of_another_type_had_the_port(world):
    endpoint = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    first = Node(world, "n1", limits=QUICK)
    with (
        zmq.Context() as context,
        context.socket(zmq.PUB) as stranger,
        stranger.get_monitor_socket(zmq.EVENT_DISCONNECTED) as ends,
    ):
        stranger.bind(endpoint)
        first.system.connect_peer("n2", endpoint)
        for _ in range(2):
            pump([first.system], lambda: ends.poll(0))
            ends.recv_multipart()
        stranger.disable_monitor()
    second = Node(world, "n2", endpoint=endpoint)
    second.system.connect_peer("n1", first.endpoint)
    link(first, second)


@pytest.mark.parametrize("lost", ["ordinary", "express"])
def test_a_link_heals_if_libzmq_gave_up_only_one_of_its_connections(world, lost):
    first, second = Node(world, "n1", limits=QUICK), Node(world, "n2")
    second.system.connect_peer("n1", first.endpoint)
    first.system.connect_peer("n2", second.endpoint)
    peer = world.transports[0]._peers["n2"]
    with world.context.socket(zmq.PUB) as stranger:
        wrong = sockets.bind(stranger, "tcp://127.0.0.1:0")
        sockets.move(getattr(peer, lost).socket, second.endpoint, wrong)
        with pytest.MonkeyPatch.context() as patch:
            # The socket is not connected to the peer's endpoint, so that there is nothing to disconnect.
            patch.setattr(sockets, "move", lambda socket, _, endpoint: sockets.connect(socket, endpoint))
            link(first, second)
            found = first.recorder.connections
            systems = [first.system, second.system]
            pump(systems, lambda: ("found", "n2") in found, each=lambda: first.send("n2", Note(1)))
