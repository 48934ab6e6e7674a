"""Runs users' scripts: `python -m tests.promises.golden.run_scripts [--slow] [SCRIPT…]`.

A script runs twice in one directory, and RUN is 1 or 2. It finds `assent`, `python3` and `etcdctl` in its
PATH, and a node in ASSENT_ENDPOINTS. If it names them, it gets an etcd in ETCD, the ports for `assent up`
from UP_PORT on, and an encrypted node with root's key file in ASSENT_KEYS.
"""

import argparse
import os
import pty
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from multiprocessing.connection import wait
from pathlib import Path

from kvstore.testing.ports import free_ports
from tests.harness.waiting import wait_for
from tests.unit.actors.proxy import Proxy
from tests.unit.kvstore.cli.up_ports import free_port_for
from tests.unit.project.tree import ROOT

SCRIPTS = sorted(path for path in Path(__file__).with_name("scripts").iterdir() if path.is_file())
RUN_SECONDS = 240
SLOW_LINK = {"bytes_per_second": 250_000, "delay_seconds": 0.01}


class Machine(ExitStack):
    """A user's directory and environment, with the servers that a script needs."""

    def __init__(self, home: Path, *, is_slow: bool = False, is_patient: bool = False):
        """With `is_patient`, each command gets a timeout that even a busy machine meets."""
        super().__init__()
        self.home, self.is_slow = home, is_slow
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith(("ASSENT_", "ETCD"))}
        path = os.pathsep.join([str(home / "bin"), os.environ["PATH"], str(Path(sys.executable).parent)])
        self.environment |= {"PYTHONPATH": str(ROOT), "XDG_STATE_HOME": str(home), "PATH": path}
        (home / "bin").mkdir()
        for name, words in (("python3", ""), ("assent", "-m kvstore.cli" + " --timeout 60" * is_patient)):
            wrapper = home / "bin" / name
            wrapper.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -P {words} "$@"\n')
            wrapper.chmod(0o700)

    def start(self, *words: str, **streams) -> subprocess.Popen:
        log = self.enter_context((self.home / "servers.log").open("ab"))
        streams = streams or {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        process = subprocess.Popen(
            words, cwd=self.home, env=self.environment, start_new_session=True, **streams
        )
        self.callback(end_group, process)
        return process

    def assent(self, *words: str) -> None:
        code = self.start("assent", *words).wait(RUN_SECONDS)
        assert code == 0, (self.home / "servers.log").read_text()

    def link_to(self, address: str) -> str:
        if not self.is_slow:
            return address
        return self.enter_context(Proxy(f"tcp://{address}", **SLOW_LINK)).endpoint.removeprefix("tcp://")

    def start_node(self, is_encrypted: bool) -> None:
        peer, client, watch = (f"127.0.0.1:{port}" for port in free_ports(3))
        self.environment["ASSENT_ENDPOINTS"] = link = self.link_to(client)
        words = [
            f"--cluster=n1={peer}",
            f"--client={client}",
            f"--advertise-client={link}",
            f"--watch={watch}",
        ]
        if is_encrypted:
            self.assent("keys", "new")
            words += ["--keys", "cluster.key"]
        self.start("assent", "node", "--name=n1", "--data-dir=n1", *words)
        if is_encrypted:
            self.environment["ASSENT_KEYS"] = "root.key"
        self.assent("--timeout", "60", "put", "/ready", "")

    def start_etcd(self) -> None:
        client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
        urls = f"--listen-client-urls=http://{client}", f"--advertise-client-urls=http://{client}"
        peers = f"--listen-peer-urls=http://{peer}", f"--initial-advertise-peer-urls=http://{peer}"
        self.start("etcd", *urls, *peers, f"--initial-cluster=default=http://{peer}")
        self.environment |= {"ETCDCTL_ENDPOINTS": client, "ETCD": f"http://{self.link_to(client)}"}
        wait_for(lambda: self.start("etcdctl", "endpoint", "health").wait(RUN_SECONDS) == 0, "etcd")
        self.environment |= {"ETCDCTL_COMMAND_TIMEOUT": "60s", "ETCDCTL_DIAL_TIMEOUT": "60s"}

    def failure_of(self, script: Path) -> str:
        """Returns what the first run that failed has printed, or nothing."""
        text = script.read_text()
        if "UP_PORT" in text:
            self.environment["UP_PORT"] = str(free_port_for(3))
        else:
            self.start_node("ASSENT_KEYS" in text)
        if "$ETCD" in text:
            self.start_etcd()
        interpreter = ("bash", "-euxo", "pipefail") if script.suffix == ".sh" else ("python3",)
        for run in "12":
            self.environment["RUN"] = run
            code, printed = self.on_terminal(*interpreter, str(script))
            if code != 0:
                return f"{printed[-4000:]}\nRun {run} " + (
                    "hangs." if code is None else f"ended with {code}."
                )
        return ""

    def on_terminal(self, *words: str) -> tuple[int | None, str]:
        screen, terminal = pty.openpty()
        self.callback(os.close, screen)
        self.callback(os.close, terminal)
        process = self.start(*words, stdin=terminal, stdout=terminal, stderr=terminal)
        printed, ends_at = b"", time.monotonic() + RUN_SECONDS
        while time.monotonic() < ends_at:
            if wait([screen], 0.05):
                printed += os.read(screen, 1 << 16)
            elif process.poll() is not None:
                break
        return process.poll(), printed.decode(errors="replace")


def end_group(process: subprocess.Popen) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--slow", action="store_true", help="2 Mbit/s, and a round trip of 20 ms")
    parser.add_argument("scripts", nargs="*", type=Path, help="default: all")
    given = parser.parse_args()
    failures = 0
    with tempfile.TemporaryDirectory() as folder:
        for script in given.scripts or SCRIPTS:
            with Machine(Path(tempfile.mkdtemp(dir=folder)), is_slow=given.slow) as machine:
                failure = machine.failure_of(script.resolve())
            print(f"{failure}\nFAILED {script.name}" if failure else f"passed {script.name}", flush=True)
            failures += bool(failure)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
