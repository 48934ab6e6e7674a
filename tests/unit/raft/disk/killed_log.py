"""The segments that a log leaves when its process is killed."""

from pathlib import Path

from raft.core.entries import EntryBatch, HardState, Recovered
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import OsFiles
from raft.disk.wal import WriteAheadLog
from raft.storage import CorruptLog

TERM = HardState(1, "n1", 0)


def open_log(home: Path, *, segment_bytes: int = 1 << 16) -> tuple[DataDirectory, WriteAheadLog, Recovered]:
    directory = DataDirectory(home, "cluster", "n1", OsFiles())
    log = directory.open_log(segment_bytes=segment_bytes)
    try:
        return directory, log, log.load()
    except CorruptLog:
        log.close()
        directory.close()
        raise


def killed_after(home: Path, *sizes: int, segment_bytes: int = 1 << 16) -> list[Path]:
    """The segments of a process that was killed when it had acknowledged entries of these sizes."""
    directory, log, recovered = open_log(home, segment_bytes=segment_bytes)
    for index, size in enumerate(sizes, recovered.last_index + 1):
        log.append(TERM, EntryBatch(index, [(1, 1, b"%d " % index * (size // 2))]))
        log.sync()
        log.follow_up()
    directory.close()
    return sorted((home / "wal").glob("*.wal"))
