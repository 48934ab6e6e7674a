"""`--restore-from`: gives a cluster that is being founded the newest state of an archive or a backup file.

Knows archives, backups and the data directory, and nothing of the founding. It only reads the source.
"""

import gc
import logging
import time
from typing import NamedTuple

from kvstore.archive.catalog import time_of
from kvstore.archive.encrypted_storage import with_key
from kvstore.archive.errors import DamagedArchive
from kvstore.archive.lineage import Lineage
from kvstore.archive.owner import Owner
from kvstore.archive.replay import Rebuilt
from kvstore.archive.restore import snapshot_of
from kvstore.archive.storage import Storage, archive_at
from kvstore.archive.unpack import unpacked
from kvstore.backup.encryption import EncryptionKey
from kvstore.backup.loading import load_backup
from kvstore.base.codes import ETCD
from kvstore.node.config.settings import NodeSettings
from kvstore.node.restore_source import READ_ERRORS, check_has_base, is_empty, located
from kvstore.protocol.member_notes import Note, with_note
from raft import Configuration
from raft.disk.directory_from_snapshot import restore_directory
from raft.disk.file_system import Files

log = logging.getLogger("assent.node")


class SourceUnusable(Exception):
    """The source is damaged, unreachable, or empty although no setting allows that."""


class _Found(NamedTuple):
    rebuilt: Rebuilt
    clusters: list[Owner]  # that the archive knows
    time_ms: int  # of the restored moment; 0: not known


def restore_first_state(
    settings: NodeSettings,
    cluster_id: int,
    storage_id: int,
    addresses: dict[str, str],
    files: Files | None = None,
) -> bool:
    """Makes the data directory of a founder, with all of `addresses` as voters. A crash only needs a repeat.

    Returns False, and writes nothing, if the source is empty and may be. Raises SourceUnusable, and the
    errors of restore_directory().
    """
    try:
        return _restore(settings, cluster_id, storage_id, addresses, files)
    finally:
        gc.collect()  # a store has cycles, and the node is about to load its own


def _restore(
    settings: NodeSettings, cluster_id: int, storage_id: int, addresses: dict[str, str], files: Files | None
) -> bool:
    source = settings.restore_from
    try:
        found = _read(settings)
    except READ_ERRORS as error:
        raise SourceUnusable(f"nothing is founded, because {source} cannot be restored: {error}") from None
    if found is None:
        if not settings.allow_empty_source:
            raise SourceUnusable(
                f"nothing is founded, because {source} is empty. Check its address, and that its disk is "
                "mounted. To begin with an empty cluster, give --allow-empty-source"
            )
        log.warning("event=empty_source source=%r", source)
        return False
    rebuilt, machine = found.rebuilt, found.rebuilt.machine
    replaced = [*found.clusters, rebuilt.owner]
    # All founders know these rules, and only their snapshots can say where the cluster comes from.
    machine.adopt_version_4(int(1000 * time.time()))
    machine.await_bump(replaced)
    # No source can tell what happened after its last moment, so a person has to look.
    machine.history.descent.has_unconfirmed_users = True
    end = machine.revision if rebuilt.cluster_id == ETCD else machine.applied_index
    note = Note(restored_to=found.time_ms // 1000, source_end=end)
    addresses = {name: with_note(address, note) for name, address in addresses.items()}
    meta, content = snapshot_of(rebuilt, Configuration(addresses, addresses=addresses).encode())
    ids = f"{cluster_id:016x}", settings.name, f"{storage_id:016x}"
    restore_directory(settings.data_dir, *ids, meta, content, files)
    log.warning(
        "event=restored source=%r of_cluster=%s revision=%d keys=%d moment=%s remedy=%r",
        *(source, rebuilt.cluster_id, machine.revision, machine.status()["keys"]),
        f"{time_of(found.time_ms):%Y-%m-%dT%H:%M:%SZ}" if found.time_ms else "unknown",
        "later changes are lost: check the data and the users, and then run `assent user confirm`",
    )
    return True


def _read(settings: NodeSettings) -> _Found | None:
    """Returns None if the source is reachable and empty."""
    source, key = located(settings.restore_from, settings.encryption_key)
    if (storage := archive_at(source)) is not None:
        return _read_archive(storage, key)
    with unpacked(source, key) as plain:
        machine, header, warnings = load_backup(plain, quota_bytes=settings.quota_mib << 20)
    for warning in warnings:
        log.warning("event=restore_warning reason=%r", warning)
    rebuilt = Rebuilt(machine, header.cluster_id, header.meta.term)
    return _Found(rebuilt, [], rebuilt.mark.time_ms)


def _read_archive(storage: Storage, key: EncryptionKey | None) -> _Found | None:
    if is_empty(storage):
        return None
    lineage = Lineage(with_key(storage, key))
    check_has_base(lineage)
    try:
        moment = lineage.moment_of(None)
    except DamagedArchive as error:
        how = (
            "`assent snapshot export --rev N` writes an earlier moment to a file, which --restore-from takes"
        )
        raise DamagedArchive(f"{str(error).rstrip('.')}. {how}") from None
    for warning in moment.warnings:
        log.warning("event=restore_warning reason=%r", warning)
    return _Found(moment.rebuilt, lineage.clusters, moment.mark.time_ms)
