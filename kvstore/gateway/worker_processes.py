"""Starts, watches and ends the worker processes in which gateways run.

Knows processes, pipes and signals, but not what a gateway does. Neither the node nor a worker outlives the
other. Each worker holds one end of a socket pair, and ends when the node's end closes, however the node
ended. The node is told when a worker has ended. Workers are forked before the node has opened anything or
started a thread. They wait until the node is ready, and then get the listening socket for clients from it.

They share this socket, so that clients and firewalls know one endpoint. Only a running process accepts from
it; SO_REUSEPORT would also give connections to one that hangs. With many clients of one request each, the
node's own process needs half the time for a put. With few busy clients it gains a tenth. In all, a put takes
a fifth more processor time. On two cores, which nodes and clients keep busy already, throughput stays the
same and a lone read takes longer. More cores were not measured.
"""

from __future__ import annotations

import logging
import os
import shutil
import signal
import socket
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import NoReturn

from actors import System, bind_listener
from kvstore.errors import AssentError
from kvstore.gateway.workers import HomeGateway, ProcessEnded, worker_name

log = logging.getLogger("assent.processes")

# The node's messages to a worker; _BEGIN comes with the listening socket. If the connection closes, the node
# has ended.
_BEGIN, _END = b"b", b"e"
_ANSWER_SECONDS = 0.1  # to deliver the last answers to clients
_END_SECONDS = 1.0  # then a worker is killed
_WAIT_SECONDS = 0.005
_LONGEST_PATH_BYTES = 103  # of a socket file, on any system
# A supervisor or a terminal may signal all processes of a node. Workers ignore these, and wait for the node.
_FOR_THE_NODE = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)

# Makes the actor system of a worker, from its number, the endpoint of the node's own process, and the
# listening socket for clients.
Build = Callable[[int, str, socket.socket], System]


class NoSocketFile(AssentError):
    """There is no place for the socket file that joins the processes of a node."""

    __slots__ = ()

    def __init__(self) -> None:
        super().__init__(
            "gateway processes need a socket file: set TMPDIR to a directory with a short path where this "
            "user may write"
        )


class _Worker:
    """One process, as the node's own process sees it. Owned by WorkerProcesses."""

    __slots__ = ("exit_code", "lifeline", "name", "pid")

    def __init__(self, name: str, pid: int, lifeline: socket.socket) -> None:
        self.name = name
        self.pid = pid
        self.lifeline = lifeline
        self.exit_code: int | None = None  # None: it was running when this was last checked

    def has_ended(self, *, waits: bool = False) -> bool:
        if self.exit_code is None:
            with suppress(ChildProcessError):  # the signal handler has called this in between
                pid, status = os.waitpid(self.pid, 0 if waits else os.WNOHANG)
                if pid:
                    self.exit_code = os.waitstatus_to_exitcode(status)
        return self.exit_code is not None


class WorkerProcesses:
    """Owned by the node's own process, and used in a `with` statement. No worker outlives the block."""

    def __init__(self, count: int, build: Build) -> None:
        """Must be made before this process has a second thread."""
        self._workers: list[_Worker] = []
        self._system: System | None = None
        self._directory = _private_directory()
        self.link = f"ipc://{self._directory}/link"
        signal.signal(signal.SIGCHLD, self._on_child)
        for number in range(1, count + 1):
            self._fork(number, build)

    def __enter__(self) -> WorkerProcesses:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Ends all workers, and kills those that take too long."""
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for worker in self._workers:
            with suppress(OSError):  # it has ended already
                worker.lifeline.send(_END)
        until = time.monotonic() + _END_SECONDS
        for worker in self._workers:
            while not worker.has_ended() and time.monotonic() < until:
                time.sleep(_WAIT_SECONDS)
            if not worker.has_ended():
                os.kill(worker.pid, signal.SIGKILL)
                worker.has_ended(waits=True)
            worker.lifeline.close()
        shutil.rmtree(self._directory, ignore_errors=True)

    def pids(self) -> dict[str, int]:
        return {worker.name: worker.pid for worker in self._workers}

    def begin(self, system: System, client_endpoint: str) -> None:
        """Lets the workers serve clients at this endpoint. From now on `system` is told when one ends.

        Raises EndpointUnusable.
        """
        with bind_listener(client_endpoint) as listener:
            for worker in self._workers:
                with suppress(OSError):  # the worker has ended, and _on_child reports that
                    socket.send_fds(worker.lifeline, [_BEGIN], [listener.fileno()])
        self._system = system
        self._on_child()  # a worker may have ended before `system` was known

    def _on_child(self, *_: object) -> None:
        for worker in self._workers:
            if worker.has_ended() and self._system is not None:
                assert worker.exit_code is not None
                self._system.post(HomeGateway.name, ProcessEnded(worker.name, worker.pid, worker.exit_code))

    def _fork(self, number: int, build: Build) -> None:
        ours, theirs = socket.socketpair()
        pid = os.fork()
        if pid:
            theirs.close()
            self._workers.append(_Worker(worker_name(number), pid, ours))
            return
        try:
            # If a worker kept these open, the other workers would not notice the node's end.
            for lifeline in (ours, *(worker.lifeline for worker in self._workers)):
                lifeline.close()
            self._run(number, theirs, build)
        except BaseException:
            log.exception("gateway=%d ended", number)
        finally:
            os._exit(1)  # never return into the node's code above

    def _run(self, number: int, lifeline: socket.socket, build: Build) -> None:
        """The whole life of a worker."""
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for signal_number in _FOR_THE_NODE:
            signal.signal(signal_number, signal.SIG_IGN)
        word, descriptors, *_ = socket.recv_fds(lifeline, 1, 1)
        if word != _BEGIN:
            self._end_at_once()
        with socket.socket(fileno=descriptors[0]) as listener:
            system = build(number, self.link, listener)
        threading.Thread(target=self._await_end, args=(lifeline, system), daemon=True).start()
        system.run()
        os._exit(0)

    def _await_end(self, lifeline: socket.socket, system: System) -> None:
        if lifeline.recv(1) == _END:
            system.stop(_ANSWER_SECONDS)
        else:
            self._end_at_once()

    def _end_at_once(self) -> NoReturn:
        """Ends at once, because the node has ended and a new one may want the same ports."""
        shutil.rmtree(self._directory, ignore_errors=True)
        os._exit(0)


def _private_directory() -> Path:
    """Makes a directory for this user alone, because every message on the link is trusted."""
    for place in (None, "/tmp"):  # the first means TMPDIR
        with suppress(OSError):
            made = Path(tempfile.mkdtemp(prefix="assent-", dir=place))
            if len(os.fsencode(made / "link")) <= _LONGEST_PATH_BYTES:
                return made
            made.rmdir()
    raise NoSocketFile
