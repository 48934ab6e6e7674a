"""A lab: hosts on one machine, with processes of their own and a network between them.

    with Lab(directory, ["n1", "n2", "n3", "c1"]) as lab:
        host = lab.hosts["n1"]
        process = host.start([sys.executable, "-m", "kvstore.cli", "node", …], log)
        lab.switch.cut("n1", "n2")  # one way

`start` returns a plain `Popen`: its `pid` is the process's own, so that signals reach it. Processes keep the
working directory of the lab's owner. All hosts may use the same ports. When the lab ends, or its owner is
killed, every process of its hosts ends too.

Each host has its own network, `/proc`, process numbers and host name. `host.directory` is its small disk,
which only its own processes see: `host.outside(path)` is where the owner finds the same file. `host.etc` has
its `resolv.conf` and `hosts`, to be changed in place. The lab's name server knows all hosts by name.

A machine may not allow this. `is_isolated` is False then, `reason` says why, and the hosts are addresses
of the loopback interface: `switch` and `name_server` refuse every change there, and disks are not small.
"""

import json
import os
import socket
import subprocess
import sys
import warnings
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any

from tests.lab import namespaces
from tests.lab.name_server import NameServer
from tests.lab.switch import Switch

ROOT = Path(__file__).resolve().parents[2]
WITHOUT_NAMESPACES = "namespaces are not allowed here, so all hosts share the loopback interface"
DISK_BYTES = 256 << 20  # room for the log of a node that is not low on space
FILLER = ".full"
# Goes before the command of a node, whose cluster then needs no `assent cluster init`.
FOUNDS_UNASKED = ("env", "ASSENT_NO_FOUNDING=false")


class Host:
    """One host of a lab, which owns it."""

    def __init__(self, lab: Lab, number: int, name: str, directory: Path) -> None:
        self.name = name
        self.address = f"10.77.0.{number}"
        self.address6 = f"fd77::{number}"
        self.directory = directory / name
        self.etc = directory / f"{name}.etc"
        self.pid = 0  # of its first process; 0 for the machine's own
        # What programs find that start from now on.
        self.open_files: int | None = None  # at most this many; None for the machine's own limit
        self.has_hardened_proc = False  # it shows processes only, as under systemd's `ProcSubset=pid`
        self._lab = lab

    def start(
        self,
        arguments: Sequence[str],
        log: Path,
        *,
        environment: Mapping[str, str] = {},
        open_files: int | None = None,
    ) -> subprocess.Popen[bytes]:
        """Start a program on this host. Its output is appended to `log`, which lies outside the host."""
        options = [self.pid, open_files or self.open_files or 0, int(self.has_hardened_proc)]
        return self._lab.start([str(each) for each in options], arguments, log, {**os.environ, **environment})

    def outside(self, path: Path) -> Path:
        """Where the lab's owner finds a file of this host."""
        return Path(f"/proc/{self.pid}/root{path}") if self.pid else path

    def fill_disk(self) -> None:
        """Take all the room that is left on the host's small disk."""
        assert self._lab.is_isolated, "this host shares the machine's disk"
        home = self.outside(self.directory)
        with open(home / FILLER, "ab") as file:
            while free := os.statvfs(home).f_bavail * os.statvfs(home).f_frsize:
                with suppress(OSError):  # a process of the host was faster, and less is free by now
                    os.posix_fallocate(file.fileno(), file.seek(0, os.SEEK_END), free)

    def free_disk(self) -> None:
        """Give the room back that `fill_disk` took."""
        (self.outside(self.directory) / FILLER).unlink(missing_ok=True)


class Lab:
    """Owns its hosts, the network between them, and every process that was started on a host."""

    def __init__(
        self,
        directory: Path,
        names: Sequence[str],
        *,
        isolated: bool | None = None,
        disk_bytes: int = DISK_BYTES,
    ) -> None:
        directory = directory.absolute()
        self.hosts = {name: Host(self, number, name, directory) for number, name in enumerate(names, 1)}
        for host in self.hosts.values():
            host.directory.mkdir(parents=True)
        self.is_isolated = isolated is not False
        self.reason = "" if self.is_isolated else "its owner wants hosts on the loopback interface"
        self.switch = Switch(self._ask)
        self.name_server = NameServer(self._ask)
        self._control, self._theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._network: subprocess.Popen[bytes] | None = None
        self._processes: list[subprocess.Popen[bytes]] = []
        # On the loopback interface a process dies with the thread that started it.
        self._starter = ThreadPoolExecutor(1, "lab-starter")
        if self.is_isolated:
            self._isolate(disk_bytes)
        if not self.is_isolated:
            if isolated:
                self.close()
                raise OSError(self.reason)
            self._share_loopback()

    def _isolate(self, disk_bytes: int) -> None:
        """Make a network and mounts for each host, or say why that cannot be."""
        name_server = ("10.77.0.254", "fd77::254")
        hosts = []
        for host in self.hosts.values():
            host.etc.mkdir()
            (host.etc / "resolv.conf").write_text(f"nameserver {name_server[0]}\n")
            (host.etc / "hosts").write_text("127.0.0.1 localhost\n::1 localhost\n")
            if Path("/etc/nsswitch.conf").exists():
                (host.etc / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files dns\n")
            fields = ("name", "address", "address6", "directory", "etc")
            hosts.append({name: str(getattr(host, name)) for name in fields} | {"disk_bytes": disk_bytes})
        description = json.dumps({"hosts": hosts, "name_server": name_server})
        with self._theirs:
            descriptor = self._theirs.fileno()
            self._network = subprocess.Popen(
                [sys.executable, "-m", "tests.lab.network", str(descriptor), description],
                cwd=ROOT,
                pass_fds=[descriptor],
                stdin=subprocess.DEVNULL,
                start_new_session=True,  # Ctrl-C is for the lab's owner
            )
        answer = json.loads(self._control.recv(1 << 16) or '{"error": "the network did not start"}')
        if "error" in answer:
            self.is_isolated, self.reason = False, f"{WITHOUT_NAMESPACES} ({answer['error']})"
            return
        for name, pid in answer.items():
            self.hosts[name].pid = pid

    def _share_loopback(self) -> None:
        """Give each host an address of the loopback interface, and other ones to each lab."""
        for number, host in enumerate(self.hosts.values(), start=1):
            host.address = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.{number}"
            host.address6 = "::1"

    def _ask(self, do: str, **fields: Any) -> None:
        if not self.is_isolated:
            raise RuntimeError(f"the network of this lab cannot change: {self.reason}")
        self._control.send(json.dumps({"do": do, **fields}).encode())
        assert self._control.recv(1 << 16), "the network of the lab has ended"

    def start(
        self, options: Sequence[str], arguments: Sequence[str], log: Path, environment: Mapping[str, str]
    ) -> subprocess.Popen[bytes]:
        """Start a program on the host that the options tell."""
        process = self._starter.submit(_start, options, arguments, log, environment).result()
        self._processes.append(process)
        return process

    def close(self) -> None:
        """End all processes, then the network and its hosts."""
        for process in self._processes:
            process.kill()
        for process in self._processes:
            process.wait()
        self._starter.shutdown()
        self._control.close()
        self._theirs.close()
        if self._network is not None:
            self._network.wait()

    def __enter__(self) -> Lab:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def warn_if_missing(reason: str) -> None:
    """Says at the end of the output of pytest why tests could do less here. Does nothing without a reason."""
    if reason:
        warnings.warn(f"{reason}. So the tests of the lab only see processes fail", stacklevel=1)


def _start(
    options: Sequence[str], arguments: Sequence[str], log: Path, environment: Mapping[str, str]
) -> subprocess.Popen[bytes]:
    """Start a program through `namespaces.py`, which goes to its host first."""
    host, *others = options
    reader, writer = os.pipe()
    with open(log, "ab") as output, open(reader, "rb") as report:
        process = subprocess.Popen(
            [sys.executable, "-I", "-S", namespaces.__file__, host, str(writer), *others, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=environment,
            pass_fds=[writer],
        )
        os.close(writer)
        pid = int(report.read() or 0)
    assert pid, f"{arguments[0]} did not start: see {log}"
    if pid != process.pid:
        # The program is a sibling of the process that went ahead, and so a child of ours.
        process.wait()
        process.pid, process.returncode = pid, None
    return process
