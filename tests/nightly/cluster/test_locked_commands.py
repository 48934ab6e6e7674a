"""Real processes: what runs under a lock has ended before the next one holds it, whatever its holder does."""

import signal
from pathlib import Path

import pytest

from kvstore.cli import exit_codes
from kvstore.client import Client
from tests.harness.process_cluster import ProcessCluster
from tests.unit.kvstore.cli.started_commands import WAIT_SECONDS, is_running, line_of, started

# A command that does not end when it is asked to, and says its process id.
STUBBORN = "trap '' TERM; echo $$; exec sleep 60"


@pytest.mark.parametrize("number", [signal.SIGSTOP, signal.SIGKILL])
def test_the_next_one_begins_when_the_command_of_a_lost_holder_has_ended(
    tmp_path: Path, number: signal.Signals
) -> None:
    with (
        ProcessCluster(tmp_path) as cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
        started(cluster.endpoints, "lock", "/lock", "--ttl", "2", "--", "sh", "-c", STUBBORN) as late,
    ):
        command = int(line_of(late))
        assert is_running(command)
        late.send_signal(number)
        with client.lock("/lock", wait_seconds=WAIT_SECONDS):
            assert not is_running(command)
            if number == signal.SIGSTOP:
                late.send_signal(signal.SIGCONT)
                late.communicate(timeout=WAIT_SECONDS)
                assert late.returncode == exit_codes.LOCK_LOST


def test_a_command_outlives_the_leader_and_not_the_cluster(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path) as cluster:
        leader = cluster.wait_for_leader()
        with started(cluster.endpoints, "lock", "/lock", "--ttl", "4", "--", "sh", "-c", STUBBORN) as process:
            command = int(line_of(process))
            cluster.kill(leader)
            with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
                [item] = client.prefix("/lock/").items
                # Longer than what was left of it: somebody has renewed it since.
                with client.watch(item.key, puts=False) as watch:
                    assert watch.next(timeout_seconds=5.0) is None
            assert is_running(command)
            for name in set(cluster.names) - {leader}:
                cluster.kill(name)
            _, said = process.communicate(timeout=WAIT_SECONDS)
            assert process.returncode == exit_codes.LOCK_LOST and "/lock was lost" in said
            assert not is_running(command)
