"""Descriptors, threads or processes run short for a while: nothing ends, and what failed is done later."""

import errno
import os
import shutil
import subprocess
import sys
import threading
from queue import Queue

import pytest

from actors import EndpointUnusable, System
from kvstore.client import Client
from kvstore.node import key_file_watch
from kvstore.node.connection_permissions import NodeGuard
from kvstore.process.tls import Certificate
from kvstore.protocol.admin import AddMember
from kvstore.system.key_files import (
    ClusterKeys,
    KeyFileUnusable,
    new_pair,
    read_cluster_keys,
    write_cluster_keys,
)
from raft.changes import Verb
from tests.harness.memory_cluster import MemoryCluster, peer_of
from tests.unit.kvstore.cli.node_process import ROOT, WAIT_SECONDS
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.etcd.real_server import CERTIFICATES
from tests.unit.raft.disk.descriptors import no_descriptors_left
from tests.unit.raft.replicas import HandCluster

NO_DESCRIPTOR = os.strerror(errno.EMFILE)

CONNECTS_WITH_FEW_DESCRIPTORS = """
import os, sys, zmq
from actors import EndpointUnusable, ZeroMqTransport
from tests.unit.actors.keyed_world import ListGuard
from tests.unit.raft.disk.descriptors import no_descriptors_left

for free in range(7):
    transport = ZeroMqTransport(None, ListGuard() if sys.argv[1] == "keys" else None)
    transport.open_peer_port("tcp://127.0.0.1:0")
    listener = transport._context.socket(zmq.ROUTER)
    listener.bind("inproc://n2")  # libzmq may crash when a context ends with such an endpoint unbound
    kept = [os.open(os.devnull, os.O_RDONLY) for _ in range(free)]
    with no_descriptors_left():
        for descriptor in kept:
            os.close(descriptor)
        try:
            transport.connect_peer("n2", "inproc://n2")
            print("connected")
        except EndpointUnusable as error:
            print(error)
    listener.close()
    transport.close()
"""

REPLACES_A_PROCESS = """
import errno, os, signal
from kvstore.etcd.server import workers

def fork():
    forks.append(None)
    if len(forks) in (3, 4):
        raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
    return real_fork()

def work(number, ends):
    if len(forks) == 5:
        print("replaced", number, flush=True)
        os.kill(os.getppid(), signal.SIGTERM)
    if len(forks) != 2:
        os.read(ends, 1)

forks, real_fork, os.fork = [], os.fork, fork
workers.AGAIN_SECONDS = 0.01
workers.Processes(2, work, None, {signal.SIGTERM}).run()
"""


def run(program, *arguments):
    command = [sys.executable, "-c", program, *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS, check=True)


@pytest.mark.parametrize("keys", ["keys", "none"])
def test_a_peer_is_unusable_wherever_the_descriptors_end_and_its_node_can_stop(keys):
    *refused, last = dict.fromkeys(run(CONNECTS_WITH_FEW_DESCRIPTORS, keys).stdout.splitlines())
    assert [NO_DESCRIPTOR in line for line in refused] == [True]
    assert last == "connected"


@pytest.fixture
def unconnectable(monkeypatch):
    """The nodes to which no other one can make a connection."""
    names, connect = set(), System.connect_peer

    def connect_peer(system, node, endpoint, storage_id=0):
        if node in names:
            raise EndpointUnusable(endpoint, NO_DESCRIPTOR)
        connect(system, node, endpoint, storage_id)

    monkeypatch.setattr(System, "connect_peer", connect_peer)
    return names


def test_a_node_connects_a_new_member_when_it_has_descriptors_again(unconnectable, caplog):
    cluster = MemoryCluster(seed=1)
    leader = cluster.leader()
    unconnectable.add("n4")
    cluster.start_waiting("n4")
    cluster.admin(AddMember("n4", peer_of("n4"), True))
    cluster.run(3.0)
    assert cluster.status("n4")["last_index"] == 0
    said = caplog.text.count("member_unreachable")
    cluster.run(3.0)
    assert caplog.text.count("member_unreachable") == said > 0
    unconnectable.clear()
    cluster.run(3.0)
    assert cluster.status("n4")["last_index"] == cluster.status(leader)["last_index"]


def test_so_does_a_replica(unconnectable):
    cluster = HandCluster()
    cluster.finish(cluster.leader().propose(b"7"))
    cluster.start("n4")
    unconnectable.add("n4")
    cluster.finish(cluster.leader().change(Verb.ADD_LEARNER, "n4", addresses={"n4": cluster.members["n4"]}))
    cluster.run(3.0)
    assert cluster.machines["n4"].total == 0
    unconnectable.clear()
    cluster.run(3.0)
    assert cluster.machines["n4"].total == 7


def test_new_keys_are_read_when_there_are_descriptors_again(tmp_path, monkeypatch, caplog):
    def read(path):
        attempts.append(path)
        if len(attempts) <= 3:
            raise KeyFileUnusable(path, f"cannot be read: {NO_DESCRIPTOR}")
        return read_cluster_keys(path)

    attempts, taken, keys = [], Queue(), ClusterKeys(new_pair())
    monkeypatch.setattr(key_file_watch, "LOOK_SECONDS", 0.01)
    monkeypatch.setattr(key_file_watch, "read_cluster_keys", read)
    changed = keys.rotated()
    write_cluster_keys(tmp_path / "key", changed)
    watch = key_file_watch.KeyFileWatch(tmp_path / "key", NodeGuard(keys), lambda _, new: taken.put(new))
    watch.on_start()
    try:
        assert taken.get(timeout=WAIT_SECONDS) == changed
    finally:
        watch.on_stop()
    assert caplog.text.count("event=key_file_unusable") == 1


def test_so_is_a_new_certificate(tmp_path, caplog):
    def install(name):
        for suffix in ("pem", "key"):
            shutil.copy(CERTIFICATES / f"{name}.{suffix}", tmp_path / "new")
            os.replace(tmp_path / "new", tmp_path / suffix)

    install("server")
    certificate = Certificate(tmp_path / "pem", tmp_path / "key")
    install("renewed")
    with no_descriptors_left():
        assert [certificate.renew(), certificate.renew()] == [False, False]
    assert [certificate.renew(), certificate.renew()] == [True, False]
    assert caplog.text.count(NO_DESCRIPTOR) == 1


def test_a_process_of_the_proxy_is_replaced_when_a_fork_works_again():
    ended = run(REPLACES_A_PROCESS)
    assert ended.stdout == "replaced 1\n"
    assert ended.stderr.count("event=process_not_started") == 2


def test_a_listener_is_added_when_there_is_a_thread_for_it(monkeypatch):
    def refuse(thread):
        raise RuntimeError("can't start new thread")

    with FakeCluster(1) as cluster, Client(cluster.endpoints) as client:
        with monkeypatch.context() as patched:
            patched.setattr(threading.Thread, "start", refuse)
            with pytest.raises(RuntimeError, match="can't start"):
                client.add_listener(print)
        assert not client._listeners
        client.add_listener(lambda state: None)
        assert client._housekeeper.is_alive()
