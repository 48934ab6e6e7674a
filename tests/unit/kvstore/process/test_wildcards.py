"""A wildcard listens on IPv4 and IPv6, at the ports of ZeroMQ and at those of the proxy and the web UI."""

import errno
import socket
from contextlib import ExitStack

import pytest

from actors.sockets import listen_at
from kvstore.etcd.server.connection import address_text
from kvstore.process.listen import AddressUnusable, bind


def bound(host, port):
    [listener] = bind(host, port)
    listener.listen()
    return listener


pytestmark = pytest.mark.parametrize("listen", [bound, listen_at])


@pytest.mark.parametrize("host", ["0.0.0.0", "*", "[::]"])
def test_clients_of_both_families_connect_and_are_named_by_their_own_address(listen, host):
    with listen(host, 0) as listener:
        listener.settimeout(60)
        for address, shown in (("127.0.0.1", "127.0.0.1"), ("::1", "[::1]")):
            with socket.create_connection((address, listener.getsockname()[1]), 60) as client:
                accepted, origin = listener.accept()
                accepted.close()
                assert address_text(origin) == f"{shown}:{client.getsockname()[1]}"


def test_a_system_without_ipv6_gets_ipv4(listen, monkeypatch):
    class OnlyIPv4(socket.socket):
        def __init__(self, family, *more):
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *more)

    monkeypatch.setattr(socket, "socket", OnlyIPv4)
    with listen("0.0.0.0", 0) as listener:
        assert listener.getsockname()[0] == "0.0.0.0"


def test_a_port_may_be_taken_in_ipv6_but_not_in_ipv4(listen):
    with ExitStack() as stack:
        with listen("*", 0) as free:
            port = free.getsockname()[1]
        stack.enter_context(socket.create_server(("::1", port), family=socket.AF_INET6))
        assert stack.enter_context(listen("0.0.0.0", port)).getsockname() == ("0.0.0.0", port)
        with pytest.raises((AddressUnusable, OSError), match=r"is taken|already in use"):
            listen("0.0.0.0", port)
