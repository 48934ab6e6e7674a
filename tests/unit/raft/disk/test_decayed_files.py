"""Every small file of a data directory, with each of its bits flipped, and cut off at each of its bytes.

What comes of it is a refusal that says which file and what to do, or no harm at all; never something else
that is believed, and never an error that nobody thought of.
"""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raft.disk.data_directory import DataDirectory, Founding, read_founding, read_identity
from raft.disk.fence_mark_file import UNREADABLE
from raft.disk.file_system import OsFiles
from raft.fence_mark import FenceMark
from raft.storage import REPLACE_THE_MEMBER, DamagedIdentity, DirectoryInUse, WrongDirectory

GOLDEN = Path(__file__).resolve().parents[3] / "promises/golden"
CLUSTER, NODE = "golden", "n1"
STORAGE = "00112233445566778899aabbccddeeff"
MEMBERS = {f"n{number}": f"tcp://127.0.0.1:{7100 + number}" for number in (1, 2, 3)}


class Unsynced(OsFiles):
    """Thousands of starts on one directory need not wait for a disk."""

    __slots__ = ()

    def fsync_directory(self, path: Path) -> None:
        pass

    def fdatasync(self, descriptor: int) -> None:
        pass


def decayed(data: bytes) -> Iterator[bytes]:
    """Every flipped bit, every cut, and something behind the end."""
    for place in range(len(data)):
        for bit in range(8):
            yield data[:place] + bytes([data[place] ^ 1 << bit]) + data[place + 1 :]
    for length in range(len(data)):
        yield data[:length]
    yield from (data + more for more in (b"\0", b" ", b"\n", b"{}", data))


@pytest.fixture
def home(tmp_path: Path) -> Path:
    open_directory(tmp_path / "data").close()
    return tmp_path / "data"


def open_directory(path: Path) -> DataDirectory:
    return DataDirectory(path, CLUSTER, NODE, Unsynced(), storage_id=STORAGE, members=MEMBERS)


@pytest.mark.nightly
def test_no_bit_of_an_identity_flips_unnoticed(home: Path) -> None:
    """Whoever looks at it refuses, and nothing in the directory changes."""
    path = home / "identity"
    whole = path.read_bytes()
    assert whole == (GOLDEN / "identity-3").read_bytes()
    for data in decayed(whole):
        path.write_bytes(data)
        for look in (open_directory, read_founding, lambda home: read_identity(home, OsFiles())):
            with pytest.raises(DamagedIdentity) as caught:
                look(home)
            said = str(caught.value)
            assert said.startswith(f"{path} is damaged: ") and REPLACE_THE_MEMBER in said, data
        assert path.read_bytes() == data
    assert sorted(file.name for file in home.iterdir()) == ["identity", "lock", "wal"]


@pytest.mark.nightly
def test_a_fence_stands_whatever_becomes_of_its_bits(home: Path) -> None:
    """The reason is repeated as it was written, or not at all. A mark of version 1 stands, too."""
    without_a_checksum = b'{"format": 1, "index": 5, "own": "0000000000000001"}\n'
    for data in [*decayed((GOLDEN / "fenced-2").read_bytes()), without_a_checksum]:
        (home / "fenced").write_bytes(data)
        with closing(open_directory(home)) as directory:
            assert directory.fence().mark == FenceMark(0, 0, 0, UNREADABLE, True), data


def test_whatever_is_in_the_lock_it_is_held_or_not(home: Path) -> None:
    path = home / "lock"
    for data in [*decayed(path.read_bytes()), b"9" * 5000, b"-1", "٣".encode()]:
        path.write_bytes(data)
        with closing(open_directory(home)):
            path.write_bytes(data)
            with pytest.raises(DirectoryInUse, match=r"in use by (another process|process \d+)\. Stop"):
                open_directory(home)


@pytest.mark.nightly
@pytest.mark.parametrize("name", ["identity.tmp", "fenced.tmp", "restoring"])
def test_what_a_step_that_broke_off_left_behind_is_of_no_meaning(home: Path, name: str) -> None:
    for data in decayed((GOLDEN / "identity-2").read_bytes()[:40]):
        (home / name).write_bytes(data)
        with closing(open_directory(home)) as directory:
            assert directory.founding == Founding(CLUSTER, STORAGE, MEMBERS)
            assert directory.fence().mark is None


def test_a_directory_in_the_making_is_one_whatever_is_in_the_file_that_says_so(home: Path) -> None:
    (home / "identity").unlink()
    for data in (b"", b"\0", b"{}\n", b"\xff" * 600):
        (home / "restoring").write_bytes(data)
        with pytest.raises(WrongDirectory, match="restoring"):
            open_directory(home)
