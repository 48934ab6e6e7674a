"""A cluster whose disk fills up, as real processes on real files with a quota on them.

Puts end before the disk does; deletes and reads go on; room that comes back is noticed; and whatever was
acknowledged is there after kill -9 on the full disk.
"""

import os
import resource
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from kvstore.cli import exit_codes
from kvstore.client import Client
from kvstore.errors import MaybeApplied, NotApplied, Overloaded, SpaceExceeded
from kvstore.testing.ports import free_ports
from raft.disk.snapshot_files import DRAFT_NAME
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.system.cluster.small_disk_node import CROWDED_SUFFIX, SEGMENT_BYTES, SUFFIX, used_bytes

VALUE = b"x" * 20_000
# One more segment counts as 32 MiB, and snapshots are small here; so a quota in which a log has some room is:
QUOTA_BYTES = 40 << 20
FILE_BYTES = (1 << 20) + 100_000


class SmallDisks(ProcessCluster):
    """Nodes on disks with a quota that the test may change."""

    def module_of(self, name: str) -> str:
        return "tests.system.cluster.small_disk_node"


class NoSuccessor(SmallDisks):
    """Only n1 may lead."""

    def start(self, name: str) -> None:
        self.arguments = ["--disk-reserve-mib=0", f"--priority={int(name == 'n1')}"]
        super().start(name)


def set_quota(cluster: ProcessCluster, name: str, size_bytes: int) -> None:
    home = cluster.data_directory(name)
    draft = home.with_name(home.name + ".draft")
    draft.write_text(str(size_bytes))
    draft.rename(home.with_name(home.name + SUFFIX))


def small_disks(directory: Path, *more: str) -> SmallDisks:
    return SmallDisks(directory, arguments=["--disk-reserve-mib", "0", *more])


def fill(client: Client, prefix: str, most: int = 3000) -> list[str]:
    """Keys that were put until one was refused."""
    done: list[str] = []
    for number in range(most):
        key = f"{prefix}{number}"
        try:
            client.put(key, VALUE)
        except SpaceExceeded:
            return done
        done.append(key)
    raise AssertionError("the disk never filled up")


def test_puts_end_before_the_disk_does_and_begin_again_when_there_is_room(tmp_path: Path) -> None:
    with small_disks(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=10) as client:
        leader = cluster.wait_for_leader()
        follower = next(name for name in cluster.names if name != leader)
        client.put("/before", "1")
        set_quota(cluster, follower, QUOTA_BYTES)
        done = fill(client, "/fill/")
        assert len(done) > 10
        assert used_bytes(cluster.data_directory(follower)) < QUOTA_BYTES
        # What frees room, and what needs none, goes on.
        assert client.delete(done.pop()).deleted == 1
        found = client.get(done[0])
        assert found is not None and found.value == VALUE
        with Client(cluster.endpoints, timeout_seconds=10) as other:  # with a session of its own
            assert other.delete(done.pop()).deleted == 1
            with pytest.raises(SpaceExceeded, match=f"disk space on {follower}"):
                other.put("/more", "")
        status, own = cluster.status(leader), cluster.status(follower)
        assert status is not None and own is not None
        assert (status["space"], status["space_low"]) == ("ok", [follower])
        assert (own["space"], own["space_low"]) == ("low", [follower])
        assert 0 <= own["space_free_bytes"] < own["space_wanted_bytes"]

        for name in cluster.names:
            cluster.kill(name)
        for name in cluster.names:
            cluster.start(name)
        cluster.wait_for_leader()
        with Client(cluster.endpoints, timeout_seconds=10) as again:
            kept = {item.key.decode() for page in again.pages("/fill/") for item in page.items}
            assert kept == set(done)
            set_quota(cluster, follower, used_bytes(cluster.data_directory(follower)) + (4 << 20))
            cluster.wait_for("the alarm", lambda: _refuses(again))
            set_quota(cluster, follower, 1 << 40)
            cluster.wait_for("its end", lambda: not _refuses(again))


def _refuses(client: Client) -> bool:
    try:
        client.put("/again", "")
    except SpaceExceeded:
        return True
    return False


def test_deletes_alone_make_room_and_puts_go_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """By the log's length no snapshot falls due while puts are refused, and without one nothing is freed."""
    monkeypatch.setenv(SEGMENT_BYTES, str(4 << 20))
    with (
        small_disks(tmp_path, "--history-revisions", "10") as cluster,
        Client(cluster.endpoints, timeout_seconds=10) as client,
    ):
        leader = cluster.wait_for_leader()
        follower = next(name for name in cluster.names if name != leader)
        set_quota(cluster, follower, 32 << 20)
        done = fill(client, "/fill/")
        # With room for another segment, a smaller state alone would end the alarm, before any snapshot.
        cluster.pause(follower)
        files = (cluster.data_directory(follower) / "wal").iterdir()
        kept_bytes = sum(path.stat().st_size for path in files if path.name != DRAFT_NAME)
        set_quota(cluster, follower, min(32 << 20, kept_bytes + (3 << 20)))
        cluster.resume(follower)
        for key in done[5:]:
            client.delete(key)
        cluster.wait_for("room", lambda: not _refuses(client), 60.0)
        status = cluster.status(follower)
        assert status is not None and status["snapshot_index"] > len(done)
        assert used_bytes(cluster.data_directory(follower)) < 24 << 20
        assert {item.key.decode() for item in client.prefix("/fill/").items} == set(done[:5])
        client.put("/more", VALUE)


def test_a_disk_that_is_full_altogether_loses_nothing_and_the_others_go_on(tmp_path: Path) -> None:
    """Something else took the room: the node lives on its reserve for a while, ends with the code for it,
    and comes back when there is room."""
    with small_disks(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=20) as client:
        leader = cluster.wait_for_leader()
        victim = next(name for name in cluster.names if name != leader)
        done = [f"/a/{number}" for number in range(20)]
        for key in done:
            client.put(key, VALUE)
        set_quota(cluster, victim, 1)  # no room at all
        cluster.wait_for("the alarm", lambda: _refuses(client))
        for key in done[10:]:
            client.delete(key)
        cluster.kill(victim)
        cluster.start(victim)
        cluster.wait_until_caught_up(victim)
        set_quota(cluster, victim, 1 << 40)
        cluster.wait_for("its end", lambda: not _refuses(client))
        with Client([cluster.client_endpoints[victim]], timeout_seconds=20) as own:
            kept = {item.key.decode() for item in own.prefix("/a/", consistency="local").items}
        assert kept == set(done[:10])


def let_others_fill(cluster: ProcessCluster, name: str, left_bytes: int = 1) -> None:
    home = cluster.data_directory(name)
    home.with_name(home.name + CROWDED_SUFFIX).touch()
    set_quota(cluster, name, left_bytes)


@pytest.mark.parametrize("leads", [False, True])
def test_a_disk_that_others_filled_falls_behind_and_catches_up(tmp_path: Path, leads: bool) -> None:
    with small_disks(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        leader = cluster.wait_for_leader()
        victim = leader if leads else next(name for name in cluster.names if name != leader)
        let_others_fill(cluster, victim)
        for number in range(48):  # more than its segment and its reserve take
            client.put(f"/a/{number}", b"x" * 250_000)
        own, ahead = cluster.status(victim), cluster.status(cluster.wait_for_leader())
        assert own is not None and ahead is not None
        assert own["space"] == "low" and own["last_index"] < ahead["last_index"]
        assert ahead["space_low"] == []
        cluster.kill(victim)
        cluster.start(victim)
        client.put("/a/last", b"")
        cluster.wait_for("its report", lambda: (cluster.status(victim) or {}).get("space") == "low")
        set_quota(cluster, victim, 1 << 40)
        cluster.wait_until_caught_up(victim)
        with Client([cluster.client_endpoints[victim]], timeout_seconds=20) as near:
            assert near.get("/a/last", consistency="local") is not None


def test_a_disk_that_others_filled_keeps_its_room_for_deletes_if_it_is_needed(tmp_path: Path) -> None:
    with small_disks(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        leader = cluster.wait_for_leader()
        victim, other = (name for name in cluster.names if name != leader)
        client.put("/a", VALUE)
        let_others_fill(cluster, victim)
        cluster.kill(other)
        cluster.wait_for("the refusal", lambda: _refuses(client))
        assert client.delete("/a").deleted == 1
        cluster.start(other)
        cluster.wait_for("its end", lambda: not _refuses(client))


def test_a_disk_that_others_filled_keeps_its_last_room_until_it_is_needed(tmp_path: Path) -> None:
    with small_disks(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        leader = cluster.wait_for_leader()
        victim, other = (name for name in cluster.names if name != leader)
        let_others_fill(cluster, victim, 20 << 20)
        cluster.wait_for("its report", lambda: (cluster.status(victim) or {}).get("space") == "low")
        for _ in range(20):
            client.put("/a", b"x" * 250_000)
        own, ahead = cluster.status(victim), cluster.status(leader)
        assert own is not None and ahead is not None and own["last_index"] < ahead["last_index"] - 10
        cluster.kill(other)
        assert client.delete("/a").deleted == 1


def test_a_disk_that_others_filled_takes_the_change_of_members_that_needs_it(tmp_path: Path) -> None:
    with small_disks(tmp_path) as cluster:
        leader = cluster.wait_for_leader()
        victim, other = (name for name in cluster.names if name != leader)
        with Client([cluster.client_endpoints[leader]], timeout_seconds=30) as client:
            client.put("/a", VALUE)
            cluster.wait_until_caught_up(victim)
            let_others_fill(cluster, victim, 12 << 20)
            cluster.wait_for("its report", lambda: (cluster.status(victim) or {}).get("space") == "low")
            client.cluster.remove_member(other)
            assert client.delete("/a").deleted == 1


def test_a_disk_that_others_filled_takes_a_snapshot_that_fits(tmp_path: Path) -> None:
    with small_disks(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        leader = cluster.wait_for_leader()
        victim = next(name for name in cluster.names if name != leader)
        cluster.wait_for_storage_ids()
        cluster.kill(victim)
        for _ in range(20):
            revision = client.put("/a", b"").revision
        behind = (cluster.status(leader) or {})["last_index"]
        words = "--endpoints", cluster.client_endpoints[leader], "--timeout=30", "compact", str(revision)
        nodes = [f"--node={name}" for name in cluster.names if name != victim]
        subprocess.run([sys.executable, "-m", "kvstore.cli", *words, "--log", *nodes], cwd=ROOT, check=True)
        cluster.wait_for("a short log", lambda: (cluster.status(leader) or {})["log_first_index"] > behind)
        let_others_fill(cluster, victim, 30 << 20)
        cluster.start(victim)
        cluster.wait_until_caught_up(victim)


def test_a_leader_without_room_or_successor_is_overloaded_until_it_has_room(tmp_path: Path) -> None:
    with NoSuccessor(tmp_path) as cluster:
        assert cluster.wait_for_leader() == "n1"
        let_others_fill(cluster, "n1")
        with Client(cluster.endpoints, timeout_seconds=2) as client, pytest.raises(Overloaded):
            for _ in range(48):  # more than its segment and its reserve take
                with suppress(MaybeApplied):  # the machine is slow
                    client.put("/a", b"x" * 250_000)
        set_quota(cluster, "n1", 1 << 40)
        with Client(cluster.endpoints, timeout_seconds=30) as client:
            client.put("/a", b"x" * 250_000)


def test_a_write_that_fails_ends_the_process_and_nothing_is_acknowledged_after_it(tmp_path: Path) -> None:
    peer, endpoint, watch = (f"tcp://127.0.0.1:{port}" for port in free_ports(3))
    words = ["--name", "n1", "--data-dir", str(tmp_path / "n1"), "--cluster", f"n1={peer}"]
    command = [sys.executable, "-m", "kvstore.cli", "node", *words, "--client", endpoint, "--watch", watch]
    environment = {key: value for key, value in os.environ.items() if not key.startswith("ASSENT_")}
    environment["PYTHONPATH"] = str(ROOT)

    def start() -> subprocess.Popen[bytes]:
        with (tmp_path / "log").open("ab") as log:
            return subprocess.Popen(command, cwd=ROOT, env=environment, stderr=log)

    acknowledged, unknown = ["/first"], []
    node = start()
    try:
        with Client([endpoint], timeout_seconds=20) as client:
            client.put("/first", VALUE)
            # Only now, or the node could end at its reserve before it has served. A write beyond this size
            # fails with EFBIG, because Python ignores SIGXFSZ.
            resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (FILE_BYTES, FILE_BYTES))
            for key in map("/{}".format, range(400)):
                try:
                    client.put(key, VALUE, timeout_seconds=3)
                    acknowledged.append(key)
                except MaybeApplied, NotApplied:
                    unknown.append(key)
                    break
        assert node.wait(10) == exit_codes.DISK_FAILED
        said = (tmp_path / "log").read_text()
        assert "File too large" in said and "pwrite" in said
        assert len(unknown) == 1
    finally:
        node.kill()
        node.wait(10)
    node = start()
    try:
        with Client([endpoint], timeout_seconds=20) as client:
            kept = {item.key.decode() for item in client.prefix("/").items}
        assert set(acknowledged) <= kept <= {*acknowledged, *unknown}
    finally:
        node.terminate()
        assert node.wait(10) == exit_codes.OK
