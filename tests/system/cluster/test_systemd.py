"""A node as a service of systemd, from its start to its end."""

import time
from pathlib import Path

import pytest

from kvstore.cli import exit_codes
from tests.harness.process_cluster import ProcessCluster
from tests.unit.kvstore.node.pretended_systemd import PretendedSystemd

WAIT_SECONDS = 30.0


def told_up_to(line: str, pretended: PretendedSystemd) -> list[str]:
    """Returns what the node tells, up to and with this line."""
    told: list[str] = []
    deadline = time.monotonic() + WAIT_SECONDS
    while line not in told:
        assert time.monotonic() < deadline, f"{line} did not come: {told}"
        told += pretended.told(WAIT_SECONDS)
    return told


def test_one_node_of_three_is_ready_alone_feeds_the_watchdog_and_says_that_it_stops(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = ProcessCluster(tmp_path, size=1, absent=2)
    with PretendedSystemd(str(tmp_path / "notify")) as pretended:
        monkeypatch.setenv("NOTIFY_SOCKET", pretended.environment["NOTIFY_SOCKET"])
        monkeypatch.setenv("WATCHDOG_USEC", "300000")
        try:
            cluster.start("n1")
            told = told_up_to("READY=1", pretended)
            assert told[0].startswith("EXTEND_TIMEOUT_USEC=")
            status = cluster.wait_for("an answer", lambda: cluster.status("n1"))
            assert status["leader"] is None
            for _ in range(3):
                told_up_to("WATCHDOG=1", pretended)
            assert cluster.terminate("n1", WAIT_SECONDS) == exit_codes.OK
            assert "STOPPING=1" in pretended.told()
        finally:
            cluster.stop()
