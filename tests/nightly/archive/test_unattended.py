"""Schedules and archivers that keep running while their surroundings change."""

from dataclasses import replace

import pytest

from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.system.archive.commands import WAIT_SECONDS, Commands


@pytest.fixture
def assent(tmp_path):
    (tmp_path / "saved").mkdir()
    with KeyedCluster(tmp_path / "nodes", size=1) as cluster, Commands(cluster) as commands:
        yield commands


def await_line(assent, words):
    assent.cluster.wait_for(words, lambda: words in assent.log.read_text(), WAIT_SECONDS)


@pytest.mark.parametrize(("more", "failed"), [((), "next try"), (("--continuous",), "keeps trying")])
def test_a_schedule_follows_its_key_file(assent, tmp_path, more, failed):
    keys, file = assent.cluster.client_keys(), tmp_path / "backup.key"
    write_client_keys(file, replace(keys, endpoints=(f"ipc://{tmp_path}/no",)))
    schedule = "snapshot", "schedule", tmp_path / "saved", "--every", "1s", *more
    assent.start("--keys", file, "--timeout", "1", *schedule)
    await_line(assent, failed)
    write_client_keys(file, replace(keys, endpoints=tuple(assent.cluster.endpoints)), overwrite=True)
    await_line(assent, " at revision ")


def test_a_heartbeat_that_cannot_be_written_stops_no_backup(assent, tmp_path):
    (heartbeat := tmp_path / "saved/heartbeat").mkdir()
    assent.start("snapshot", "schedule", heartbeat.parent, "--continuous", "--write-every", "5m")
    await_line(assent, "without a heartbeat")
    await_line(assent, "saved a base")
    heartbeat.rmdir()
    assent.cluster.wait_for("the heartbeat", heartbeat.is_file, WAIT_SECONDS)
