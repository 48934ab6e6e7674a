"""Names that do not resolve, resolve late, or lead elsewhere after a restart; and peers that have them."""

import os
import resource
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from multiprocessing.connection import wait

import pytest

from actors import ManualClock, host_lookup
from actors.host_lookup import LOOK_UP_SECONDS, MAX_HOSTS, MAX_LOOK_UPS, NamedEndpoint, ThreadedResolver
from tests.unit.actors.name_server import NameServer, name_server
from tests.unit.actors.world import DEADLINE_SECONDS, Node, SocketWorld, link, pump


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    with name_server(monkeypatch) as made:
        yield made


def answers(asked: ThreadedResolver) -> dict[str, host_lookup.Addresses]:
    """What comes next."""
    ready = wait([asked.descriptor], DEADLINE_SECONDS)
    assert ready, "no answer came"
    return asked.take()


@pytest.mark.parametrize(
    ("endpoint", "numeric"),
    [
        ("ipc:///run/a.sock", "ipc:///run/a.sock"),
        ("tcp://10.0.0.1:7001", "tcp://10.0.0.1:7001"),
        ("tcp://127.1:7001", "tcp://127.1:7001"),
        ("tcp://[::1]:7001", "tcp://[::1]:7001"),
        ("tcp://localhost:7001", "tcp://127.0.0.1:7001"),
        ("tcp://LocalHost.:7001", "tcp://127.0.0.1:7001"),
        ("carrier-pigeon://roof", "carrier-pigeon://roof"),
    ],
)
def test_nobody_is_asked_for_an_address_or_for_localhost(endpoint: str, numeric: str) -> None:
    named = NamedEndpoint(endpoint)
    assert (named.host, named.numeric) == ("", numeric)


def test_a_host_is_found_by_ipv6_only_if_no_ipv4_address_can_be_reached(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    known = {
        ("both", socket.AF_INET): "127.0.0.1",
        ("both", socket.AF_INET6): "fd00::1",
        ("six", socket.AF_INET6): "fd00::6",
        ("unsure", socket.AF_INET6): "fd00::7",
        # As for a host in /etc/hosts while no name server answers.
        ("in a file", socket.AF_INET6): "fd00::9",
        ("in a file", socket.AF_UNSPEC): "fd00::9",
        # No machine sends there, as a machine without IPv4 sends to none of these addresses.
        ("far", socket.AF_INET): "255.255.255.255",
        ("far", socket.AF_INET6): "fd00::8",
        ("cut off", socket.AF_INET): "255.255.255.255",
    }

    def getaddrinfo(host: str, _port: None, family: int, kind: int) -> list[tuple[object, ...]]:
        if (host, family) in known:
            return [(family, kind, 6, "", (known[host, family], 0))]
        raise socket.gaierror(
            socket.EAI_AGAIN if host in ("unsure", "in a file") else socket.EAI_NONAME, "no address"
        )

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    assert host_lookup.look_up("both") == ("127.0.0.1",)
    assert host_lookup.look_up("six") == ("fd00::6",)
    assert host_lookup.look_up("in a file") == ("fd00::9",)
    assert host_lookup.look_up("far") == ("fd00::8", "255.255.255.255")
    assert host_lookup.look_up("cut off") == ("255.255.255.255",)
    for host in ("unsure", "nowhere"):  # a server that is out of order may know an IPv4 address later
        with pytest.raises(socket.gaierror):
            host_lookup.look_up(host)


def test_libzmq_gets_no_name_whatever_it_begins_with() -> None:
    """libzmq refuses some of the names that endpoints may have."""
    named = NamedEndpoint("tcp://_n2.test:7101")
    assert (named.host, named.numeric) == ("_n2.test", "")


def test_an_address_is_awaited_in_a_program_with_many_open_files(server: NameServer) -> None:
    server.addresses = {"n2.test": ("10.0.0.2",)}
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as opened:
        opened.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2048), hard))
        while opened.enter_context(open(os.devnull)).fileno() < 1024:
            pass
        assert host_lookup.await_address("tcp://n2.test:7101", DEADLINE_SECONDS) == "tcp://10.0.0.2:7101"


def test_a_name_that_hangs_holds_up_no_other(server: NameServer) -> None:
    server.silent = {"stuck"}
    server.addresses = {"stuck": ("10.0.0.9",), "good": ("10.0.0.1",)}
    asked = ThreadedResolver()
    asked.seek("stuck")
    asked.seek("good")
    assert answers(asked) == {"good": ("10.0.0.1",)}
    server.speak()
    assert answers(asked) == {"stuck": ("10.0.0.9",)}, "late, and yet an answer"
    asked.close()


def test_a_look_up_that_takes_too_long_is_not_the_last_one_and_their_number_is_bounded(
    server: NameServer,
) -> None:
    server.silent = {"stuck"}
    clock = ManualClock()
    asked = ThreadedResolver(clock.now)
    for _ in range(MAX_LOOK_UPS + 2):
        asked.seek("stuck")
        asked.seek("stuck")
        clock.advance(LOOK_UP_SECONDS)
    assert [thread.name for thread in threading.enumerate()].count("look-up-stuck") == MAX_LOOK_UPS
    server.addresses = {"stuck": ("10.0.0.9",)}
    server.speak()
    assert answers(asked) == {"stuck": ("10.0.0.9",)}
    asked.close()


def test_a_process_that_can_start_no_thread_looks_up_later(
    server: NameServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    server.addresses = {"n2": ("10.0.0.2",)}
    asked = ThreadedResolver()
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", refuse)
        asked.seek("n2")
    assert server.asked == []
    asked.seek("n2")
    assert answers(asked) == {"n2": ("10.0.0.2",)}
    asked.close()


def test_the_number_of_names_is_bounded_and_unused_ones_make_way(server: NameServer) -> None:
    server.silent = {f"host{number}" for number in range(MAX_HOSTS)}
    asked = ThreadedResolver()
    for number in range(MAX_HOSTS):
        asked.seek(f"host{number}")
    asked.seek("one-more")
    assert len(asked._hosts) == MAX_HOSTS and "one-more" not in asked._hosts
    server.speak()
    answers(asked)
    asked.seek("one-more")
    assert len(asked._hosts) == MAX_HOSTS and "one-more" in asked._hosts
    asked.close()


def test_a_new_connection_is_led_to_the_last_good_answer_though_the_server_fails(server: NameServer) -> None:
    server.addresses = {"n2": ("10.0.0.2",)}
    asked = ThreadedResolver()
    first = NamedEndpoint("tcp://n2:7101")
    asked.begin(first)
    assert first.numeric == ""
    assert first.heed(answers(asked)["n2"], is_connected=False)
    assert first.numeric == "tcp://10.0.0.2:7101"
    del server.addresses["n2"]
    second = NamedEndpoint("tcp://n2:7102")
    asked.begin(second)
    assert second.numeric == "tcp://10.0.0.2:7102"
    assert answers(asked) == {"n2": ()}
    assert not second.heed((), is_connected=False)
    assert second.numeric == "tcp://10.0.0.2:7102"
    third = NamedEndpoint("tcp://n2:7103")
    asked.begin(third)
    assert third.numeric == "tcp://10.0.0.2:7103"
    asked.close()


def test_of_several_addresses_each_has_its_turn_until_there_is_a_connection() -> None:
    named = NamedEndpoint("tcp://n2:7101")
    seen = []
    for _ in range(4):
        assert named.heed(("10.0.0.1", "10.0.0.2", "::3"), is_connected=False)
        seen.append(named.numeric)
    assert seen == ["tcp://10.0.0.1:7101", "tcp://10.0.0.2:7101", "tcp://[::3]:7101", "tcp://10.0.0.1:7101"]
    assert not named.heed(("10.0.0.2",), is_connected=True), "a server may name some of them at a time"


# -- peers ---------------------------------------------------------------------------------------------------


def by_name(name: str, node: Node) -> str:
    return f"tcp://{name}:{node.endpoint.rpartition(':')[2]}"


def test_a_peer_whose_name_never_resolves_does_not_disturb_the_others(
    sockets: SocketWorld, server: NameServer
) -> None:
    """libzmq would wait for the name in the thread that moves the frames of all."""
    server.silent = {"n3.test"}
    server.addresses = {"n2.test": ("127.0.0.1",)}
    first, second = Node(sockets, "n1"), Node(sockets, "n2")
    first.system.connect_peer("n3", "tcp://n3.test:7101")
    first.system.connect_peer("n2", by_name("n2.test", second))
    second.system.connect_peer("n1", first.endpoint)
    link(first, second)
    link(second, first)
    assert "n3.test" in server.asked
    for node in (first, second):
        node.close()


@pytest.mark.parametrize("error", [socket.EAI_NONAME, socket.EAI_AGAIN])
def test_a_host_that_becomes_known_during_the_look_up_is_found_by_ipv4(
    error: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node bound its IPv6 address, because its name was missing a moment before. The others connected to
    its IPv4 address, in vain."""
    asked = []

    def getaddrinfo(host: str, _port: None, family: int, kind: int) -> list[tuple[object, ...]]:
        asked.append(family)
        if len(asked) == 1:
            raise socket.gaierror(error, "no address")
        address = "127.0.0.1" if family == socket.AF_INET else "::1"
        return [(family, kind, 6, "", (address, 0))]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    assert host_lookup.bound_address("n1.test") == "127.0.0.1"


def test_peers_are_connected_by_ipv6_address_and_by_a_name_that_has_no_other(
    sockets: SocketWorld, server: NameServer
) -> None:
    server.addresses = {"n2.test": ("::1",)}
    first, second = (Node(sockets, name, endpoint="tcp://[::1]:0") for name in ("n1", "n2"))
    first.system.connect_peer("n2", by_name("n2.test", second))
    second.system.connect_peer("n1", first.endpoint)
    link(first, second)
    link(second, first)
    assert "n2.test" in server.asked
    assert first.endpoint.startswith("tcp://[::1]:") and second.endpoint.startswith("tcp://[::1]:")
    for node in (first, second):
        node.close()


def test_a_port_is_bound_to_ipv6_only_if_its_host_has_no_ipv4_address(sockets: SocketWorld) -> None:
    """libzmq looks up what has no brackets, as if it were a name: `::1` has only an IPv6 address."""
    hosts = {"localhost": "127.0.0.1", "*": "[::]", "[::1]": "[::1]", "::1": "[::1]"}
    for host, bound in hosts.items():
        node = Node(sockets, "n1", endpoint=f"tcp://{host}:0")
        assert node.endpoint.rpartition(":")[0] == f"tcp://{bound}"
        node.close()


def test_a_port_is_bound_to_the_address_of_a_name_that_this_machine_has(
    sockets: SocketWorld, server: NameServer
) -> None:
    """The others are those of other machines, or of one that this was before."""
    server.addresses = {"n1.test": ("198.51.100.7", "127.0.0.2")}
    node = Node(sockets, "n1", endpoint="tcp://n1.test:0")
    assert node.endpoint.startswith("tcp://127.0.0.2:")
    node.close()


def test_a_peer_is_connected_though_its_name_is_known_late(sockets: SocketWorld, server: NameServer) -> None:
    first, second = Node(sockets, "n1"), Node(sockets, "n2")
    second.system.connect_peer("n1", first.endpoint)
    first.system.connect_peer("n2", by_name("n2.test", second))
    pump([first.system], lambda: len(server.asked) >= 2)
    assert not first.system.reaches("n2")
    assert first.system.counters["host_unknown"]  # the log says so, too
    server.addresses = {"n2.test": ("127.0.0.1",)}
    link(first, second)
    for node in (first, second):
        node.close()


def test_a_peer_that_restarts_at_another_address_is_found_there(
    sockets: SocketWorld, server: NameServer
) -> None:
    server.addresses = {"n2.test": ("127.0.0.2",)}
    first, second = Node(sockets, "n1"), Node(sockets, "n2", endpoint="tcp://127.0.0.2:0")
    second.system.connect_peer("n1", first.endpoint)
    first.system.connect_peer("n2", by_name("n2.test", second))
    link(first, second)
    port = second.endpoint.rpartition(":")[2]
    second.close()
    server.addresses = {"n2.test": ("127.0.0.3",)}
    second = Node(sockets, "n2", endpoint=f"tcp://127.0.0.3:{port}")
    second.system.connect_peer("n1", first.endpoint)
    link(first, second)
    assert first.recorder.connections == [("found", "n2"), ("lost", "n2"), ("found", "n2")]
    for node in (first, second):
        node.close()


def test_a_node_that_now_has_the_old_address_of_a_peer_is_not_taken_for_it(
    sockets: SocketWorld, server: NameServer
) -> None:
    """The connection to the old address stands again before the name server has said anything."""
    server.addresses = {"n2.test": ("127.0.0.2",)}
    first, second = Node(sockets, "n1"), Node(sockets, "n2", endpoint="tcp://127.0.0.2:0")
    second.system.connect_peer("n1", first.endpoint)
    first.system.connect_peer("n2", by_name("n2.test", second))
    link(first, second)
    port = second.endpoint.rpartition(":")[2]
    server.silent = {"n2.test"}
    second.close()
    pump([first.system], lambda: first.recorder.connections[-1] == ("lost", "n2"))
    stranger = Node(sockets, "n9", endpoint=f"tcp://127.0.0.2:{port}")
    second = Node(sockets, "n2", endpoint=f"tcp://127.0.0.3:{port}")
    second.system.connect_peer("n1", first.endpoint)
    pump([first.system, stranger.system], lambda: first.system.reaches("n2"))
    server.addresses = {"n2.test": ("127.0.0.3",)}
    server.speak()
    link(first, second)
    assert stranger.recorder.numbers() == []
    for node in (first, second, stranger):
        node.close()
