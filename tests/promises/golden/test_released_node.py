"""A node of this version starts on what a released node left: users, key files and the keys of recipes."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from kvstore.archive.lineage import Lineage
from kvstore.archive.policy import Policy
from kvstore.archive.replay import Replay
from kvstore.archive.service import Service
from kvstore.archive.storage import Directory
from kvstore.archive.succession import ClusterFolder
from kvstore.base.codes import CLUSTER_VERSION
from kvstore.client import Client, HeldByAnother, PermissionDenied
from kvstore.recipes import Cache, Counter, Jobs, Queue, RateLimit, ReadLock, Registry, Semaphore, WriteLock
from tests.promises.golden.left_cluster import WAIT_SECONDS, LeftCluster
from tests.unit.kvstore.archive.successors import founded
from tests.unit.kvstore.archive.world import records

WITH_ARCHIVES = *(f"0.{minor}.0" for minor in range(3, 10)), "1.0.0", "1.1.0", "1.2.0", "2.0.0"


# 0.2 is last, because pytest lets tests share a node only if its version has the same place in their lists.
@pytest.fixture(scope="module", params=[*WITH_ARCHIVES, "0.2.0"])
def left(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LeftCluster]:
    with LeftCluster(tmp_path_factory.mktemp("released"), request.param) as cluster:
        yield cluster


def test_the_key_files_of_the_release_give_their_rights_and_no_others(left: LeftCluster) -> None:
    with left.client("web") as web, left.client("reader") as reader:
        web.put("/app/now", "written")
        item = reader.get("/app/now")
        assert item and item.value == b"written"
        for client, key in ((web, "/counter"), (reader, "/app/now")):
            with pytest.raises(PermissionDenied):
                client.put(key, "")


def test_recipes_go_on_with_the_keys_of_the_release(left: LeftCluster) -> None:
    with left.client("root") as client:
        assert Counter(client, "/counter").add() == 8
        for value in (b"first", b"second", b"third"):
            with Queue(client, "/queue").take(wait_seconds=WAIT_SECONDS) as job:
                assert job.value == value
        RateLimit(client, "/rate", 100, 1).acquire(wait_seconds=WAIT_SECONDS)
        with Registry(client, "/services").find("db") as instances:
            assert instances.choose() == b"db.example:5432"


def test_what_clients_of_the_release_held_is_still_held(left: LeftCluster) -> None:
    with (
        left.client("root") as client,
        ReadLock(client, "/locks/shared", wait_seconds=WAIT_SECONDS) as reader,
        ExitStack() as stack,
    ):
        if client.prefix("/semaphore/").items[0].value:  # a slot of 0.2 names no size, and counts as a lock
            stack.enter_context(Semaphore(client, "/semaphore", 2, wait_seconds=WAIT_SECONDS))
        reader.release()
        for one_too_many in (
            client.lock("/locks/plain", wait_seconds=0),
            WriteLock(client, "/locks/shared", wait_seconds=0),
            Semaphore(client, "/semaphore", 2, wait_seconds=0),
        ):
            with pytest.raises(HeldByAnother):
                one_too_many.acquire()


@pytest.mark.parametrize("version", WITH_ARCHIVES)
def test_the_archive_of_a_release_founds_a_cluster_and_is_continued(tmp_path: Path, version: str) -> None:
    archive, storage = tmp_path / "archive", Directory(tmp_path / "archive")
    revision = json.loads(Path(__file__).with_name(f"released-{version}.json").read_text())["revision"]
    keeps_all = Policy(keep_changes=1 << 40)  # however old the files have become
    with LeftCluster(tmp_path, version) as left, left.client("root") as one, left.client("root") as other:
        assert founded(archive, tmp_path / "restored", 0xBB).revision == revision
        one.put("/after", "the upgrade")
        folder, endpoints = ClusterFolder.last_in(storage), tuple(left.endpoints)
        Service((one, other), endpoints, folder, keeps_all, warn=print, on_base=print).once()
    line = Lineage(storage)
    assert line.verify() == [] and line.store_at(revision).mark.revision == revision
    assert b"/after" in [item.key for item in records(line.store_at(None).machine)]
    assert founded(archive, tmp_path / "again", 0xCC).revision > revision
    # Nodes compact their log when they raise the cluster version, and no archiver has followed them then.
    assert len(line.newest().catalog.spans) == 2


@pytest.mark.parametrize("left", WITH_ARCHIVES, indirect=True)
def test_history_limits_and_jobs_are_whole(left: LeftCluster) -> None:
    with left.client("root") as client:
        [entry] = client.history.log("/app/02", limit=1).entries
        assert (entry.stamp.user, entry.stamp.message) == ("root", "not needed")
        assert client.history.as_of(2, "/app").get("/app/00").value == b"value 0"
        assert (client.quotas.list()[0].max_keys, client.users.limits()["web"].leases) == (100, 5)
        job = Jobs(client).get("/jobs/tick")
        assert job.is_paused and job.last_ok and Queue(client, "/delayed").counts().delayed == 1
        assert client.status().cluster_version == CLUSTER_VERSION


@pytest.mark.parametrize("version", WITH_ARCHIVES)
def test_archive_and_cache_file_are_whole(tmp_path: Path, version: str) -> None:
    endpoints = LeftCluster(tmp_path, version).endpoints  # its node does not start
    archive = Replay(Directory(tmp_path / "archive"))
    revision = json.loads(Path(__file__).with_name(f"released-{version}.json").read_text())["revision"]
    assert (archive.verify(), archive.newest()[0].machine.revision) == ([], revision)
    with (
        Client(endpoints, keys=tmp_path / "root.key", timeout_seconds=0.2) as alone,
        Cache(alone, "/app", file=tmp_path / "app.cache") as cache,
    ):
        assert cache.get("03") == b"value 43"
