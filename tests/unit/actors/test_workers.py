"""A node in two processes: its actors write to one another as if they lived together.

Here both ends turn in one thread; what a process more is like is tested with real ones
(tests/system/cluster).
"""

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import zmq

from actors import (
    Address,
    EndpointUnusable,
    HomeTransport,
    StandIn,
    System,
    SystemClock,
    TransportLimits,
    WorkerTransport,
    ZeroMqTransport,
    bind_listener,
)
from tests.unit.actors.backlog import has_room_for
from tests.unit.actors.name_server import name_server
from tests.unit.actors.world import Inward, Note, Recorder, SocketWorld, make_codec, pump

LIMITS = TransportLimits(link_frames=10)


class DividedNode:
    """Actors `desk` and `ring` at home; two workers, each with a `desk` of its own and a client port."""

    def __init__(self, link: str, stack: ExitStack, limits: TransportLimits = LIMITS) -> None:
        self.desk, self.ring = Recorder("desk"), Recorder("ring")
        self.away = [Recorder("desk") for _ in range(2)]
        names = ["desk-1", "desk-2"]
        self.home = self._system(HomeTransport(limits, link, names), self.desk, self.ring, names, stack)
        listener = stack.enter_context(bind_listener("tcp://127.0.0.1:0"))
        self.endpoint = f"tcp://127.0.0.1:{listener.getsockname()[1]}"
        self.listener = listener
        self.workers = []
        for name, actor in zip(names, self.away):
            transport = WorkerTransport(LIMITS, link, name, listener, {"ring": "ring", "boss": "desk"})
            self.workers.append(self._system(transport, actor, None, ["ring", "boss"], stack))
            self.workers[-1].open_client_port(actor, "client", self.endpoint)
        self.systems = [self.home, *self.workers]
        for system in self.systems:
            system.start()

    @staticmethod
    def _system(
        transport: HomeTransport | WorkerTransport,
        first: Recorder,
        second: Recorder | None,
        elsewhere: list[str],
        stack: ExitStack,
    ) -> System:
        system = System("n1", transport, SystemClock(), make_codec())
        for actor in filter(None, (first, second, *map(StandIn, elsewhere))):
            system.add(actor)
        stack.callback(system.abort)
        return system


@pytest.fixture
def node() -> Iterator[DividedNode]:
    with TemporaryDirectory() as directory, ExitStack() as stack:
        yield DividedNode(f"ipc://{directory}/link", stack)


def test_mail_goes_both_ways_in_order_and_says_who_sent_it(node: DividedNode) -> None:
    for number, actor in enumerate(node.away):
        for count in range(5):
            actor.send_local("ring", Inward([b"%d" % number, b"%d" % count]))  # never let in from a peer
            actor.flush()
        actor.hand_over("boss", Note(number))  # a copy, since it is in another process
        actor.flush()
    pump(node.systems, lambda: len(node.ring.messages()) == 10 and len(node.desk.messages()) == 2)
    for number in range(2):
        sender = Address("n1", f"desk-{number + 1}")
        heard = [event[2] for event in node.ring.events if event[1:2] == (sender,)]
        assert heard == [Inward([b"%d" % number, b"%d" % count]) for count in range(5)]
        node.desk.send_local(f"desk-{number + 1}", Note(10 + number))
    node.desk.flush()
    pump(node.systems, lambda: all(actor.messages() for actor in node.away))
    assert [actor.numbers() for actor in node.away] == [[10], [11]]


def test_mail_within_a_process_does_not_leave_it(node: DividedNode) -> None:
    node.desk.send_local("ring", Note(1))
    node.desk.flush()
    node.home.turn()  # a single one
    assert node.ring.numbers() == [1]


def test_a_worker_is_heard_however_much_an_actor_gets_from_its_own_process() -> None:
    """The link was not read as long as there was more local mail than a turn takes."""
    with TemporaryDirectory() as directory, ExitStack() as stack:
        node = DividedNode(f"ipc://{directory}/link", stack, TransportLimits(drain_frames=1))

        def chatter() -> None:
            for number, actor in enumerate([node.away[0], *[node.desk] * 3]):
                actor.send_local("ring", Note(min(number, 1)))
                actor.flush()

        def heard() -> int:
            return min(map(node.ring.numbers().count, (0, 1)))

        pump(node.systems, lambda: heard() > 10, each=chatter)
        assert heard() > 10


def test_a_worker_is_nobody_to_other_nodes(node: DividedNode) -> None:
    actor = node.away[0]
    actor.connect_peer("n2", "tcp://127.0.0.1:1")
    actor.send(Address("n2", "desk"), Note(1))
    actor.flush()
    actor.disconnect_peer("n2")
    assert not node.workers[0].counters


def test_each_client_is_answered_by_the_worker_that_took_its_connection(
    node: DividedNode, sockets: SocketWorld
) -> None:
    clients = [sockets.client(node.endpoint) for _ in range(16)]
    for number, client in enumerate(clients):
        client.send(b"%d" % number)
    pump(node.systems, lambda: sum(len(actor.frames()) for actor in node.away) == 16)
    for actor in node.away:
        for connection, payload in actor.frames():
            assert isinstance(connection, bytes) and isinstance(payload, bytes)
            actor.send_frame("client", connection, b"re: " + payload)
    for number, client in enumerate(clients):
        assert client.socket.poll(5000) and client.receive() == [b"re: %d" % number]


def test_what_a_worker_does_not_take_is_lost_and_counted_and_nobody_waits(node: DividedNode) -> None:
    for actor in node.away:  # who is not connected yet is lost as well, and that is another thing
        actor.send_local("boss", Note(0))
        actor.flush()
    pump(node.systems, lambda: len(node.desk.messages()) == 2)
    began_at = time.monotonic()
    while not node.home.counters["outpost_unreachable"]:
        node.desk.send_local("desk-1", Inward([bytes(100_000)]))
        node.desk.flush()
        assert time.monotonic() - began_at < 10
    node.desk.send_local("desk-2", Note(2))  # the other one is not held up
    node.desk.flush()
    pump([node.home, node.workers[1]], lambda: bool(node.away[1].messages()))


def test_a_crowd_of_clients_finds_room_at_the_workers(node: DividedNode) -> None:
    assert has_room_for(4096, node.listener)


def test_a_listener_takes_connections_from_the_start() -> None:
    """Nobody may find a socket file at which nobody listens: it would be replaced."""
    with bind_listener("tcp://127.0.0.1:0") as listener:
        address = listener.getsockname()
        socket.create_connection(address, timeout=5).close()
        endpoint = f"tcp://127.0.0.1:{address[1]}"
        with pytest.raises(EndpointUnusable, match=f"{endpoint}: Address already in use"):
            bind_listener(endpoint)


def test_a_listener_has_the_address_family_of_its_host(monkeypatch: pytest.MonkeyPatch) -> None:
    with name_server(monkeypatch) as server:
        server.addresses = {"six.test": ("::1",), "::1": ("::1",), "127.0.0.1": ("127.0.0.1",)}
        for host, bound in {
            "*": "::",
            "127.0.0.1": "127.0.0.1",
            "[::1]": "::1",
            "six.test": "::1",
        }.items():
            with bind_listener(f"tcp://{host}:0") as listener:
                assert listener.getsockname()[0] == bound
        with pytest.raises(EndpointUnusable, match="Name or service not known"):
            bind_listener("tcp://nowhere.test:0")


def test_a_listener_takes_the_place_of_a_dead_one_s_socket_file_in_a_private_directory() -> None:
    with TemporaryDirectory() as directory:
        path = Path(directory) / "own" / "client"
        for _ in range(2):
            bind_listener(f"ipc://{path}").close()
        assert path.parent.stat().st_mode & 0o777 == 0o700


def bind_port(endpoint: str) -> None:
    transport = ZeroMqTransport()
    try:
        transport.open_peer_port(endpoint)
    finally:
        transport.close()


def bind_for_workers(endpoint: str) -> None:
    bind_listener(endpoint).close()


def test_a_crowd_of_clients_finds_room_at_a_socket_file() -> None:
    transport = ZeroMqTransport()
    with TemporaryDirectory() as directory:
        transport.open_peer_port(f"ipc://{directory}/port")
        assert transport._ports["peer"].socket.get(zmq.BACKLOG) == 4096
        transport.close()


def test_the_socket_file_of_workers_is_not_replaced_before_they_serve() -> None:
    with TemporaryDirectory() as directory:
        endpoint = f"ipc://{directory}/port"
        with bind_listener(endpoint), pytest.raises(EndpointUnusable, match="another process listens there"):
            bind_for_workers(endpoint)


@pytest.mark.parametrize("bind", [bind_port, bind_for_workers])
def test_a_socket_file_is_replaced_only_when_its_process_has_ended(bind: Callable[[str], None]) -> None:
    with TemporaryDirectory() as directory:
        path = Path(directory) / "port"
        with socket.socket(socket.AF_UNIX) as living:
            living.bind(str(path))
            living.listen(0)
            for _ in range(2):  # the first attempt fills the queue of new connections
                with pytest.raises(EndpointUnusable, match="another process listens there"):
                    bind(f"ipc://{path}")
        assert path.is_socket()
        bind(f"ipc://{path}")


@pytest.mark.parametrize("bind", [bind_port, bind_for_workers])
def test_a_file_that_is_no_socket_is_never_replaced(bind: Callable[[str], None]) -> None:
    with TemporaryDirectory() as directory:
        path = Path(directory) / "notes"
        path.write_text("mine")
        with pytest.raises(EndpointUnusable, match="a file that is no socket has this name"):
            bind(f"ipc://{path}")
        assert path.read_text() == "mine"
