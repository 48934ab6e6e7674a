"""Makes the golden files: one node's data in the formats that this program writes, and what is in them.

Run by hand, `python -m tests.promises.golden.make`, when a format gets a new version; never by a test. It
makes what is missing and touches nothing that is there: the files of an older version are what programs of
that time wrote, and no later program could make them again. Beside each stands what is to be found in it.
"""

import json
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from kvstore import protocol
from kvstore.archive.encrypted_storage import EncryptedStorage
from kvstore.archive.owner import FORMAT_VERSION as ARCHIVE_VERSION
from kvstore.archive.storage import Directory
from kvstore.backup import encryption
from kvstore.backup.restore import restore_node
from kvstore.backup.salvage import salvage
from kvstore.base import codes
from kvstore.protocol import history, leases
from kvstore.protocol.command_decoding import decode_write, unwrapped
from kvstore.protocol.operations import WRITES
from kvstore.protocol.users import split_user_tag, user_body, user_tag_of, users_body
from kvstore.state_machine.snapshot_format import FORMAT_VERSION as STATE_VERSION
from kvstore.system.key_files import write_encryption_key
from raft.core.entries import EntryBatch, HardState
from raft.core.membership import Configuration
from raft.disk.data_directory import FORMAT_VERSION as IDENTITY_VERSION
from raft.disk.data_directory import IDENTITY_NAME, LOCK_NAME, DataDirectory
from raft.disk.durable_end import DURABLE_END_NAME, DurableEnd
from raft.disk.durable_end import FORMAT_VERSION as DURABLE_END_VERSION
from raft.disk.fence_mark_file import FENCE_NAME, FileFence
from raft.disk.fence_mark_file import FORMAT_VERSION as FENCE_VERSION
from raft.disk.file_system import FailStop, OsFiles
from raft.disk.segment import FORMAT_VERSION as LOG_VERSION
from raft.disk.segment import Identity
from raft.disk.wal import WriteAheadLog
from raft.fence_mark import FenceMark
from raft.state_machine import restore_all
from raft.storage import snapshot_content
from tests.harness.old_commands import begin_body
from tests.promises.golden import commands
from tests.unit.kvstore.archive.successors import Cluster, founded
from tests.unit.kvstore.archive.world import records
from tests.unit.kvstore.state_machine.machine_log import Log

HERE = Path(__file__).parent
CLUSTER_ID = "0f1e2d3c4b5a6978"  # a store's is of this form
CLUSTER, NODE, STORAGE = "golden", "n1", "00112233445566778899aabbccddeeff"
ADDRESSES = {"n1": "tcp://127.0.0.1:7101", "n2": "tcp://127.0.0.1:7102", "n3": "tcp://127.0.0.1:7103"}
SEGMENT_BYTES = 2048
SECRET = bytes(range(32))  # of encrypted files
CONFIGURATION = Configuration(["n1", "n2"], ["n3"], addresses=ADDRESSES)
MARK = FenceMark(512, 2**64 - 1, 7, "another state", True)
CONTENT = b"what a state machine said " * 40

BUMPED_REVISION = 1_800_000_000_000_000

COMMAND, NO_OP, CONFIGURED = 1, 0, 2


def make_log(target: Path) -> dict[str, object]:
    """A data directory of every kind of record: segments that were switched, a run that replaces another, a
    payload that had to be stuffed, a snapshot and its mark, a clean end."""
    directory = DataDirectory(target, CLUSTER, NODE, storage_id=STORAGE, members=ADDRESSES)
    log = directory.open_log(segment_bytes=SEGMENT_BYTES)
    log.load()
    entries = [(1, NO_OP, b""), (1, CONFIGURED, CONFIGURATION.encode()), (1, COMMAND, b"replaced")]
    log.append(HardState(1, "n1", 0), EntryBatch(1, entries))
    log.sync()
    entries[2:] = [(3, NO_OP, b""), (3, COMMAND, b"zeros" + bytes(1200))]
    log.append(HardState(3, "n2", 2), EntryBatch(3, entries[2:]))
    log.sync()
    log.begin_snapshot(3, 3, CONFIGURATION.encode())
    log.append_snapshot(CONTENT)
    log.commit_snapshot(replaces_log=False)
    for number in range(4):
        entries.append((4, COMMAND, b"%d " % number * 300))
        log.append(HardState(4, None, 4), EntryBatch(len(entries), entries[-1:]))
        log.sync()
    log.append(HardState(5, "n3", 7), None)
    log.close()
    directory.close()
    (target / LOCK_NAME).unlink()
    return {
        "cluster_id": CLUSTER,
        "node_id": NODE,
        "storage_id": STORAGE,
        "members": ADDRESSES,
        "term": 5,
        "voted_for": "n3",
        "commit_index": 7,
        "entries": [{"term": term, "kind": kind, "body": body.hex()} for term, kind, body in entries],
        "snapshot": {"index": 3, "term": 3, "voters": ["n1", "n2"], "learners": ["n3"]},
        "content": CONTENT.hex(),
        "segments": len(list((target / "wal").glob("*.wal"))),
    }


def make_installed(target: Path) -> dict[str, object]:
    """A data directory with a snapshot that took the place of its log, as a leader sends it or a restore
    makes it: the mark says that what stands before it is void."""
    directory = DataDirectory(target, CLUSTER, NODE, storage_id=STORAGE, members=ADDRESSES)
    log = directory.open_log(segment_bytes=SEGMENT_BYTES)
    log.load()
    void = [(1, NO_OP, b""), (1, CONFIGURED, CONFIGURATION.encode()), (1, COMMAND, b"void")]
    log.append(HardState(1, None, 2), EntryBatch(1, void))
    log.sync()
    log.append(HardState(4, None, 2), None)
    log.begin_snapshot(20, 3, CONFIGURATION.encode())
    log.append_snapshot(CONTENT)
    log.commit_snapshot(replaces_log=True)
    entries = []
    for number in range(8):
        entries.append((4, COMMAND, b"%d " % number * 300))
        log.append(HardState(4, None, 20), EntryBatch(20 + len(entries), entries[-1:]))
        log.sync()
    log.close()
    directory.close()
    (target / LOCK_NAME).unlink()
    return {
        "cluster_id": CLUSTER,
        "node_id": NODE,
        "storage_id": STORAGE,
        "members": ADDRESSES,
        "term": 4,
        "voted_for": None,
        "commit_index": 20,
        "first_index": 21,
        "entries": [{"term": term, "kind": kind, "body": body.hex()} for term, kind, body in entries],
        "snapshot": {"index": 20, "term": 3, "voters": ["n1", "n2"], "learners": ["n3"]},
        "content": CONTENT.hex(),
        "segments": len(list((target / "wal").glob("*.wal"))),
    }


def make_node(target: Path) -> dict[str, object]:
    """What a node of the store can start on: a log of every kind of command, and a snapshot at half way."""
    directory = DataDirectory(target, CLUSTER_ID, NODE, storage_id=STORAGE, members=ADDRESSES)
    disk, log = directory.open_log(segment_bytes=SEGMENT_BYTES), Log()
    disk.load()
    found: list[dict[str, object]] = []

    def apply(body: bytes | None, kind: int | None = None) -> None:
        index = len(found) + 1
        [result] = log.machine.apply(index, [body if kind is None else None])
        kind = kind if kind is not None else NO_OP if body is None else COMMAND
        disk.append(HardState(2, NODE, index - 1), EntryBatch(index, [(2, kind, body or b"")]))
        disk.sync()
        found.append(
            {
                "operation": operation_of(body) if body and kind == COMMAND else None,
                "result": result and result.hex(),
                "fingerprint": f"{log.machine.fingerprint():016x}",
            }
        )

    def take() -> None:
        disk.begin_snapshot(len(found), 2, CONFIGURATION.encode())
        for log_file in log.machine.snapshot():
            disk.append_snapshot(log_file)
        disk.commit_snapshot(replaces_log=False)

    apply(CONFIGURATION.encode(), CONFIGURED)
    commands.fill(log, apply, take)
    disk.close()
    directory.close()
    (target / LOCK_NAME).unlink()
    node = {"cluster_id": CLUSTER_ID, "node_id": NODE, "members": ADDRESSES, "entries": found}
    return {**node, "history": history_of(log)}


def history_of(log: Log) -> list[list[str]]:
    """Returns reads of the history with their answers, in hexadecimal digits."""
    return [[read.hex(), log.machine.query([read])[0].hex()] for read in commands.HISTORY_READS]


def make_restored(target: Path) -> dict[str, object]:
    """A data directory as a restore makes it, with the log of its first leader: a command that comes too
    early, the raise, and commands that get ids."""
    members = {NODE: ADDRESSES[NODE]}
    restored = restore_node(HERE / BACKUP_FILE, name=NODE, data_dir=target, members=members)
    directory = DataDirectory(target, restored.cluster_id, NODE)
    disk, log = directory.open_log(segment_bytes=SEGMENT_BYTES), Log()
    snapshot = disk.load().snapshot
    assert snapshot is not None
    restore_all(log.machine, snapshot_content(disk, snapshot))
    found = []
    for body in (
        protocol.put_body(0, 0, 0, b"too early", b""),
        leases.bump_restored_body(BUMPED_REVISION),
        leases.bump_restored_body(BUMPED_REVISION + 1000),
        protocol.open_session_body(b"nonce, restored."),
        leases.grant_body(0, 0, 0, 60),
    ):
        index, term = log.machine.applied_index + 1, snapshot.term + 1
        [result] = log.machine.apply(index, [body])
        disk.append(HardState(term, NODE, index - 1), EntryBatch(index, [(term, COMMAND, body)]))
        fingerprint = f"{log.machine.fingerprint():016x}"
        found.append({"operation": operation_of(body), "result": result.hex(), "fingerprint": fingerprint})
    disk.close()
    directory.close()
    (target / LOCK_NAME).unlink()
    for unused in ("reserve", "reserve.tmp"):
        (target / "wal" / unused).unlink(missing_ok=True)
    return {"cluster_id": restored.cluster_id, "node_id": NODE, "entries": found, "history": history_of(log)}


def operation_of(body: bytes) -> str:
    """Its name in lower case."""
    command = decode_write(split_user_tag(body)[1])
    if isinstance(command, bytes):
        return "unreadable"
    return WRITES[unwrapped(command)[3]].name


def make_backup(target: Path) -> dict[str, object]:
    """A file for `snapshot restore`, of the node above."""
    found = salvage(HERE / NODE_FILES, target)
    return {
        "cluster_id": found.cluster_id,
        "log_index": found.log_index,
        "term": found.term,
        "revision": found.revision,
        "keys": found.keys,
    }


def _log_with_users() -> Log:
    log, reads_and_writes = Log(), codes.READS | codes.WRITES
    for action, name, *arguments in (
        (codes.ADD_USER, "web"),
        (codes.GRANT, "web", codes.READS, codes.TREE, b"/app", b""),
        (codes.ADD_USER, "all"),
        (codes.GRANT, "all", reads_and_writes, codes.KEY_RANGE, b"\0", b"\0"),
        (codes.INCLUDE, "all", b"web"),
        (codes.SET_PASSWORD, "all", b"salt and hash"),
        (codes.ADD_KEY, "all", b"host", b"k" * 32),
    ):
        log.apply(user_body(0, 0, 0, action, name, *arguments))
    return log


def make_state(target: Path) -> dict[str, object]:
    """A snapshot of the store: users, records, deleted ones, leases, and sessions with their results."""
    log = _log_with_users()
    mark = user_tag_of(log.machine.applied_index)
    first = log.open_session(b"nonce of session")
    log.put(b"a", b"1")
    log.apply(begin_body(commands.DATE_MS), history.name_body(first, "root", "billing", "web1"))
    log.put(b"b", b"gone")
    log.put(b"a", b"2")
    log.delete(b"b")
    log.put(b"binary\0\xff", bytes(range(256)))
    second = log.open_session(b"nonce of another")
    retries = [
        protocol.put_body(first, 1, 0, b"counted", b"once"),
        protocol.put_body(first, 2, 0, b"counted", b"twice", flags=protocol.PREV_KV),
        protocol.delete_body(second, 7, 0, b"not there"),
    ]
    [[_, _, third]] = log.apply(mark + protocol.open_session_body(b"nonce of a user."))
    retries.append(mark + protocol.put_body(third, 1, 0, b"counted", b"by a user"))
    leased = [
        leases.grant_body(0, 0, 0, 60, 77),
        protocol.put_body(0, 0, 0, b"leased", b"v", lease=77),
        protocol.put_body(0, 0, 0, b"leased too", b"v", lease=77),
        leases.grant_body(0, 0, 0, 10, 78),
        leases.tick_body(1234, log.machine.applied_index + 4),
        leases.keepalive_body([78]),
        mark + leases.grant_body(0, 0, 0, 60, 79),
    ]
    log.machine.apply(log.machine.applied_index + 1, leased)
    log.apply(*commands.new_rules(), *commands.kept_paths(), *commands.version_4())
    log.apply(*commands.version_5(second), *commands.version_6())
    commands.version_7(log, log.apply)
    log.machine.await_bump()
    log.apply(leases.bump_restored_body(BUMPED_REVISION))
    results = log.machine.apply(log.machine.applied_index + 1, retries)
    target.write_bytes(b"".join(log.machine.snapshot()))
    records, lease_ids = log.ask(protocol.range_body(b"\0", b"\0"))[4], log.machine.leases.ids()
    return {
        "applied_index": log.machine.applied_index,
        "revision": log.machine.revision,
        # key, value, and the numbers behind them as a read gives them
        "records": [[key.hex(), value.hex(), *numbers] for key, value, *numbers in records],
        # id, remaining and granted seconds, keys
        "leases": [[each, *log.ask(leases.time_to_live_body(each))[2:5]] for each in lease_ids],
        "time_ms": log.machine.leases.time_ms,
        # As a read of all users answers, in hexadecimal digits.
        "users": log.machine.query([users_body()])[0].hex(),
        "history": history_of(log),
        # commands of sessions that were applied once, and what each is answered when it comes again
        "retries": [[body.hex(), result.hex()] for body, result in zip(retries, results) if result],
    }


def make_identity(target: Path) -> dict[str, object]:
    """Whose directory it is, with all that may be said of it."""
    with tempfile.TemporaryDirectory() as home:
        DataDirectory(Path(home), CLUSTER, NODE, storage_id=STORAGE, members=ADDRESSES).close()
        shutil.copy(Path(home) / IDENTITY_NAME, target)
    return {"cluster_id": CLUSTER, "node_id": NODE, "storage_id": STORAGE, "members": ADDRESSES}


def make_fence(target: Path) -> dict[str, object]:
    """The mark of a node that differed from a majority."""
    with tempfile.TemporaryDirectory() as home:
        FileFence(Path(home), OsFiles()).put_up(MARK)
        shutil.copy(Path(home) / FENCE_NAME, target)
    return {**MARK.fields(), "has_forgotten": MARK.has_forgotten}


def make_durable_end(target: Path) -> dict[str, object]:
    """The file that tells how far a log was durable, after two turns."""
    with tempfile.TemporaryDirectory() as home:
        WriteAheadLog.create(Path(home), OsFiles(), Identity(CLUSTER, NODE))
        log = WriteAheadLog(Path(home), OsFiles(), Identity(CLUSTER, NODE))
        log.load()
        for index in (1, 2):
            log.append(HardState(1, None, 0), EntryBatch(index, [(1, COMMAND, CONTENT)]))
            log.sync()
        log.close()
        storage = DurableEnd(Path(home), FailStop(OsFiles())).read()
        assert storage is not None
        shutil.copy(Path(home) / DURABLE_END_NAME, target)
    return storage._asdict()


# The commands in a log have no version of their own. These get another number when there is a new command, or
# a new form of one; and when a file in them has a new version.
NODE_FILES, BACKUP_FILE = "node-9", "backup-9.bin"


def _key_file() -> str:
    with tempfile.TemporaryDirectory() as folder:
        write_encryption_key(file := Path(folder) / "key", SECRET)
        return file.read_text()


def make_encrypted(target: Path) -> dict[str, object]:
    encryptor = encryption.Encryptor(encryption.EncryptionKey(SECRET))
    target.write_bytes(encryptor.feed((HERE / "backup-5.bin").read_bytes()) + encryptor.finish())
    return {"key_file": _key_file(), "content": "backup-5.bin"}


def make_archive(target: Path) -> dict[str, object]:
    """Encrypted: a cluster with two spans and a gap between them, and one that was restored from it."""
    target.mkdir()
    root = EncryptedStorage(Directory(target), encryption.EncryptionKey(SECRET))
    world = Cluster(root).join()
    for step in range(6):
        world.work()
        world.first_index = len(world.log) if step == 3 else 1
        world.save()
    with tempfile.TemporaryDirectory() as scratch:
        write_encryption_key(key_file := Path(scratch, "key"), SECRET)
        machine = founded(target, Path(scratch, "data"), 0xBB, encryption_key=key_file)
    worlds = [world, Cluster(root, 0xBB, machine, world.now_ms + 60_000).join().live()]
    spans = [(each, span.start.revision, span.end.revision) for each in worlds for span in each.catalog.spans]
    values = {
        revision: {item.key.decode(): item.value.hex() for item in records(each.machine, revision)}
        for each, first, last in spans
        for revision in range(first, last + 1)
    }
    about = {"owner": world.archiver.owner, "key_file": _key_file(), "policy": world.policy}
    return about | {"spans": [span[1:] for span in spans], "values": values, "newest": worlds[-1].cluster_id}


MAKERS: dict[str, Callable[[Path], dict[str, object]]] = {
    f"archive-{ARCHIVE_VERSION}": make_archive,
    f"encrypted-{encryption.FORMAT_VERSION}.bin": make_encrypted,
    f"log-{LOG_VERSION}": make_log,
    f"installed-{LOG_VERSION}": make_installed,
    f"state-{STATE_VERSION}.bin": make_state,
    f"identity-{IDENTITY_VERSION}": make_identity,
    f"fenced-{FENCE_VERSION}": make_fence,
    f"durable-end-{DURABLE_END_VERSION}": make_durable_end,
    NODE_FILES: make_node,
    BACKUP_FILE: make_backup,
    f"restored-{STATE_VERSION}": make_restored,
}


def main() -> None:
    for name, make in MAKERS.items():
        target, description = HERE / name, (HERE / name).with_suffix(".json")
        if description.exists():
            print(f"{name} is there already")
            continue
        if target.is_dir():
            shutil.rmtree(target)  # left by a run that broke off
        content = make(target)
        description.write_text(json.dumps(content, indent=1) + "\n")
        print(f"{name} made")


if __name__ == "__main__":
    main()
