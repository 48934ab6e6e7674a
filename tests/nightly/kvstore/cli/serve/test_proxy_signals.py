"""`assent etcd` and `assent http` as processes that get the signals which operators send to servers."""

import signal
import subprocess

import pytest

from kvstore.testing.ports import free_ports
from tests.unit.kvstore.cli.started_commands import started
from tests.unit.kvstore.client.fake_server import FakeCluster


def read_until(process: subprocess.Popen[str], text: str) -> None:
    """Reads its log. `started` ends the process if the text never comes."""
    assert process.stderr is not None
    said = []
    for line in process.stderr:
        if text in line:
            return
        said.append(line)
    raise AssertionError(f"it ended and never said {text!r}: {said}")


@pytest.mark.parametrize("words", [["etcd"], ["etcd", "--processes=2"], ["http"]], ids=" ".join)
def test_a_signal_for_other_purposes_is_logged_and_the_program_runs_on(words: list[str]) -> None:
    [port] = free_ports(1)
    with FakeCluster(1) as cluster:
        cluster.nodes["n1"].cluster_id = "7"
        with started(cluster.endpoints, *words, f"--listen=127.0.0.1:{port}", has_terminal=False) as process:
            read_until(process, "started pid=")
            for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
                process.send_signal(number)
                read_until(process, f"signal={number.name} ignored")
            process.terminate()
            _out, said = process.communicate()
            assert process.returncode == 0, said
            assert "stopped" in said


@pytest.mark.parametrize("command", ["etcd", "http"])
def test_a_program_that_waits_for_its_own_name_ends_cleanly(command: str) -> None:
    unknown = 64 * "a" + ".test"  # too long for a name, so no name server is asked
    words = [command, f"--listen={unknown}:{free_ports(1)[0]}"]
    with started(["tcp://127.0.0.1:1"], *words, has_terminal=False) as process:
        read_until(process, f"event=waiting_for_own_name host={unknown}")
        process.terminate()
        _out, said = process.communicate()
        assert process.returncode == 0, said
        assert "stopped" in said
