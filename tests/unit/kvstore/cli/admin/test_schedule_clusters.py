"""A schedule whose key file leads to another cluster goes on saving its own, for as long as that serves."""

import os
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import count
from types import SimpleNamespace

import pytest

from kvstore.archive.rotation import Rotation
from kvstore.archive.storage import Directory
from kvstore.cli import exit_codes
from kvstore.cli.admin import snapshot_schedule
from kvstore.cli.admin.snapshot_folder import LAST_GOOD_NAME, SnapshotBucket, SnapshotFolder, Source
from kvstore.cli.admin.snapshot_schedule import Schedule, TwoClusters
from kvstore.errors import Unreachable
from tests.unit.kvstore.client.snapshot_nodes import Nodes, cluster_of

OLD, NEW = ("tcp://a:1", "tcp://b:1"), ("tcp://c:1",)


class Site:
    """Stands for the invocation. Each try is a new command, as under cron."""

    def __init__(self, path, is_bucket):
        self.path, self.is_bucket = path, is_bucket
        self.endpoints, self.follows_key_file = OLD, True
        self.serving = {OLD: "production", NEW: "trial"}

    def reread_keys(self):
        return ""

    @contextmanager
    def client(self, endpoints):
        if endpoints not in self.serving:
            raise Unreachable(endpoints)
        yield SimpleNamespace(get=str, status=lambda: SimpleNamespace(cluster_id=self.serving[endpoints]))

    def save(self, file, endpoints):
        with self.client(endpoints) as client:
            saved = cluster_of(Nodes()).save_snapshot(file, overwrite=True)
            return saved._replace(cluster_id=client.status().cluster_id)

    def take(self):
        """Returns the cluster that each folder has got, and the error."""
        rotation, got = Rotation(9, 0, 0), {}
        place = (
            SnapshotBucket(Directory(self.path), rotation)
            if self.is_bucket
            else SnapshotFolder(self.path, rotation)
        )

        def show(file, saved):
            got[os.path.relpath(os.path.dirname(file), self.path)] = saved.cluster_id

        try:
            with place:
                Schedule(self, self.path, place, self.save, show, one_cluster=False).take()
        except TwoClusters as error:
            assert exit_codes.code_of(error) == 11
            return got, str(error)
        return got, ""


@pytest.fixture(params=[False, True], ids=["folder", "bucket"])
def site(request, tmp_path, monkeypatch):
    times = (datetime(2026, 1, 1, tzinfo=UTC) + timedelta(hours=hour) for hour in count())
    monkeypatch.setattr(snapshot_schedule, "datetime", SimpleNamespace(now=lambda _: next(times)))
    site = Site(tmp_path, request.param)
    assert site.take() == ({".": "production"}, "")
    site.endpoints = NEW
    return site


def test_both_are_saved_and_the_alert_fires_until_the_former_one_stops(site):
    good = (site.path / LAST_GOOD_NAME).read_text()
    for _ in range(2):
        got, error = site.take()
        assert got == {".": "production", "cluster-trial": "trial"}
        assert "correct the key file" in error and "stop the old nodes" in error
    assert [each.read_text() for each in site.path.rglob(LAST_GOOD_NAME)] == [good]
    del site.serving[OLD]
    assert site.take() == ({".": "trial"}, "") and (site.path / LAST_GOOD_NAME).read_text() != good


def test_production_is_saved_after_the_trial_has_ended(site):
    del site.serving[NEW]
    got, error = site.take()
    assert got == {".": "production"} and "The other cluster was not saved" in error


def test_new_addresses_of_the_same_cluster_are_followed(site):
    site.serving[NEW] = "production"
    assert site.take() == ({".": "production"}, "")


def test_endpoints_that_were_given_to_the_command_are_followed(site):
    site.follows_key_file = False
    assert site.take() == ({".": "trial"}, "")


@pytest.mark.parametrize(
    ("comment", "source"), [("", None), ("# cluster 0f at a,b\n", Source("0f", ("a", "b")))]
)
def test_the_note_is_read_with_and_without_its_cluster(tmp_path, comment, source):
    (tmp_path / LAST_GOOD_NAME).write_text(comment + "assent_snapshot_last_good_timestamp_seconds 1\n")
    assert SnapshotFolder(tmp_path, Rotation(1, 0, 0)).source == source
