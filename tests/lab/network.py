"""The process that makes the hosts of a lab, and is the network between them.

    python -m tests.lab.network CONTROL_FD DESCRIPTION

Its own host has the name server. It ends when the lab's end of the control socket closes, and all hosts with
it: each host is a process that waits, process 1 of its namespace, so the system ends all others there.
"""

import json
import os
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from tests.lab import namespaces
from tests.lab.name_server import NameTable
from tests.lab.switch import Forwarder

MTU = 9000
NAME_SERVER = "names"
NAME_CACHE = "/run/nscd"  # a daemon that listens here would answer in place of the lab's name server


def wait_as_host(description: dict[str, Any], report: socket.socket) -> None:
    """Make the mounts and the network interface of a host. Runs in the host's first process."""
    namespaces.die_with_parent()
    namespaces.mount("none", "/", flags=namespaces.RECURSIVE | namespaces.PRIVATE)
    namespaces.mount("proc", "/proc", "proc")
    for path in Path(description["etc"]).iterdir():
        namespaces.mount(str(path), f"/etc/{path.name}", flags=namespaces.BIND)
    size = f"size={description['disk_bytes']},mode=755"
    namespaces.mount("lab", description["directory"], "tmpfs", options=size)
    if Path(NAME_CACHE).is_dir():
        namespaces.mount("none", NAME_CACHE, "tmpfs")
    socket.sethostname(description["name"])
    tun = namespaces.open_interface(description["address"], description["address6"], MTU)
    socket.send_fds(report, [b"ready"], [tun])
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # it has to bury the orphans of its host
    os.closerange(3, 1 << 16)
    while True:
        signal.pause()


def make_host(description: dict[str, Any]) -> tuple[int, int]:
    """The process of a new host, and the descriptor of its network interface."""
    ours, theirs = socket.socketpair()
    kinds = namespaces.NEW_NETWORK | namespaces.NEW_MOUNTS | namespaces.NEW_NAME | namespaces.NEW_PROCESSES
    pid = namespaces.clone(kinds)
    if not pid:
        ours.close()
        try:
            wait_as_host(description, theirs)
        except OSError as error:
            theirs.send(str(error).encode())
        os._exit(1)
    theirs.close()
    with ours:
        message, descriptors, _, _ = socket.recv_fds(ours, 1000, 1)
    if not descriptors:
        raise OSError(message.decode())
    os.set_blocking(descriptors[0], False)
    return pid, descriptors[0]


class Network:
    """Owned by the process. The lab asks it for one change at a time."""

    def __init__(self, control: socket.socket) -> None:
        self._control = control
        self._forwarder = Forwarder(Random())
        self._table = NameTable()
        self._questions: socket.socket | None = None

    def make(self, description: dict[str, Any]) -> dict[str, int]:
        """Make all hosts; the process of each by its name."""
        if os.geteuid() != 0:
            namespaces.become_root()
        pids = {}
        for host in description["hosts"]:
            pids[host["name"]], tun = make_host(host)
            self._forwarder.attach(host["name"], tun, [host["address"], host["address6"]])
            self._table.addresses[host["name"]] = [host["address"], host["address6"]]
        namespaces.unshare(namespaces.NEW_NETWORK)
        address, address6 = description["name_server"]
        self._forwarder.attach(
            NAME_SERVER, namespaces.open_interface(address, address6, MTU), [address, address6]
        )
        self._questions = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._questions.bind((address, 53))
        self._questions.setblocking(False)
        self._forwarder.listen(self._questions.fileno(), self._answer)
        self._forwarder.listen(self._control.fileno(), self._obey)
        return pids

    def run(self) -> None:
        while True:
            self._forwarder.turn()

    def _answer(self) -> None:
        assert self._questions is not None
        with suppress(OSError):  # a damaged question vanishes, and so may the asker
            question, asker = self._questions.recvfrom(4096)
            if answer := self._table.answer(question):
                self._questions.sendto(answer, asker)

    def _obey(self) -> None:
        message = self._control.recv(1 << 16)
        if not message:
            sys.exit()
        match json.loads(message):
            case {"do": "link", "source": source, "target": target, "settings": settings}:
                self._forwarder.change(source, target, settings)
            case {"do": "heal"}:
                self._forwarder.heal()
            case {"do": "name", "name": name, "addresses": addresses}:
                self._table.addresses[name] = addresses
            case {"do": "names", "mood": mood}:
                self._table.mood = mood
        self._control.send(b"{}")


def main(control: str, description: str) -> None:
    opened = socket.socket(fileno=int(control))
    network = Network(opened)
    try:
        pids = network.make(json.loads(description))
    except OSError as error:
        opened.send(json.dumps({"error": str(error)}).encode())
        return
    opened.send(json.dumps(pids).encode())
    network.run()


if __name__ == "__main__":
    main(*sys.argv[1:])
