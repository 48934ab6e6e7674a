"""The data directory of a node with seeds: its ticket, and data that is moved aside while the power may
fail."""

import shutil
from itertools import count
from pathlib import Path
from random import Random

import pytest

from kvstore.node.seeded.directory import FORMAT_VERSION, PendingIdentity, SeededDirectory, copies_aside
from kvstore.seeds.hello import Plan
from raft.disk import segment
from raft.disk.checksummed_json import encode_fields
from raft.disk.data_directory import DataDirectory, read_founding
from raft.disk.file_system import OsFiles
from raft.storage import DirectoryInUse, UnknownFormat, WrongDirectory
from tests.harness.draws import draws
from tests.unit.raft.disk.simulated import PowerLoss, SimulatedDisk

GOLDEN = Path(__file__).parents[4] / "promises/golden" / f"ticket-{FORMAT_VERSION}"
DATA = Path("/data")


def home(path: Path, files=None, seed: int = 1) -> SeededDirectory:
    return SeededDirectory(path, "n1", files or OsFiles(), Random(seed))


def with_data(path: Path, files=None) -> None:
    DataDirectory(path, f"{7:016x}", "n1", files, storage_id=f"{5:016x}").close()


def below(disk: SimulatedDisk, folder: Path) -> dict[Path, bytes]:
    return {
        path.relative_to(folder): data for path, data in disk.contents().items() if folder in path.parents
    }


def test_the_ticket_of_each_version_is_read(tmp_path):
    shutil.copy(GOLDEN, tmp_path / "ticket")
    found = home(tmp_path)
    assert not found.prepare()
    assert found.pending == PendingIdentity(11, Plan(2, 77, ("n1", "n2"), (11, 12)))
    found.promise(found.pending.promise)
    found.unlock()
    assert (tmp_path / "ticket").read_bytes() == GOLDEN.read_bytes()


@pytest.mark.parametrize("seed", draws(range(4)))
def test_a_loss_of_power_at_any_call_loses_no_data_and_uses_the_ticket_once(seed):
    for calls in count():
        disk = SimulatedDisk()
        with_data(DATA, disk)
        before = {path: data for path, data in below(disk, DATA).items() if path.name != "lock"}
        first = home(DATA, disk)
        first.prepare()
        first.note_damage()
        offered = first.pending.storage_id
        disk.fail_at(calls, PowerLoss())
        try:
            first.begin_again(7, {})
            break
        except PowerLoss:
            disk.lose_power(Random(seed * 1000 + calls))
        again = home(DATA, disk, seed=2)
        if not again.prepare() or int(read_founding(DATA, disk).storage_id, 16) != offered:
            again.note_damage()
            again.begin_again(7, {})
        assert int(read_founding(DATA, disk).storage_id, 16) == offered
        assert below(disk, DATA / "aside" / "first") == before
        assert not below(disk, DATA / "aside" / "last") and DATA / "ticket" not in disk.contents()
    assert calls > 40


def test_files_of_others_stay_where_they_are(tmp_path):
    with_data(tmp_path)
    (tmp_path / "notes.txt").write_text("mine")
    found = home(tmp_path)
    assert found.prepare() and found.note_damage() == (7, 5)
    found.begin_again(7, {})
    assert (tmp_path / "notes.txt").exists() and copies_aside(tmp_path) == [str(tmp_path / "aside" / "first")]
    shutil.rmtree(tmp_path / "aside")
    assert copies_aside(tmp_path) == []


def test_a_directory_of_another_program_or_process_is_refused(tmp_path):
    (tmp_path / "notes.txt").touch()
    with pytest.raises(WrongDirectory):
        home(tmp_path).prepare()
    assert [path.name for path in tmp_path.iterdir()] == ["notes.txt"]
    first = home(tmp_path / "own")
    first.prepare()
    with pytest.raises(DirectoryInUse):
        home(tmp_path / "own").prepare()
    first.unlock()


def test_damaged_data_has_an_owner_only_if_it_is_this_nodes_and_of_a_known_format(tmp_path, monkeypatch):
    with_data(tmp_path)
    (tmp_path / "identity").write_text("damaged")
    assert home(tmp_path).owner() == (7, 0)
    assert SeededDirectory(tmp_path, "n2", OsFiles(), Random(1)).owner() is None
    monkeypatch.setattr(segment, "FORMAT_VERSION", segment.FORMAT_VERSION - 1)
    assert home(tmp_path).owner() is None


def test_a_ticket_of_a_later_version_is_refused(tmp_path):
    (tmp_path / "ticket").write_bytes(encode_fields({"format": FORMAT_VERSION + 1}))
    found = home(tmp_path)
    with pytest.raises(UnknownFormat):
        found.prepare()
    found.unlock()
