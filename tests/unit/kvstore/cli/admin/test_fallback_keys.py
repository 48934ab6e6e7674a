"""A schedule takes the copy of its key file only until it can use the file itself."""

import os

import pytest
from click.testing import CliRunner

from kvstore.cli import cli, exit_codes
from kvstore.cli.admin import archiver, snapshot_schedule
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from tests.unit.kvstore.cli.snapshot_source import Source


def write(file, node, mode=0o600):
    keys = ClientKeys("backup", new_pair(), (new_pair().public,), (f"ipc://{node}",))
    write_client_keys(file, keys, overwrite=True)
    os.chmod(file, mode)


class Schedule(Source):
    """Notes the node of each backup, which tells the file that the keys came from."""

    def __init__(self):
        super().__init__()
        self.asked, self.changes = [], []

    def client(self, endpoints, timeout_seconds):
        self.asked.append(endpoints[0].removeprefix("ipc://"))
        return Source()

    def repeat(self, take, _every_seconds):
        take()
        for change in self.changes:
            write("backup.key", *change)
            take()
        return 0

    def run(self, *more):
        words = "--keys", "backup.key", "snapshot", "schedule", ".", "--fallback-keys", "copy.key", *more
        return CliRunner().invoke(cli, words, obj=self, catch_exceptions=False)


@pytest.fixture
def schedule(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("copy.key", "copy")
    made = Schedule()
    monkeypatch.setattr(
        snapshot_schedule.Schedule, "repeat", lambda tries, every: made.repeat(tries.take, every)
    )
    monkeypatch.setattr(snapshot_schedule.Schedule, "_serves_apart", lambda *_: False)  # all are one cluster
    return made


def test_the_copy_serves_until_the_key_file_is_corrected(schedule, monkeypatch):
    write("backup.key", "file", 0o644)
    monkeypatch.setattr(os, "access", lambda path, _: path != "backup.key")  # click must not refuse it first
    schedule.changes = [("corrected",)]
    said = schedule.run().stderr
    assert schedule.asked == ["copy", "corrected"]
    assert said.count("copy.key is used") == said.count("chmod o-r backup.key") == 1


def test_a_key_file_that_is_unusable_for_a_moment_leads_to_no_stale_copy(schedule):
    write("backup.key", "first")
    schedule.changes = [("second",), ("third", 0o644), ("third",)]
    said = schedule.run().stderr
    assert schedule.asked == ["first", "second", "second", "third"]
    assert "copy.key" not in said and said.count("the keys of the last try") == 1


def test_a_missing_copy_matters_only_without_the_key_file(schedule):
    os.remove("copy.key")
    refused = schedule.run()
    assert refused.exit_code == exit_codes.USAGE and "backup.key does not exist" in refused.stderr
    write("backup.key", "file")
    assert schedule.run().exit_code == 0 and schedule.asked == ["file"]


def test_an_archiver_takes_the_copy_too(schedule, monkeypatch):
    monkeypatch.setattr(archiver, "follow", lambda invocation, *_: invocation.client() and 0)
    assert "copy.key is used" in schedule.run("--continuous").stderr and schedule.asked == ["copy"]


@pytest.mark.parametrize("words", ["--keys copy.key node --help", "up --keys copy.key surplus"])
def test_a_node_still_refuses_a_key_file_that_it_may_not_read(schedule, monkeypatch, words):
    monkeypatch.setattr(os, "access", lambda *_: False)
    done = CliRunner().invoke(cli, words.split())
    assert done.exit_code == exit_codes.USAGE and "not readable" in done.stderr
