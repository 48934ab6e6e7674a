"""Hosts on one machine: network namespaces, joined by a bridge of the kernel.

The lab's hosts do not fit a benchmark, because a Python program forwards their packets. A namespace here has
no name. It lasts as long as its processes, and they end with this program, even if that is killed.
"""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import psutil

_TOOLS = ("ip", "unshare", "nsenter", "setpriv")
_END_SECONDS = 10.0


class NoNamespaces(Exception):
    """This machine does not allow hosts of their own. The message says why."""


@dataclass(slots=True, frozen=True)
class Host:
    address: str
    entry: tuple[str, ...] = ()  # the words before a command that is to run on this host

    @contextlib.contextmanager
    def running(self, command: Sequence[object], **options: Any) -> Iterator[subprocess.Popen[str]]:
        """Starts a program. At the end it is killed, with its children."""
        mortal = ("setpriv", "--pdeathsig", "KILL") if shutil.which("setpriv") else ()
        words = [*self.entry, *mortal, *map(str, command)]
        # In a session of its own, so that Ctrl-C reaches only the program that cleans up.
        with subprocess.Popen(words, text=True, start_new_session=True, **options) as process:
            try:
                yield process
            finally:
                members = family(process.pid) if process.poll() is None else []
                for member in members:
                    with contextlib.suppress(psutil.Error):
                        member.kill()
                process.wait(_END_SECONDS)


def family(pid: int) -> list[psutil.Process]:
    """Returns a process and its descendants, or nothing if it has ended."""
    try:
        first = psutil.Process(pid)
        return [first, *first.children(recursive=True)]
    except psutil.Error:
        return []


def loopback_hosts(count: int) -> list[Host]:
    """Returns addresses of the loopback interface, which differ from those of another run."""
    network = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}"
    return [Host(f"{network}.{number}") for number in range(1, count + 1)]


@contextlib.contextmanager
def isolated_hosts(count: int) -> Iterator[list[Host]]:
    """Yields hosts that reach each other and nothing else. Raises NoNamespaces."""
    if missing := [tool for tool in _TOOLS if not shutil.which(tool)]:
        raise NoNamespaces(f"{', '.join(missing)} not found; install iproute2 and util-linux")
    is_root = os.geteuid() == 0
    with contextlib.ExitStack() as stack:

        def entry(pid: int) -> tuple[str, ...]:
            user = () if is_root else ("--user", "--preserve-credentials")
            return ("nsenter", f"--target={pid}", "--net", *user)

        switch = stack.enter_context(_namespace([], [] if is_root else ["--map-root-user"]))
        _configure(entry(switch), "link add name switch up type bridge")
        hosts = []
        for number in range(1, count + 1):
            pid = stack.enter_context(_namespace(entry(switch), []))
            host = Host(f"10.78.0.{number}", entry(pid))
            cable = f"link add name port{number} up master switch type veth peer name lan netns {pid}"
            _configure(entry(switch), cable)
            _configure(
                host.entry, f"address add {host.address}/24 dev lan", "link set lan up", "link set lo up"
            )
            hosts.append(host)
        yield hosts


@contextlib.contextmanager
def _namespace(entry: Sequence[str], options: Sequence[str]) -> Iterator[int]:
    """Yields the id of a process that holds a new network namespace until its input ends."""
    command = [*entry, "unshare", "--net", *options, "sh", "-c", "echo made; exec cat"]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, start_new_session=True
    ) as holder:
        assert holder.stdout is not None
        if (said := holder.stdout.readline().strip()) != "made":
            raise NoNamespaces(said)
        yield holder.pid


def _configure(entry: Sequence[str], *commands: str) -> None:
    lines = "\n".join(commands) + "\n"
    done = subprocess.run(
        [*entry, "ip", "-batch", "-"], input=lines, capture_output=True, text=True, timeout=30
    )
    if done.returncode:
        raise NoNamespaces(f"ip: {' '.join(done.stderr.split())}")
