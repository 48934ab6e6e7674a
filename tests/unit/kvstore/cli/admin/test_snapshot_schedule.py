"""snapshot schedule: what is kept, what a failure leaves, and what a monitor and the exit code tell."""

import gc
import os
import signal
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner, Result

from kvstore.archive.rotation import Rotation
from kvstore.backup.backup_file import BackupRefused, reading
from kvstore.cli import cli, exit_codes
from kvstore.cli.admin import snapshot_schedule
from kvstore.cli.admin.snapshot_folder import LAST_GOOD_NAME, UNTRIED_NAME, SnapshotFolder
from kvstore.errors import Unreachable
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.entries import SnapshotMeta
from raft.disk.snapshot_files import SnapshotHeader
from raft.storage import StorageError, StorageFailed
from tests.harness.file_calls import FileCalls
from tests.unit.kvstore.cli.snapshot_source import Source
from tests.unit.kvstore.client.snapshot_nodes import CONTENT, Nodes, cluster_of

BEGIN = datetime(2026, 12, 24, 4, 45, 30, 999, tzinfo=UTC)  # a Thursday
HOUR, DAY = timedelta(hours=1), timedelta(days=1)


def save(file: Path) -> None:
    cluster_of(Nodes()).save_snapshot(file, overwrite=True)


def save_unusable(file: Path) -> None:
    """An intact file that no node could start from."""
    cluster_of(Nodes(CONTENT[:-3])).save_snapshot(file, overwrite=True)


def saved(folder: Path) -> list[str]:
    return sorted(path.name.removeprefix("assent-") for path in folder.glob("assent-*"))


def test_names_sort_by_time_and_each_file_can_be_restored(tmp_path: Path) -> None:
    with SnapshotFolder(tmp_path, Rotation(9, 0, 0)) as folder:
        files = [folder.take(save, BEGIN + number * 10 * HOUR)[0] for number in range(3)]
    assert files == sorted(tmp_path.glob("assent-*"))
    assert files[0].name == "assent-20261224T044530Z"
    for file in files:
        with reading(file) as reader:
            assert reader.meta.index == 5
    assert {path.name for path in tmp_path.iterdir()} == {*(file.name for file in files), LAST_GOOD_NAME}


def test_the_newest_and_the_last_of_each_day_and_week_are_kept(tmp_path: Path) -> None:
    """After two weeks with one each six hours, from Thursday 04:45 on."""
    with SnapshotFolder(tmp_path, Rotation(2, 3, 2)) as folder:
        for number in range(4 * 14):
            folder.take(save, BEGIN + number * 6 * HOUR)
    assert saved(tmp_path) == [
        "20270103T224530Z",  # Sunday: the last of its week
        "20270104T224530Z",
        "20270105T224530Z",
        "20270106T164530Z",
        "20270106T224530Z",
    ]


def test_nothing_is_deleted_before_a_newer_one_was_restored(tmp_path: Path) -> None:
    with SnapshotFolder(tmp_path, Rotation(1, 0, 0)) as folder:
        folder.take(save, BEGIN)
        told = (tmp_path / LAST_GOOD_NAME).read_text()
        for number in (1, 2):
            with pytest.raises(StorageError, match="cannot restore it"):
                folder.take(save_unusable, BEGIN + number * HOUR)
            assert saved(tmp_path) == ["20261224T044530Z"] and (tmp_path / UNTRIED_NAME).exists()
        assert (tmp_path / LAST_GOOD_NAME).read_text() == told
        folder.take(save, BEGIN + 3 * HOUR)
    assert saved(tmp_path) == ["20261224T074530Z"] and not (tmp_path / UNTRIED_NAME).exists()


def test_files_of_others_and_of_a_clock_that_was_wrong_stay(tmp_path: Path) -> None:
    kept = ["assent-2026", "assent-20261224T4Z", "assent-20261224T044530Z.old", "assent-20991224T044530Z"]
    for name in kept:
        (tmp_path / name).write_text("mine")
    with SnapshotFolder(tmp_path, Rotation(1, 0, 0)) as folder:
        for number in range(2):
            folder.take(save, BEGIN + number * DAY)
    assert {path.name for path in tmp_path.glob("assent-*")} == {*kept, "assent-20261225T044530Z"}


def test_a_monitor_reads_when_the_last_good_one_was_taken(tmp_path: Path, monkeypatch) -> None:
    file_calls = FileCalls(monkeypatch)
    with SnapshotFolder(tmp_path, Rotation(1, 0, 0)) as folder:
        folder.take(save, BEGIN)
    *comments, line = (tmp_path / LAST_GOOD_NAME).read_text().splitlines()
    assert file_calls.survives(tmp_path / LAST_GOOD_NAME)
    assert all(comment.startswith("# ") for comment in comments)
    assert line == f"assent_snapshot_last_good_timestamp_seconds {int(BEGIN.timestamp())}"


def test_other_users_can_read_only_the_file_for_monitors(tmp_path: Path) -> None:
    before = os.umask(0o022)
    try:
        with SnapshotFolder(tmp_path, Rotation(1, 0, 0)) as folder:
            file, _ = folder.take(save, BEGIN)
    finally:
        os.umask(before)
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.iterdir()}
    assert modes == {file.name: 0o600, LAST_GOOD_NAME: 0o644}


def test_a_snapshot_gets_its_name_without_a_second_copy(tmp_path: Path) -> None:
    def save_and_look(untried: Path) -> os.stat_result:
        save(untried)
        return untried.stat()

    with SnapshotFolder(tmp_path, Rotation(1, 0, 0)) as folder:
        file, written = folder.take(save_and_look, BEGIN)
    assert os.path.samestat(file.stat(), written)


def test_two_commands_do_not_share_a_folder(tmp_path: Path) -> None:
    first, second = (SnapshotFolder(tmp_path, Rotation(1, 0, 0)) for _ in range(2))
    with first, pytest.raises(BackupRefused, match="in use by another"):
        second.__enter__()
    with second:
        pass


def test_no_store_of_a_trial_stays_in_memory(tmp_path: Path) -> None:
    def stores():
        return sum(type(each) is StoreMachine for each in gc.get_objects())

    with SnapshotFolder(tmp_path, Rotation(1, 0, 0)) as folder:
        gc.collect()
        gc.disable()
        try:
            before = stores()
            folder.take(save, BEGIN)
            assert stores() == before
        finally:
            gc.enable()


def test_a_disk_without_room_for_the_trial_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object, **__: object) -> None:
        raise OSError(28, "No space left on device", "/tmp/assent-trial-1")

    monkeypatch.setattr("kvstore.cli.admin.snapshot_folder.TemporaryDirectory", full)
    with SnapshotFolder(tmp_path, Rotation(1, 0, 0)) as folder, pytest.raises(StorageFailed) as failure:
        folder.take(save, BEGIN)
    assert "No space left on device: '/tmp/assent-trial-1'" in str(failure.value)
    assert "Check the free space" in str(failure.value)


# ---------------------------------------------------------------- on the command line


def run(*words: str, source: Source | None = None) -> Result:
    return CliRunner().invoke(cli, ["snapshot", "schedule", *words], obj=source or Source())


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[float]]:
    """How long the command waits after each of six tries. Then it gets a signal. No time passes."""
    found: list[float] = []

    def sleep(seconds: float) -> None:
        found.append(seconds)
        if len(found) == 6:
            signal.raise_signal(signal.SIGTERM)

    before = signal.getsignal(signal.SIGTERM)
    monkeypatch.setattr(snapshot_schedule, "time", SimpleNamespace(sleep=sleep, monotonic=lambda: 5.0))
    yield found
    signal.signal(signal.SIGTERM, before)


def test_one_snapshot_is_saved_and_told(tmp_path: Path) -> None:
    result = run(str(tmp_path), "--once")
    [file] = tmp_path.glob("assent-*")
    assert result.exit_code == 0 and result.stderr == f"assent: the backups in {tmp_path} are not encrypted\n"
    assert result.stdout == f"saved 5 keys at revision 6 to {file}\n"


def test_a_failure_of_a_single_one_is_the_exit_code(tmp_path: Path) -> None:
    source = Source()
    source.nodes.fault = lambda *_: Unreachable(("tcp://a:1",))
    result = run(str(tmp_path), "--once", source=source)
    assert result.exit_code == exit_codes.UNREACHABLE and result.stderr.startswith("assent: ")
    assert list(tmp_path.iterdir()) == []


def test_one_cluster_keeps_no_backup_of_another(tmp_path: Path) -> None:
    former = tmp_path / "assent-20200101T000000Z"
    former.write_bytes(SnapshotHeader("another", 1, SnapshotMeta(1, 1, b"", 0, 0)).encode())
    result = run(str(tmp_path), "--once", "--one-cluster", "--keep", "1")
    assert result.exit_code == 11 and "of the cluster another" in result.stderr
    assert [*tmp_path.glob("assent-*")] == [former] and not (tmp_path / LAST_GOOD_NAME).exists()
    assert run(str(tmp_path), "--once").exit_code == 0


def test_one_cluster_begins_in_an_empty_folder_and_goes_on(tmp_path: Path) -> None:
    assert [run(str(tmp_path), "--once", "--one-cluster").exit_code for _ in range(2)] == [0, 0]


def test_it_goes_on_until_a_signal(tmp_path: Path, pauses: list[float]) -> None:
    result = run(str(tmp_path), "--every", "30m")
    assert (result.exit_code, pauses) == (0, [1800.0] * 6)
    assert result.stdout.count("saved 5 keys") == 6


@pytest.mark.parametrize(("every", "seconds"), [("90", 90), ("1h30m", 5400), ("1w", 604_800)])
def test_it_takes_bare_seconds_and_the_durations_of_other_options(
    tmp_path: Path, pauses: list[float], every: str, seconds: int
) -> None:
    result = run(str(tmp_path), "--every", every)
    assert (result.exit_code, pauses) == (0, [seconds] * 6)


def test_after_a_failure_the_next_try_comes_sooner_and_the_exit_code_tells(
    tmp_path: Path, pauses: list[float]
) -> None:
    source = Source()
    source.nodes = Nodes(CONTENT[:-3])
    source.cluster = cluster_of(source.nodes)
    result = run(str(tmp_path), "--every", "10m", source=source)
    assert pauses == [60.0, 120.0, 240.0, 480.0, 600.0, 600.0]
    assert result.exit_code == exit_codes.CORRUPT
    assert result.stderr.count("cannot restore it") == 6 and "the next try is in 60 s" in result.stderr


@pytest.mark.parametrize(
    "words",
    [
        ["--every", "soon"],
        ["--every", "0m"],
        ["--every", "-1h"],
        ["--every", "1y"],
        ["--every", "1hm"],
        ["--every", "9" * 5000],
        ["--keep", "0"],
        ["--keep-daily", "-1"],
    ],
    ids=lambda words: " ".join(words)[:20],
)
def test_bad_input_is_wrong_usage(tmp_path: Path, words: list[str]) -> None:
    result = run(str(tmp_path), *words)
    assert result.exit_code == exit_codes.USAGE and words[0] in result.stderr


def test_a_folder_that_is_not_there_is_not_made(tmp_path: Path) -> None:
    """The disk for the backups may not be mounted."""
    result = run(str(tmp_path / "disk"), "--once")
    assert result.exit_code == exit_codes.USAGE and not (tmp_path / "disk").exists()


def test_an_encrypted_one_that_cannot_be_restored_gets_no_name(tmp_path: Path) -> None:
    CliRunner().invoke(cli, ["snapshot", "new-key", key := str(tmp_path / "key")], obj=Source())
    source = Source()
    source.cluster = cluster_of(Nodes(CONTENT[:-3]))
    result = run(str(tmp_path), "--once", "--encryption-key", key, source=source)
    assert result.exit_code == exit_codes.CORRUPT and saved(tmp_path) == []
    assert f"{tmp_path / UNTRIED_NAME} is whole" in result.stderr and "takes a new one" in result.stderr


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_folder_has_either_plain_or_encrypted_backups(tmp_path: Path, is_encrypted: bool) -> None:
    def run(*words: object) -> Result:
        return CliRunner().invoke(cli, ["snapshot", *map(str, words)], obj=Source())

    run("new-key", key := tmp_path / "key")
    own, other = (key, "") if is_encrypted else ("", key)
    assert run("schedule", tmp_path, "--once", "--encryption-key", own).exit_code == 0
    assert run("schedule", tmp_path, "--once", "--encryption-key", other).exit_code == exit_codes.USAGE
    assert run("save", tmp_path / "single", "--encryption-key", own).exit_code == 0
    [scheduled] = tmp_path.glob("assent-*")
    for file in (scheduled, tmp_path / "single"):
        assert run("inspect", file, "--encryption-key", own).exit_code == 0
        assert run("inspect", file, "--encryption-key", other).exit_code == exit_codes.USAGE


def test_a_monitor_learns_that_none_was_ever_taken(tmp_path: Path, pauses: list[float]) -> None:
    failing, told = Source(), tmp_path / LAST_GOOD_NAME
    failing.nodes.fault = lambda *_: Unreachable(("tcp://a:1",))
    run(str(tmp_path), source=failing)
    assert told.read_text().endswith("_seconds 0\n") and told.stat().st_mtime == 0
    assert run(str(tmp_path), "--once").exit_code == 0
    good = told.read_text()
    pauses.clear()
    run(str(tmp_path), source=failing)
    assert told.read_text() == good and not good.endswith("_seconds 0\n")
