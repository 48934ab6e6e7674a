"""`assent snapshot restore`: makes the data directory of a node of a new cluster from a backup file.

The id of the new cluster is derived from the file, the members and a token, so all its nodes get the same id.
It differs from the old one, so that neither nodes nor running clients mix up the two clusters.

The directory gets the file's state, with a flag that makes the new cluster bump its revision before it
serves. All members write the same bytes.
"""

import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from kvstore.backup.backup_file import reading
from kvstore.backup.loading import load_backup
from kvstore.backup.ownership import hand_over, owner_of
from kvstore.backup.restorable_check import measured
from kvstore.backup.restored_keys import RestoredKeys
from kvstore.base.codes import ETCD
from kvstore.protocol.member_notes import note_of, with_note
from kvstore.protocol.snapshot_requests import SLICE_BYTES
from kvstore.state_machine.state_machine import StoreMachine
from raft import Configuration
from raft.core.membership import PENDING
from raft.disk.data_directory import IDENTITY_NAME, LOCK_NAME, LOG_NAME
from raft.disk.directory_from_snapshot import restore_directory
from raft.disk.snapshot_files import SnapshotHeader


class RestoredNode(NamedTuple):
    """Describes the new data directory."""

    node: str
    cluster_id: str
    old_cluster_id: str
    members: dict[str, str]  # name to peer endpoint
    log_index: int
    term: int
    revision: int  # the store's revision in the backup file
    keys: int
    size_bytes: int  # 0 for an etcd snapshot
    users: int = 0
    warnings: tuple[str, ...] = ()


def restore_node(
    file: Path,
    *,
    name: str,
    data_dir: Path,
    members: Mapping[str, str],
    token: str = "",
    keep_revisions: bool = False,
    bump_revision: int = 0,
    amend: Callable[[RestoredKeys], None] = lambda keys: None,
) -> RestoredNode:
    """Make `data_dir` from the backup in `file`, for the node `name` of `members`.

    With `keep_revisions` the new cluster has the history of the file, and counts on from its revision. If
    `bump_revision` is set, the new cluster's revision jumps by that amount, and not to a number derived from
    the time. `amend` is called with the keys before they are written. It may change some, but not with
    `keep_revisions`.

    The whole file is checked first. Raises DamagedBackup, UnusableSnapshot, UnknownFormat, WrongDirectory,
    DirectoryInUse, StorageFailed.
    """
    machine, header, warnings = load_backup(file)
    amend(RestoredKeys(machine))
    if not keep_revisions:
        if header.cluster_id == ETCD:
            # Only from cluster version 4 on does a state record the cluster that it replaces. The time is a
            # constant, because all members must write the same bytes.
            machine.adopt_version_4(1)
        machine.await_bump([(header.cluster_id, machine.origin)])
    if header.cluster_id == ETCD:
        # Computing the content's checksum would take a quarter more time. The fingerprint serves as well to
        # derive the cluster id.
        meta = header.meta._replace(checksum=machine.fingerprint())
        header, content = header._replace(meta=meta), machine.snapshot()
    elif keep_revisions:
        content = _slices(file)
    else:
        header, content = header._replace(meta=measured(header.meta, machine)), machine.snapshot()
    restored = write_node(
        machine,
        header,
        content,
        name=name,
        data_dir=data_dir,
        members=members,
        token=token,
        bump=bump_revision,
    )
    return restored._replace(warnings=warnings)


def write_node(
    machine: StoreMachine,
    header: SnapshotHeader,
    content: Iterable[bytes],
    *,
    name: str,
    data_dir: Path,
    members: Mapping[str, str],
    token: str,
    bump: int,
) -> RestoredNode:
    """Make `data_dir` from `content`, which is a snapshot of `machine` that `header` describes."""
    assert name in members, f"{name} is not among {sorted(members)}"
    addresses = {
        member: with_note(address, note_of(address)._replace(bump=bump))
        for member, address in members.items()
    }
    # The id depends on the new content and on `bump`, which is stored with each address. So members that
    # would bump the revision differently cannot form one cluster.
    cluster_id = derive_restored_id(header, addresses, token)
    configuration = Configuration(members, addresses=addresses).founded(PENDING).encode()
    meta = header.meta._replace(configuration=configuration)
    storage_id = f"{secrets.randbits(63) or 1:016x}"
    restore_directory(data_dir, f"{cluster_id:016x}", name, storage_id, meta, content)
    # Give the files to the directory's owner. Root may lack that right, as in a container; the node then says
    # at its start what to do.
    with suppress(OSError):
        owner, log = owner_of(data_dir), data_dir / LOG_NAME
        for made in (*log.iterdir(), log, data_dir / IDENTITY_NAME, data_dir / LOCK_NAME):
            hand_over(made, owner)
    keys = machine.status()["keys"]
    assert isinstance(keys, int)
    return RestoredNode(
        name,
        f"{cluster_id:016x}",
        header.cluster_id,
        dict(members),
        meta.index,
        meta.term,
        machine.revision,
        keys,
        meta.size_bytes,
        len(machine.users),
    )


def derive_restored_id(header: SnapshotHeader, members: Mapping[str, str], token: str) -> int:
    """Return 63 bits of SHA-256 over the snapshot's header, each "name=endpoint" in order, and the token."""
    meta = header.meta
    origin = f"{header.cluster_id} {meta.index} {meta.term} {meta.size_bytes} {meta.checksum}"
    parts = [origin, *(f"{name}={members[name]}" for name in sorted(members)), token]
    for attempt in range(1000):
        digest = sha256("\0".join(["assent restore", str(attempt), *parts]).encode()).digest()
        cluster_id = int.from_bytes(digest[:8], "big") >> 1
        if cluster_id and f"{cluster_id:016x}" != header.cluster_id:
            return cluster_id
    raise AssertionError("a thousand digests are the same")


def _slices(file: Path) -> Iterator[bytes]:
    with reading(file) as reader:
        for offset in range(0, reader.meta.size_bytes, SLICE_BYTES):
            yield reader.read(offset, SLICE_BYTES)
