"""Makes the data directory of a node from a moment of an archive.

Users and keys that the archive's last moment no longer has are removed: they may have leaked. Comparing the
two moments also finds removals within a gap, and is not misled by attempts that the cluster refused.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from kvstore.archive.catalog import Mark, ms_of
from kvstore.archive.errors import DamagedArchive
from kvstore.archive.replay import Rebuilt, Replay
from kvstore.backup.restore import RestoredNode, write_node
from kvstore.protocol.users import User
from kvstore.protocol_codes import REMOVE_KEY, REMOVE_USER
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.entries import SnapshotMeta
from raft.disk.snapshot_files import CHUNK_BYTES, SnapshotHeader

When = int | datetime | None
"""A revision, a time, or None for the newest moment."""


class Moment(NamedTuple):
    rebuilt: Rebuilt
    mark: Mark
    removed: list[str]  # users, and keys as USER/LABEL
    changed: list[str]  # users that had another password or other rights later; they are as they were
    warnings: list[str]


def store_at(replay: Replay, when: When) -> Rebuilt:
    """Returns the store exactly as it was."""
    if isinstance(when, datetime):
        return replay.at_time(ms_of(when))
    if when is not None:
        return replay.at_revision(when)
    rebuilt, why_short = replay.newest()
    if why_short:
        last = f"The last moment that can be restored is {rebuilt.mark}: name that revision"
        raise DamagedArchive(f"the newest changes cannot be restored: {why_short}. {last}")
    return rebuilt


def moment_of(replay: Replay, when: When) -> Moment:
    """Returns the store as it was, without the users and keys that were removed later."""
    if when is None:
        rebuilt = store_at(replay, None)
        return Moment(rebuilt, rebuilt.mark, [], [], list(replay.damages.values()))
    rebuilt, why_short = replay.newest()
    later, known_to = rebuilt.machine.users.frozen(), rebuilt.mark
    last_index = rebuilt.machine.applied_index
    if when != known_to.revision:
        del rebuilt  # one store at a time
        rebuilt = store_at(replay, when)
    machine = rebuilt.machine
    removed, changed = _remove_users(machine, later) if last_index > machine.applied_index else ([], [])
    warnings = [text for text in replay.damages.values() if text not in why_short]
    if known_to.revision > machine.revision:
        warnings.append(f"the archive goes on to {known_to}; those later changes are left out")
    if why_short:
        warnings.append(f"what happened after {known_to} is unknown, removals of users, too: {why_short}")
    return Moment(rebuilt, rebuilt.mark, removed, changed, warnings)


def _remove_users(machine: StoreMachine, later: list[User]) -> tuple[list[str], list[str]]:
    """Users and keys are compared by their numbers: a name may have been given again."""
    users, index = machine.users, machine.applied_index
    by_number = {user.number: user for user in later}
    removed, changed = [], []
    for user in users.frozen():
        if user.number not in by_number:
            users.change(index, REMOVE_USER, user.name, [])
            removed.append(user.name)
    for user in users.frozen():
        then = by_number[user.number]
        for key in user.keys:
            if key not in then.keys:
                users.change(index, REMOVE_KEY, user.name, [key.label.encode()])
                removed.append(f"{user.name}/{key.label}")
        if user._replace(keys=()) != then._replace(keys=()):
            changed.append(user.name)
    return removed, changed


def restore_moment(
    rebuilt: Rebuilt,
    *,
    name: str,
    data_dir: Path,
    members: Mapping[str, str],
    token: str,
    keep_revisions: bool,
) -> RestoredNode:
    """As restore_node() does for a file. The same moment gives the same cluster id."""
    machine = rebuilt.machine
    if not keep_revisions:
        machine.await_raise()
    content, checksum = list(machine.snapshot()), 0  # far smaller than the store, and slow to make twice
    for data in content:
        checksum = crc32(data, checksum)
    meta = SnapshotMeta(machine.applied_index, rebuilt.term, b"", sum(map(len, content)), checksum)
    header = SnapshotHeader(rebuilt.cluster_id, CHUNK_BYTES, meta)
    return write_node(machine, header, content, name=name, data_dir=data_dir, members=members, token=token)
