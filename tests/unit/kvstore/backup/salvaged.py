"""Runs the commands that rescue a damaged directory, and checks what they have saved."""

from contextlib import closing
from pathlib import Path

from click.testing import CliRunner, Result

from kvstore.backup.restore import restore_node
from kvstore.backup.salvage import Salvaged
from kvstore.cli import cli
from kvstore.state_machine.state_machine import StoreMachine
from raft.disk.data_directory import DataDirectory
from raft.disk.segment import decode_segment_header
from raft.state_machine import restore_all
from raft.storage import snapshot_content
from tests.unit.kvstore.backup.damaged import put_at

NEW_MEMBERS = {"m1": "tcp://127.0.0.1:2"}


def run(*words: str | Path, expect: int = 0) -> Result:
    result = CliRunner().invoke(cli, [str(word) for word in words])
    assert result.exit_code == expect, f"{words}: {result.output} {result.exception!r}"
    return result


def contents(path: Path) -> dict[str, bytes]:
    return {str(file.relative_to(path)): file.read_bytes() for file in path.rglob("*") if file.is_file()}


def first_index_of(path: Path) -> int:
    header = decode_segment_header(path.read_bytes())
    assert not isinstance(header, str)
    return header.first_index


def restored(file: Path) -> StoreMachine:
    """The state with which a node of a new cluster begins."""
    home = file.with_name("new")
    node = restore_node(file, name="m1", data_dir=home, members=NEW_MEMBERS, keep_revisions=True)
    machine = StoreMachine.offline()
    with (
        closing(DataDirectory(home, node.cluster_id, "m1")) as directory,
        closing(directory.open_log()) as log,
    ):
        recovered = log.load()
        assert recovered.snapshot is not None
        restore_all(machine, snapshot_content(log, recovered.snapshot))
        log.close()
    return machine


def whole(index: int) -> int:
    """The fingerprint of a store that has applied all up to this index."""
    return _state(None, *map(put_at, range(2, index + 1))).fingerprint()


def check(found: Salvaged, file: Path, last_index: int) -> None:
    """Exactly what the log has up to there, for a node of a new cluster."""
    assert (found.log_index, found.term, found.keys) == (last_index, 2, last_index - 1)
    machine = restored(file)
    assert machine.applied_index == last_index
    assert machine.fingerprint() == whole(last_index)


def _state(*bodies: bytes | None) -> StoreMachine:
    machine = StoreMachine.offline()
    machine.apply(1, bodies)
    return machine
