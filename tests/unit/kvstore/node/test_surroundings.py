"""A node in surroundings that are unusual and legitimate: it serves there as anywhere else."""

import fcntl
import mmap
import os
import resource
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvstore.cli import exit_codes
from kvstore.client import Client
from kvstore.process.memory import use_large_pages
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import FailStop, OsFiles
from raft.storage import FileTooLarge
from tests.unit.kvstore.cli.node_process import ROOT, WAIT_SECONDS, Node

NOBODY = 65534


@contextmanager
def started(
    node: Node, *before: str, standard_error: int = subprocess.DEVNULL
) -> Iterator[subprocess.Popen[bytes]]:
    """A node whose command line follows other words."""
    words: Sequence[str] = [word for pair in node.flags.items() for word in pair]
    process = subprocess.Popen(
        [*before, sys.executable, "-m", "kvstore.cli", "node", *words],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.DEVNULL,
        stderr=standard_error,
    )
    try:
        yield process
    finally:
        process.kill()
        process.wait(WAIT_SECONDS)


def check_that_it_serves(node: Node, value: str) -> None:
    with Client(node.client, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/a", value)
        found = client.get("/a")
    assert found is not None and found.value == value.encode()


def test_a_node_serves_where_it_may_not_ask_for_the_network_interfaces(tmp_path: Path) -> None:
    """libzmq asks for them before it binds an address, and aborts the process if that is forbidden."""
    node = Node(tmp_path)
    with started(node, sys.executable, "-m", "tests.unit.kvstore.node.without_netlink"):
        check_that_it_serves(node, "1")


def full_pipe() -> tuple[int, int, int]:
    """Returns reader, writer and size."""
    reader, writer = os.pipe()
    room = fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)
    assert os.write(writer, bytes(room)) == room
    return reader, writer, room


def test_a_node_serves_though_nobody_reads_its_log(tmp_path: Path) -> None:
    reader, writer, room = full_pipe()
    node = Node(tmp_path)
    with started(node, standard_error=writer) as process:
        os.close(writer)
        check_that_it_serves(node, "1")
        assert len(os.read(reader, room)) == room
        process.send_signal(signal.SIGHUP)  # which is logged
        with os.fdopen(reader, "rb") as log:
            assert b"event=lines_dropped count=" in log.readline()
            assert b"signal=SIGHUP" in log.readline()


def test_a_node_ends_though_nobody_reads_why(tmp_path: Path) -> None:
    reader, writer, _ = full_pipe()
    node = Node(tmp_path)
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "notes").touch()  # so it is no directory of a node
    with started(node, standard_error=writer) as process:
        assert process.wait(WAIT_SECONDS) == exit_codes.DATA_DIRECTORY
    os.close(reader)
    os.close(writer)


def test_a_node_serves_with_its_standard_files_closed(tmp_path: Path) -> None:
    """Their numbers go to no file of the node: what a library says on standard error would end up there."""
    node = Node(tmp_path)
    with started(node, "sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh") as process:
        check_that_it_serves(node, "1")
        for number in range(3):
            assert os.readlink(f"/proc/{process.pid}/fd/{number}") == os.devnull


def test_a_data_directory_may_lie_in_one_that_its_user_cannot_read() -> None:
    """Homes often have mode 0711: others may pass."""
    is_root = os.geteuid() == 0
    with tempfile.TemporaryDirectory() as parent:
        path = Path(parent) / "data"
        path.mkdir(0o700)
        if is_root:
            os.chown(path, NOBODY, -1)
        os.chmod(parent, 0o711 if is_root else 0o311)
        try:
            if is_root:
                os.seteuid(NOBODY)
            DataDirectory(path, "cluster", "n1").close()
        finally:
            if is_root:
                os.seteuid(0)
            os.chmod(parent, 0o700)


def test_a_file_system_that_does_not_tell_its_size_is_not_full(monkeypatch: pytest.MonkeyPatch) -> None:
    """ramfs tells of no block at all, and so does tmpfs without a limit."""
    size = os.statvfs("/")
    unknown = os.statvfs_result((*size[:2], 0, 0, 0, *size[5:]))
    monkeypatch.setattr(os, "statvfs", lambda path: unknown)
    assert OsFiles().free_bytes(Path("/")) > 1 << 50


def test_a_limit_of_the_size_of_files_is_not_blamed_on_the_disk(tmp_path: Path) -> None:
    disk, path = FailStop(OsFiles()), tmp_path / "log"
    descriptor = disk.files.create(path)
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (4096, hard))
    try:
        with pytest.raises(FileTooLarge, match=r"The disk is well.*ulimit -f"):
            disk.write(path, descriptor, b"x", 4096)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
        os.close(descriptor)


@pytest.mark.nightly
def test_a_file_whose_name_is_no_text_may_be_mapped(tmp_path: Path) -> None:
    path = os.fsencode(tmp_path) + b"/caf\xe9"
    with open(path, "w+b") as file:
        file.write(bytes(mmap.PAGESIZE))
        file.flush()
        with mmap.mmap(file.fileno(), 0):
            assert use_large_pages() >= 0
