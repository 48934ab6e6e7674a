"""A reserve without blocks reserves nothing."""

from raft.disk.file_system import FailStop, OsFiles
from raft.disk.preallocation import RESERVE_NAME, Reserve


def test_a_reserve_is_filled_again_after_a_sparse_copy(tmp_path):
    with (tmp_path / RESERVE_NAME).open("wb") as file:
        file.truncate(1 << 20)
    reserve = Reserve(tmp_path, FailStop(OsFiles()), 1 << 20, 256 << 10)
    reserve.load()
    assert not reserve.is_whole
    for _ in range(5):
        reserve.fill()
    assert reserve.is_whole
