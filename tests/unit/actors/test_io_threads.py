"""Which thread of libzmq moves the frames of a socket: bulk for clients must not delay other nodes."""

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import zmq

from actors import HomeTransport, TransportLimits, WorkerTransport, bind_listener, sockets

AT_THE_LIMIT = """
import os, resource
from actors import TransportLimits, ZeroMqTransport, sockets
from actors.errors import LibraryCannotStart

resource.setrlimit(resource.RLIMIT_NPROC, (1, 1))
if os.getuid() == 0:  # for whom there is no limit
    os.setresuid(65534, 65534, 65534)
try:
    ZeroMqTransport(TransportLimits())
except LibraryCannotStart as error:
    print(error)
"""


def threads_of(socket: zmq.Socket[bytes]) -> set[int]:
    """The numbers of the threads that may serve it."""
    affinity = int(socket.get(zmq.AFFINITY))
    return {number for number in range(64) if affinity >> number & 1}


def test_other_nodes_have_a_thread_of_their_own_beside_clients_and_watchers() -> None:
    with sockets.make_context() as context:
        assert context.get(zmq.IO_THREADS) == 2
        for make, thread in {
            sockets.peer_listener: 0,
            sockets.peer_sender: 0,
            sockets.client_listener: 1,
            sockets.publisher_listener: 1,
        }.items():
            with make(context, TransportLimits()) as socket:
                assert threads_of(socket) == {thread}, make


def test_so_has_the_link_between_the_processes_of_a_node() -> None:
    limits = TransportLimits()
    with TemporaryDirectory() as directory, bind_listener("tcp://127.0.0.1:0") as listener:
        link = f"ipc://{directory}/link"
        home = HomeTransport(limits, link, ["desk-1"])
        worker = WorkerTransport(limits, link, "desk-1", listener, {})
        try:
            for transport in (home, worker):
                assert threads_of(transport._link.socket) == {0}
        finally:
            worker.close()
            home.close()


def test_a_node_without_room_for_the_threads_of_libzmq_says_so() -> None:
    """libzmq would abort the process."""
    ended = subprocess.run(
        [sys.executable, "-c", AT_THE_LIMIT],
        cwd=Path(__file__).parents[3],
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert (ended.returncode, ended.stderr) == (0, "")
    assert ended.stdout.startswith("ZeroMQ cannot start: no thread can be started")
