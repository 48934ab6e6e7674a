"""`assent node` as a process of its own, for a cluster of one."""

import fcntl
import os
import subprocess
import sys
import termios
from pathlib import Path

from kvstore.client import Client
from kvstore.testing.ports import free_ports

ROOT = Path(__file__).resolve().parents[4]
WAIT_SECONDS = 20.0


class Node:
    """The command line of a cluster of one, and the processes started with it. Owned by one test."""

    def __init__(self, directory: Path) -> None:
        peer, client, watch = free_ports(3)
        self.client = f"tcp://127.0.0.1:{client}"
        self.flags = {
            "--name": "n1",
            "--data-dir": str(directory / "data"),
            "--cluster": f"n1=tcp://127.0.0.1:{peer}",
            "--client": self.client,
            "--watch": f"tcp://127.0.0.1:{watch}",
        }
        self.terminal: int | None = None  # the descriptor of the terminal in which the node is started
        self._processes: list[subprocess.Popen[str]] = []

    def start(self, **changed: str) -> subprocess.Popen[str]:
        flags = self.flags | {f"--{name.replace('_', '-')}": value for name, value in changed.items()}
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ASSENT_")}
        process = subprocess.Popen(
            [sys.executable, "-m", "kvstore.cli", "node", *(word for pair in flags.items() for word in pair)],
            cwd=ROOT,
            env=environment | {"PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,  # which has no terminal, unless the process takes one
            preexec_fn=self._take_terminal,
        )
        self._processes.append(process)
        return process

    def _take_terminal(self) -> None:
        if self.terminal is not None:
            fcntl.ioctl(self.terminal, termios.TIOCSCTTY, 0)

    def serve(self) -> subprocess.Popen[str]:
        """Started, and a put acknowledged."""
        process = self.start()
        with Client(self.client, timeout_seconds=WAIT_SECONDS) as client:
            client.put("/a", "1")
        return process

    def refused(self, **changed: str) -> tuple[int, str]:
        """The exit code and what is said, of a node that must not come up."""
        process = self.start(**changed)
        _out, said = process.communicate(timeout=WAIT_SECONDS)
        assert "Traceback" not in said, said
        return process.returncode, said

    def stop(self) -> None:
        for process in self._processes:
            process.kill()
            process.communicate(timeout=WAIT_SECONDS)
