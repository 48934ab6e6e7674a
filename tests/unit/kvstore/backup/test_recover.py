"""`assent cluster recover`: a survivor becomes a new cluster in place, whatever interrupts it.

The logs have entry 1, which is none of the store's, and then a put of /key/N at each index N.
"""

import errno
import json
import os
import pty
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kvstore.backup.recover import Recovery
from kvstore.backup.salvage import Remains, Salvaged
from kvstore.cli import exit_codes
from kvstore.client import Client
from kvstore.protocol.member_notes import Note, with_note
from raft.disk.data_directory import DataDirectory, read_founding
from raft.disk.fence_mark_file import FileFence
from raft.disk.file_system import OsFiles
from raft.disk.inspection import Inspection
from raft.fence_mark import FenceMark
from raft.storage import DirectoryInUse, StorageFailed, WrongDirectory
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.promises.golden.left_cluster import LeftCluster
from tests.unit.kvstore.backup.damaged import ENTRIES, flip, make_directory, segments_in
from tests.unit.kvstore.backup.salvaged import contents, run

MEMBERS = {f"n{number}": f"tcp://127.0.0.1:{number}" for number in (1, 2, 3)}
KEYS = ENTRIES - 1


@pytest.fixture
def path(tmp_path: Path) -> Path:
    make_directory(tmp_path / "n1", MEMBERS)
    return tmp_path / "n1"


def recover(path: Path, *words: str, expect: int = 0) -> dict:
    return json.loads(run("-w", "json", "cluster", "recover", path, *words, expect=expect).stdout)


def state_of(path: Path) -> Salvaged:
    with closing(Inspection(path)) as inspection:
        assert inspection.report().refusal is None
        return Remains(inspection).found


def data(path: Path) -> dict[str, bytes]:
    """Without what a recovery that changes nothing may leave."""
    return {
        name: it for name, it in contents(path).items() if not name.startswith(("lock", "recovering.tmp"))
    }


def test_a_dry_run_tells_what_is_there_and_changes_nothing(path: Path) -> None:
    before = contents(path)
    answer = recover(path, "--dry-run", "--yes")
    found = answer["found"]
    assert (answer["recovered"], contents(path)) == (None, before)
    assert (found["role"], found["voters"], found["peer"]) == ("voter", list(MEMBERS), MEMBERS["n1"])
    assert (found["term"], found["index"], found["keys"], found["time_ms"]) == (2, ENTRIES, KEYS, None)
    assert found["committed_revision"] == found["revision"] - 1
    assert (found["damages"], found["fenced"]) == ([], None)


@pytest.mark.parametrize("is_marked", [False, True])
def test_data_that_needs_keys_still_does_afterwards(path: Path, is_marked: bool) -> None:
    if is_marked:
        (path / "wal" / "encrypted").touch()
    recover(path, "--yes")
    assert (path / "wal" / "encrypted").exists() == is_marked


def test_without_a_terminal_it_wants_yes(path: Path) -> None:
    before = data(path)
    assert "--yes" in run("cluster", "recover", path, expect=exit_codes.USAGE).stderr
    assert data(path) == before


@pytest.mark.nightly
@pytest.mark.parametrize(("answer", "code"), [(b"y\n", 0), (b"\n", 1)])
def test_a_terminal_is_asked(path: Path, answer: bytes, code: int) -> None:
    ours, theirs = pty.openpty()
    os.write(ours, answer)
    command = [sys.executable, "-m", "kvstore.cli", "cluster", "recover", path]
    done = subprocess.run(command, stdin=theirs, stdout=theirs, stderr=theirs, cwd=ROOT, timeout=60)
    os.close(ours)
    os.close(theirs)
    assert (done.returncode, len(list(path.glob("before-recovery-*")))) == (code, 1 - code)


def test_the_old_state_is_kept_and_each_copy_becomes_another_cluster(path: Path, tmp_path: Path) -> None:
    before, copy = data(path), shutil.copytree(path, tmp_path / "copy")
    one, other = recover(path, "--yes"), recover(copy, "--yes")["recovered"]
    assert len({one["found"]["cluster_id"], one["recovered"]["cluster_id"], other["cluster_id"]}) == 3
    assert contents(Path(one["recovered"]["old_state"])) == before
    assert (state_of(path).keys, state_of(path).cluster_id) == (KEYS, one["recovered"]["cluster_id"])


def test_the_peer_endpoint_is_told_without_the_note_of_a_cluster_with_seeds(tmp_path: Path) -> None:
    make_directory(tmp_path / "n1", {name: with_note(at, Note(voters=3)) for name, at in MEMBERS.items()})
    assert "#" not in recover(tmp_path / "n1", "--yes")["recovered"]["peer"]


def test_a_wrong_peer_endpoint_is_corrected_by_another_recovery(path: Path) -> None:
    assert recover(path, "--yes", "--peer", "tcp://127.0.0.1:9")["recovered"]["peer"] == "tcp://127.0.0.1:9"
    again = recover(path, "--yes", "--peer", "tcp://127.0.0.1:8")
    assert (again["found"]["voters"], again["found"]["keys"]) == (["n1"], KEYS)
    assert again["recovered"]["peer"] == "tcp://127.0.0.1:8"


@pytest.mark.parametrize("peer", ["", "10.0.0.1", "tcp://0.0.0.0:7101", "tcp://a:1,n2=tcp://b:1"])
def test_a_peer_endpoint_that_nobody_can_use_is_refused(path: Path, peer: str) -> None:
    assert (
        "--peer" in run("cluster", "recover", path, "--yes", "--peer", peer, expect=exit_codes.USAGE).stderr
    )


def test_damage_and_a_fence_are_told_and_stay_with_the_old_state(path: Path) -> None:
    FileFence(path, OsFiles()).put_up(FenceMark(7, 1, 2, "it differs", False))
    flip(segments_in(path)[2], 700)
    (path / "identity").write_bytes(b"garbage")
    assert "--peer" in run("cluster", "recover", path, "--yes", expect=exit_codes.USAGE).stderr
    shown = run("cluster", "recover", path, "--yes", "--peer", MEMBERS["n1"]).stdout
    assert "it differs" in shown and "0000000003.wal" in shown and "identity" in shown
    state = state_of(path)
    assert (state.fenced, state.damages) == (None, []) and 0 < state.keys < KEYS


def test_what_is_no_data_directory_is_left_alone(path: Path, tmp_path: Path) -> None:
    for wrong in (tmp_path, path / "wal"):
        before = contents(wrong)
        run("cluster", "recover", wrong, "--yes", expect=exit_codes.DATA_DIRECTORY)
        assert contents(wrong) == before
    (path / "wal").symlink_to((path / "wal").rename(tmp_path / "elsewhere"))
    assert "salvage" in run("cluster", "recover", path, "--yes", expect=exit_codes.DATA_DIRECTORY).stderr


def test_neither_a_node_nor_another_recovery_begins_while_a_person_thinks(path: Path) -> None:
    with closing(Recovery(path)) as recovery:
        found = recovery.look().state
        with pytest.raises(DirectoryInUse):
            DataDirectory(path, found.cluster_id, found.node)
        run("cluster", "recover", path, "--yes", expect=exit_codes.DATA_DIRECTORY)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root makes files for others")
@pytest.mark.parametrize("top", [61234, 0], ids=["the node's directory", "root's volume"])
def test_what_root_makes_belongs_to_the_user_of_the_node(path: Path, top: int) -> None:
    for each in path.rglob("*"):
        os.chown(each, 61234, 61235)
    os.chown(path, top, 61235)
    recover(path, "--yes")
    assert {(each.stat().st_uid, each.stat().st_gid) for each in path.rglob("*")} == {(61234, 61235)}


@pytest.mark.nightly
def test_a_voter_of_priority_0_serves_with_its_old_settings(tmp_path: Path) -> None:
    cluster = ProcessCluster(tmp_path, 1, absent=2, arguments=["--priority", "0"])
    path = cluster.data_directory("n1")
    make_directory(path, cluster.peer_endpoints)
    old = recover(path, "--yes")["found"]
    cluster.start("n1")
    try:
        with Client(cluster.endpoints, timeout_seconds=30) as client:
            assert client.put("/new", "").revision > 10**12 > old["revision"]
            assert client.get(f"/key/{ENTRIES}") is not None
        for words in (["--yes"], ["--dry-run"]):
            refusal = run("cluster", "recover", path, *words, expect=exit_codes.DATA_DIRECTORY).stderr
            assert f"process {cluster.pid('n1')}" in refusal
    finally:
        cluster.stop()


@pytest.mark.nightly
def test_the_directory_of_an_earlier_release_is_recovered_with_its_users(tmp_path: Path) -> None:
    cluster = LeftCluster(tmp_path, "0.3.0")
    old = recover(cluster.data_directory("n1"), "--yes", "--peer", cluster.peer_endpoints["n1"])["found"]
    with cluster, cluster.client("web") as web, cluster.client("root") as root:
        assert web.put("/app/now", "").revision > 10**12 > old["revision"]
        assert root.get("/counter") is not None


# ---------------------------------------------------------------- interruptions


class Death(BaseException):
    """The process has ended: none of its later calls has an effect."""


class Disk:
    """Fails a call that changes the real file system, and knows what a loss of power would take back.

    That is the content of a file before its sync, and a rename before the syncs of both directories.
    """

    CALLS = ("mkdir", "rmdir", "unlink", "rename", "fsync", "fdatasync", "pwrite")

    def __init__(self, patch: pytest.MonkeyPatch, root: Path, number: int, failure: BaseException) -> None:
        self.root, self.left, self.failure = root, number, failure
        self.renames: list[tuple[Path, Path, set[int]]] = []
        self.unsynced: set[int] = set()
        for name in self.CALLS:
            patch.setattr(os, name, self._wrapped(name, getattr(os, name)))
        patch.setattr(OsFiles, "pwrite", staticmethod(os.pwrite))

    def _wrapped(self, name, call):
        def wrapped(*arguments, **others):
            self.left -= 1
            if self.left == -1 or (self.left < 0 and isinstance(self.failure, Death)):
                raise self.failure
            if name == "rename":
                call(*arguments, **others)
                arguments = [self._whole(each, others.get("src_dir_fd")) for each in arguments]
                return self.renames.append((*arguments, {each.parent.stat().st_ino for each in arguments}))
            if name == "pwrite":
                self.unsynced.add(os.fstat(arguments[0]).st_ino)
            if name.endswith("sync"):
                for waiting in (self.unsynced, *(parents for _, _, parents in self.renames)):
                    waiting.discard(os.fstat(arguments[0]).st_ino)
                return None
            return call(*arguments, **others)

        return wrapped

    def _whole(self, name: Path, directory: int | None) -> Path:
        if directory is None:
            return name
        folders = self.root, *self.root.rglob("*")
        return next(each for each in folders if os.path.samestat(each.stat(), os.fstat(directory))) / name

    def lose_power(self, path: Path) -> None:
        """The oldest rename that is not durable is lost, while later ones have come through."""
        for source, target, parents in self.renames:
            if parents and target.exists() and source.parent.exists() and not source.exists():
                target.rename(source)
                break
        for file in path.rglob("*"):
            if file.is_file() and file.stat().st_ino in self.unsynced:
                file.write_bytes(b"")


def attempt(path: Path) -> None:
    with closing(Recovery(path)) as recovery:
        recovery.carry_out(recovery.look().peer)


@pytest.mark.nightly
@pytest.mark.parametrize("fault", ["killed", "no power", "full"])
def test_an_interruption_at_any_call_leaves_one_state_or_a_refusal(
    path: Path, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gc.collect", lambda: 0)  # it would take most of the time
    old, before, seen = state_of(path), data(path), set()
    for number in range(1000):
        copy = shutil.copytree(path, path.with_name("copy"))
        failure = OSError(errno.ENOSPC, "No space left on device") if fault == "full" else Death()
        is_done = False
        with pytest.MonkeyPatch.context() as patch:
            disk = Disk(patch, copy, number, failure)
            try:
                attempt(copy)
                is_done = True
            except Death:
                pass
            except StorageFailed as error:
                assert "repeat the command" in str(error)
                assert "Nothing was changed" not in str(error) or contents(copy).keys() == {*before, "lock"}
        if fault == "no power":
            disk.lose_power(copy)
        outcome = start_on(copy, old)
        seen.add(outcome)
        assert outcome == "new" or not is_done
        assert outcome != "old" or data(copy) == before
        if outcome != "new":
            assert (recover(copy, "--yes")["found"] is None) == (outcome == "refused")
        [kept] = copy.glob("before-recovery-*")
        assert (start_on(copy, old), state_of(copy).keys, contents(kept)) == ("new", KEYS, before)
        assert {each.name for each in copy.iterdir()} == {"identity", "lock", "wal", kept.name}
        shutil.rmtree(copy)
        if disk.left >= 0:
            assert seen == {"old", "refused", "new"}
            return
    raise AssertionError("it never came to its end")


def start_on(path: Path, old: Salvaged) -> str:
    """Opens the directory as a node does, and tells which cluster that would be in."""
    try:
        founding = read_founding(path)
    except WrongDirectory as refusal:
        assert "assent cluster recover" in str(refusal)
        with pytest.raises(WrongDirectory, match="assent cluster recover"):
            DataDirectory(path, old.cluster_id, old.node)
        return "refused"
    DataDirectory(path, founding.cluster_id, old.node).close()
    return "old" if founding.cluster_id == old.cluster_id else "new"
