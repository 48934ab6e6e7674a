"""A running node tells what is wrong with the source of a restore that may never come."""

import threading

import pytest

from kvstore.archive.owner import Owner
from kvstore.node import source_watch
from kvstore.node.source_watch import (
    NO_BASE_YET,
    STALE_MS,
    ArchiveProgress,
    ClusterFacts,
    HistoryPoint,
    RestorePoint,
    RestoreSource,
    SourceWatch,
    fault_of,
    other_past,
)
from tests.harness.waiting import wait_for

OLD, OWN = Owner("old", 1), Owner("own", 2)
NEW, RESTORED = ClusterFacts("own"), ClusterFacts("own", ("old",))
ARCHIVED = ClusterFacts("own", ("old",), ("/archive",), 2 * STALE_MS)
MOVED = ClusterFacts("own", ("etcd",), source_end=5)


def archive(*clusters, base_ms=2 * STALE_MS, why=""):
    replaced = tuple(each.cluster_id for each in clusters[:-1])
    return RestoreSource("archive", why, clusters, clusters[-1], replaced, base_ms)


@pytest.mark.parametrize(
    ("source", "known", "fault"),
    [
        (RestoreSource("empty"), NEW, ""),
        (RestoreSource("backup"), RESTORED, ""),
        (RestoreSource("archive", NO_BASE_YET, (OWN,)), ARCHIVED, ""),
        (archive(OLD), RESTORED, ""),
        (archive(OLD, OWN), ARCHIVED, ""),
        (RestoreSource("unreadable", "no key"), NEW, "no key"),
        (RestoreSource("empty"), ARCHIVED, "/archive"),
        (RestoreSource("backup"), ARCHIVED, "/archive"),
        (RestoreSource("backup", end=RestorePoint("etcd", 5)), MOVED, ""),
        (RestoreSource("backup", end=RestorePoint("own", 9)), MOVED, ""),
        (RestoreSource("backup", end=RestorePoint("old", 9)), RESTORED, ""),
        (RestoreSource("backup", end=RestorePoint("old", 9)), NEW._replace(is_descent_lost=True), ""),
        (RestoreSource("backup", end=RestorePoint("etcd", 6)), MOVED, "from an earlier state"),
        (RestoreSource("backup", end=RestorePoint("etcd", 4)), MOVED, "from a later state"),
        (RestoreSource("backup", end=RestorePoint("etcd", 5)), NEW, "not restored from that"),
        (RestoreSource("backup", end=RestorePoint("old", 5)), MOVED, "the cluster old"),
        (archive(OWN)._replace(denied="Permission denied"), ARCHIVED, "cannot be read: Permission"),
        (archive(OLD, Owner("sibling", 3)), RESTORED, "sibling"),
        (archive(OLD), NEW, "another cluster"),
        (archive(OLD), ARCHIVED, "ends before"),
        (archive(OWN, OLD), NEW, "gone on"),
        (archive(OWN, base_ms=1), ARCHIVED, "old copy"),
        (archive(OWN), NEW, ""),
        (archive(OWN), NEW._replace(has_ended_archives=True), "snapshot forget"),
        (RestoreSource("archive", NO_BASE_YET, (OWN,)), NEW._replace(has_ended_archives=True), ""),
        (archive(OWN, why="newest is damaged"), ARCHIVED, "damaged"),
    ],
)
def test_a_source_is_compared_with_what_the_cluster_knows(source, known, fault):
    found = fault_of(source, known)
    assert fault in found and bool(found) == bool(fault)


def test_the_trouble_follows_a_source_that_hangs_fails_and_is_repaired(monkeypatch):
    monkeypatch.setattr(source_watch, "FIRST_RETRY_SECONDS", 0.01)
    monkeypatch.setattr(source_watch, "DEADLINE_SECONDS", 0.05)
    answers, sources = threading.Event(), [RestoreSource("unreadable", "no key")]
    watch = SourceWatch("/archive", lambda: answers.wait() and sources[-1], may_be_empty=True)

    def until(is_right):
        wait_for(lambda: is_right(watch.trouble(ARCHIVED)))

    watch.on_start()
    try:
        until(lambda text: "has not answered" in text)
        answers.set()
        until(lambda text: "no key" in text)
        sources.append(archive(OWN))
        until(lambda text: text.startswith("--allow-empty-source"))
    finally:
        answers.set()
        watch.on_stop()


NOW = ArchiveProgress(HistoryPoint(40, 5, 9000), 42, (38,))


@pytest.mark.parametrize(
    ("reach", "progress", "fault"),
    [
        (HistoryPoint(38, 5, 9000), NOW, ""),
        (HistoryPoint(42, 6, 9500), NOW, ""),
        (HistoryPoint(50, 9, 9500), NOW._replace(applied=None), ""),
        (HistoryPoint(39, 5, 9500), NOW._replace(applied=HistoryPoint(40, 5, 0)), ""),
        (HistoryPoint(43, 5, 9000), NOW, "never made"),
        (HistoryPoint(39, 6, 9000), NOW, "never made"),
        (HistoryPoint(39, 5, 9500), NOW, "never made"),
        (HistoryPoint(37, 5, 8000), NOW, "lacks changes"),
    ],
)
def test_the_own_archive_ends_between_what_was_saved_and_the_present(reach, progress, fault):
    found = other_past(archive(OWN)._replace(reach=reach), ARCHIVED, progress, 38)
    assert fault in found and bool(found) == bool(fault)
    assert not other_past(archive(OLD)._replace(reach=reach), ARCHIVED, progress, 38)


def test_an_archive_that_has_refused_nodes_is_named():
    source = archive(OWN)._replace(reach=HistoryPoint(38, 5, 9000), has_met_fork=True)
    assert "forked" in other_past(source, ARCHIVED, NOW, 38)


def test_a_source_that_lags_is_named_until_it_has_what_was_saved_then(monkeypatch):
    monkeypatch.setattr(source_watch, "FIRST_RETRY_SECONDS", 0.01)
    reaches = [HistoryPoint(37, 5, 8000)]
    watch = SourceWatch("/mirror", lambda: archive(OWN)._replace(reach=reaches[-1]), may_be_empty=False)
    watch.node = "n1"
    watch.on_start()
    try:
        wait_for(lambda: list(watch.causes(ARCHIVED, NOW)))
        reaches.append(HistoryPoint(38, 5, 8000))
        wait_for(lambda: not list(watch.causes(ARCHIVED, NOW._replace(saved_indexes=(40,)))))
    finally:
        watch.on_stop()
