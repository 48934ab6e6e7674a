"""A system as a process of its own: how it ends."""

import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.nobody import nobody
from tests.unit.actors.world import DEADLINE_SECONDS, SocketWorld

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.parametrize("peers", ["none", "dead and deaf", "stopped"])
def test_a_process_ends_after_sigterm_whatever_its_peers_do(sockets: SocketWorld, peers: str) -> None:
    """Neither a wait without end, nor frames for peers that will never read them, hold it up."""
    endpoints = []
    stopped = sockets.listener(most_frames=1)
    with socket.create_server(("127.0.0.1", 0)) as deaf, nobody() as dead:
        if peers == "stopped":  # it took part in the handshake, and reads nothing any more
            endpoints = [stopped]
        elif peers == "dead and deaf":
            endpoints = [f"tcp://{dead}", f"tcp://127.0.0.1:{deaf.getsockname()[1]}"]
        process = subprocess.Popen(
            [sys.executable, "-m", "tests.unit.actors.stopping_node", *endpoints],
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        try:
            assert process.stdout is not None
            assert process.stderr is not None
            assert process.stdout.readline() == "ready\n"
            if peers == "stopped":
                # Less would fit into the buffers of the kernel, and hold up nobody.
                assert process.stdout.readline() == "full\n"
            elif peers != "none":
                assert "event=peer_unreachable" in process.stderr.readline()
            process.send_signal(signal.SIGTERM)
            output, _ = process.communicate(timeout=DEADLINE_SECONDS)
            assert (process.returncode, output) == (0, "stopped\n")
        finally:
            process.kill()
            process.communicate()
