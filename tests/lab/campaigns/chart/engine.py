"""The stand-in for the container engine of a kubelet: images, a network, and ports.

It must be root, in namespaces of its own for the network, mounts and processes. So nothing outlives it, and
nothing that it starts reaches another machine. An image is the source of Assent at one commit, with the
settings of its Dockerfile and the Python of the tests.
"""

import compileall
import itertools
import json
import os
import re
import select
import socket
import subprocess
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field

from tests.harness.waiting import wait_for
from tests.lab import namespaces
from tests.lab.campaigns.chart.container import enter_network
from tests.unit.project.tree import PACKAGES, ROOT

GATEWAY = "10.244.0.1"  # the engine's own address, with the name server
DOCKERFILE = "deploy/container/Dockerfile"
SYSTEM = ("/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache", "/etc/alternatives")
COMMAND_SECONDS = 120
# When the first process there ends, so do all others, with their networks and mounts.
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--fork", "--kill-child"]


def ip(words):
    subprocess.run(["ip", *words.split()], check=True)


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def or_end(function):
    """A defect of the stand-in must not look like one of the product."""
    try:
        function()
    except Exception:
        traceback.print_exc()
        os._exit(2)


def keep_doing(*functions):
    def repeat():
        while True:
            for function in functions:
                function()
            time.sleep(0.5)

    in_background(or_end, repeat)


class Image:
    def __init__(self, directory, commit=None):
        """Without a commit, it has the files as they are now."""
        source = directory / "source"
        source.mkdir(parents=True)
        parts = [*PACKAGES, DOCKERFILE]
        packing = ["git", "archive", commit, *parts] if commit else ["tar", "c", *parts]
        packed = subprocess.run(packing, cwd=ROOT, check=True, capture_output=True).stdout
        subprocess.run(["tar", "x"], cwd=source, input=packed, check=True)
        compileall.compile_dir(source, quiet=1)
        (directory / "bin").mkdir()
        for name, text in (
            ("python", f'#!/bin/sh\nexec {sys.executable} "$@"\n'),
            ("assent", f"#!{sys.executable}\nimport assentd\nassentd.main()\n"),
        ):
            (directory / "bin" / name).write_text(text)
            (directory / "bin" / name).chmod(0o755)
        text = (source / DOCKERFILE).read_text().replace("\\\n", "")
        last = dict(re.findall(r"^([A-Z]+) (.*)$", text, re.MULTILINE))
        self.variables = dict(re.findall(r"(\w+)=(\S+)", last["ENV"].replace("$PATH", "/usr/bin:/bin")))
        self.variables["PYTHONPATH"] = "/opt/assent/source"
        self.user = int(last["USER"])
        # The real entry point comes to this, too, as `make campaign NAME=engines` shows.
        self.entry_point, self.arguments = ["assent"], json.loads(last["CMD"])
        shared = [path for path in {*SYSTEM, sys.prefix, sys.base_prefix} if os.path.exists(path)]
        self.mounts = [(str(directory), "/opt/assent", False), *((path, path, False) for path in shared)]
        self.mounts += [(f"/dev/{name}", f"/dev/{name}", True) for name in ("null", "urandom")]

    def command(self, entry_point, arguments):
        """Another entry point also takes the image's arguments away."""
        return [*(entry_point or self.entry_point), *(arguments or ([] if entry_point else self.arguments))]


class Network:
    """A network namespace. With a number it has an address on the engine's bridge, and else only loopback."""

    def __init__(self, name, number=0):
        self._name, self.path = name, f"/run/netns/{name}"
        self.address = f"10.244.{number >> 8}.{number & 255}" if number else "127.0.0.1"
        ip(f"netns add {name}")
        ip(f"-n {name} link set lo up")
        if number:
            ip(f"link add name {name} master pods up type veth peer name eth0 netns {name}")
            ip(f"-n {name} address add {self.address}/16 dev eth0")
            ip(f"-n {name} link set eth0 up")
            ip(f"-n {name} route add default via {GATEWAY}")

    def inside(self, function, *arguments):
        """A socket stays in the network in which it was made."""
        with ThreadPoolExecutor(1, initializer=enter_network, initargs=[self.path]) as thread:
            return thread.submit(function, *arguments).result()

    def remove(self):
        """The address falls silent, and refuses nothing."""
        ip(f"link delete {self._name}")
        ip(f"netns delete {self._name}")


@dataclass
class Container:
    """All that a command finds. A second command with the same container is what `exec` would run."""

    image: Image
    network: Network
    host: str
    directory: object
    variables: dict
    mounts: list  # of source, target, and whether it can be written
    user: int
    groups: list
    is_read_only: bool = False
    search: list = field(default_factory=list)  # the domains that a name is tried in

    def __post_init__(self):
        """The files are there before any thread can run a command."""
        etc = self.directory / "etc"
        if not etc.exists():
            etc.mkdir(parents=True)
            search = f"search {' '.join(self.search)}\noptions ndots:5\n" if self.search else ""
            (etc / "resolv.conf").write_text(f"nameserver {GATEWAY}\n{search}")
            (etc / "hosts").write_text(f"127.0.0.1 localhost\n{self.network.address} {self.host}\n")
            (etc / "nsswitch.conf").write_text("hosts: files dns\n")
            (self.directory / "root").mkdir()

    def _words(self, command):
        own = [(str(file), f"/etc/{file.name}", False) for file in (self.directory / "etc").iterdir()]
        described = {
            "command": command,
            "variables": self.image.variables | {"HOSTNAME": self.host} | self.variables,
            "mounts": self.image.mounts + own + self.mounts,
            "network": self.network.path,
            "root": str(self.directory / "root"),
            **{name: getattr(self, name) for name in ("host", "user", "groups", "is_read_only")},
        }
        return [sys.executable, "-m", "tests.lab.campaigns.chart.container", json.dumps(described)]

    def start(self, command, log):
        with log.open("ab") as file:
            words = self._words(command)
            return subprocess.Popen(words, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def run(self, command):
        return subprocess.run(
            self._words(command), cwd=ROOT, input="", capture_output=True, text=True, timeout=COMMAND_SECONDS
        )


def stop(process, grace_seconds):
    process.terminate()
    try:
        process.wait(grace_seconds)
    except subprocess.TimeoutExpired:
        process.kill()
    return process.wait()


class Engine:
    def __init__(self, directory, programs):
        self.directory, self._programs = directory, programs
        self.logs, self.user_folder = directory / "logs", directory / "user"
        self.logs.mkdir()
        self.user_folder.mkdir()
        self.images = {"assent": Image(directory / "images/assent")}
        self._numbers = itertools.count(2)
        namespaces.mount("tmpfs", "/run", "tmpfs")
        ip("link set lo up")
        # Without an address of its own, a bridge would change it whenever a pod comes or goes.
        ip("link add name pods address 02:00:00:00:00:01 up type bridge")
        ip(f"address add {GATEWAY}/16 dev pods")
        # The user's machine reaches no container, as with Docker on macOS or a remote cluster.
        self.outside = Network("outside")

    def new_network(self):
        """No address is given twice."""
        number = next(self._numbers)
        return Network(f"net{number}", number)

    def on_own_machine(self, line):
        """Types a line into the user's shell, which has `assent` and the programs."""
        path = f"{self.directory}/images/assent/bin:{self._programs}:/usr/bin:/bin"
        variables = {"PATH": path, "PYTHONPATH": str(ROOT), "HOME": str(self.directory)}
        done = self.outside.inside(
            lambda: subprocess.run(
                line, shell=True, cwd=self.user_folder, env=variables, input="", capture_output=True,
                text=True, timeout=COMMAND_SECONDS,
            )
        )  # fmt: skip
        assert done.returncode == 0, f"{line}: {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def new_volume(self, name):
        folder = self.directory / "volumes" / name
        folder.mkdir(parents=True)
        return folder


class Forwarder:
    """Passes each connection at one port on to the socket that `connect` returns."""

    def __init__(self, listener, connect):
        self._listener, self._connect = listener, connect
        in_background(self._accept)

    def _accept(self):
        with suppress(OSError):
            while True:
                in_background(self._pass_on, self._listener.accept()[0])

    def _pass_on(self, near):
        with near, suppress(OSError), self._connect() as far:
            other = {near: far, far: near}
            for each in other:
                each.settimeout(None)
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for each in select.select(other, [], [])[0]:
                    if not (data := each.recv(1 << 16)):
                        return
                    other[each].sendall(data)

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


def wait_long_for(what, condition, seconds=240):
    """Pods take minutes, and the name server keeps its answers."""
    return wait_for(condition, what, seconds=seconds)
