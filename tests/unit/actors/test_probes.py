"""Ports work on systems that lack what their protections use."""

import select
import threading
from contextlib import closing

import pytest
import zmq

from actors import connection_tracker, probes
from tests.unit.actors.raw_service import ANY, Service
from tests.unit.actors.world import pump


@pytest.fixture(autouse=True)
def _fresh_probes():
    cached = probes._log_once, probes._counts_received_bytes
    for each in cached:
        each.cache_clear()
    yield
    for each in cached:
        each.cache_clear()


@pytest.mark.parametrize("system", ["gevent", "green threads", "gVisor"])
def test_a_port_that_cannot_count_bytes_counts_frames_and_says_so_once(sockets, monkeypatch, caplog, system):
    if system == "gevent":
        monkeypatch.delattr(select, "epoll", raising=False)
    elif system == "green threads":
        monkeypatch.setattr(threading, "get_ident", lambda real=threading.get_ident: real())
    else:
        monkeypatch.setattr("actors.sockets.received_bytes", lambda _: 0)
    service = Service(sockets)
    with closing(service.system):
        service.system.open_peer_port(ANY)
        sockets.client(service.client_endpoint).send(b"hello")
        service.await_frames(1)
        assert all(port.socket.get(zmq.RCVHWM) for port in service.transport._ports.values())
    assert caplog.text.count("event=protection_off") == 1


def test_a_socket_file_without_descriptors_is_answered_by_routing_id(sockets, monkeypatch, tmp_path_factory):
    for module in (connection_tracker, probes):
        monkeypatch.setattr(module, "descriptor_of", lambda _: -1)
    probe = "_tells_descriptors_of_socket_files"
    monkeypatch.setattr(probes, probe, getattr(probes, probe).__wrapped__)
    monkeypatch.chdir(tmp_path_factory.mktemp("ipc"))
    service = Service(sockets)
    with closing(service.system):
        service.system.open_client_port(service.actor, "file", "ipc://client")
        service.transport.track_origins("file")
        client = sockets.client("ipc://client")
        client.send(b"hello")
        service.await_frames(1)
        [(name, _)] = service.actor.frames()
        assert service.actor.send_frame("file", name, b"reply")
        pump([service.system], lambda: client.socket.poll(0))
