"""Makes the data directory of a node from a moment of an archive, or a backup file.

Users and keys that the archive's last moment no longer has are removed: they may have leaked. Comparing the
two moments also finds removals within a gap, and is not misled by attempts that the cluster refused.
For the same reason, a login of etcd's clients that the last moment asks for is switched on.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from kvstore.archive.catalog import Mark, ms_of
from kvstore.archive.errors import DamagedArchive, NoSuchMoment
from kvstore.archive.owner import Owner
from kvstore.archive.replay import Rebuilt, Replay
from kvstore.archive.stops import AtTime
from kvstore.backup.backup_file import BackupFile
from kvstore.backup.restorable_check import measured
from kvstore.backup.restore import RestoredNode, write_node
from kvstore.protocol.users import User
from kvstore.protocol_codes import REMOVE_KEY, REMOVE_USER, SET_LOGIN
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.entries import SnapshotMeta
from raft.core.membership import Configuration
from raft.disk.snapshot_files import CHUNK_BYTES, SnapshotHeader

When = int | datetime | None
"""A revision, a time, or None for the newest moment."""


class Moment(NamedTuple):
    rebuilt: Rebuilt
    mark: Mark
    removed: list[str]  # users, and keys as USER/LABEL
    changed: list[str]  # users that had another password or other rights later; they are as they were
    warnings: list[str]
    added: list[str]  # users and keys that came later, and so are missing


class _Access(NamedTuple):
    """Who could use a cluster at its last moment."""

    users: list[User]
    must_log_in: bool
    gaps: list[tuple[int, int]]  # the revisions that its restores have left out

    @classmethod
    def of(cls, machine: StoreMachine) -> _Access:
        return cls(machine.users.frozen(), machine.users.must_log_in, machine.history.gaps)

    def went_back_to(self, revision: int) -> int:
        """Returns the earlier revision from which the cluster comes, or 0 if it comes from this one."""
        return next((before for before, after in self.gaps if before < revision < after), 0)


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


def moment_of(
    replay: Replay, when: When, *, keeps_users: bool = False, later: Sequence[Replay] = ()
) -> Moment:
    """Returns the store as it was, without the users and keys that were removed later, unless `keeps_users`.

    The same revision gives the same store, as long as nobody changes users or other settings. `later` are the
    archives of the clusters that have followed this one, the oldest first.
    """
    if when is None:
        rebuilt = store_at(replay, None)
        return Moment(rebuilt, rebuilt.mark, [], [], list(replay.damages.values()), [])
    rebuilt, why_short = _last_known([replay, *later])
    last, known_to = _Access.of(rebuilt.machine), rebuilt.mark
    last_cluster, last_index = rebuilt.cluster_id, rebuilt.machine.applied_index
    stop = None if isinstance(when, int) or later else AtTime.by(rebuilt.machine, ms_of(when))
    del rebuilt  # one store at a time

    def rebuild() -> Rebuilt:
        return replay.settled_at(when) if isinstance(when, int) else replay.at_time(ms_of(when), stop)

    rebuilt, of_users = rebuild(), list[str]()
    if later and not keeps_users and last.went_back_to(revision := rebuilt.machine.revision):
        del rebuilt
        last, doubt = _across_branches(last, [replay, *later], revision)
        rebuilt, of_users = rebuild(), [doubt]
    machine = rebuilt.machine
    is_earlier = last_cluster != rebuilt.cluster_id or last_index > machine.applied_index
    added = _added(machine.users.frozen(), last.users) if is_earlier else []
    removed, changed = _remove_users(machine, last.users) if is_earlier and not keeps_users else ([], [])
    if is_earlier and last.must_log_in and not machine.users.must_log_in:
        of_users.append(_keep_login(machine, keeps_users=keeps_users))
    warnings = [text for text in dict.fromkeys(replay.damages.values()) if text not in why_short] + of_users
    if known_to.revision > machine.revision:
        warnings.append(
            f"the archive goes on to {known_to}; those later changes are left out, also of quotas"
        )
    if why_short:
        warnings.append(f"what happened after {known_to} is unknown, removals of users, too: {why_short}")
    return Moment(rebuilt, rebuilt.mark, removed, changed, warnings, added)


def _last_known(replays: Sequence[Replay]) -> tuple[Rebuilt, str]:
    """Returns the last moment that can be restored of any cluster, and why later ones cannot."""
    why_short = ""
    for replay in reversed(replays[1:]):
        try:
            rebuilt, why = replay.newest()
        except DamagedArchive as error:
            why_short = str(error)
        else:
            return rebuilt, why or why_short
    rebuilt, why = replays[0].newest()
    return rebuilt, why or why_short


def _across_branches(last: _Access, replays: Sequence[Replay], revision: int) -> tuple[_Access, str]:
    """Adds the users and keys that the last cluster never had, as the cluster before it left them.

    Also returns what a person should know of that.
    """
    if not (before := last.went_back_to(revision)) or len(replays) == 1:
        return last, ""
    went_back = f"a later cluster went back to revision {before}"
    try:
        index = replays[0].settled_at(before).machine.applied_index
        earlier = _Access.of(_last_known(replays[:-1])[0].machine)
    except (DamagedArchive, NoSuchMoment):
        return last, f"{went_back}, and users and keys that it never had cannot be told from removed ones"
    earlier, _ = _across_branches(earlier, replays[:-1], revision)
    # The number of a user or a key is the index of the entry that added it.
    users = [user for user in earlier.users if user.number > index]
    names, numbers = {user.name for user in users}, {user.number for user in users}
    keys = {user[:2]: [key for key in user.keys if key.number > index] for user in earlier.users}
    for user in last.users:
        if user.name not in names and user.number not in numbers:
            users.append(user._replace(keys=(*user.keys, *keys.get(user[:2], ()))))
    doubt = f"{went_back}. Users and keys from after that stay, even if it added and removed them again"
    return _Access(users, last.must_log_in or earlier.must_log_in, last.gaps), doubt


def _keep_login(machine: StoreMachine, *, keeps_users: bool) -> str:
    """Switches on the login that came later, and returns what to tell."""
    later = "the login of etcd's clients was switched on later"
    if keeps_users:
        return f"{later}, and is off again because of --keep-users: `etcdctl auth enable` switches it on"
    machine.users.change(machine.applied_index, SET_LOGIN, "", [1])
    if not machine.users.named("root"):
        return f"{later}, and stays on, though this moment has no user root. --keep-users leaves it off"
    return f"{later}, and stays on. --keep-users leaves it off"


def _added(earlier: list[User], later: list[User]) -> list[str]:
    by_number, added = {user.number: user for user in earlier}, []
    for user in later:
        if (then := by_number.get(user.number)) is None or then.name != user.name:
            added.append(user.name)
        else:
            added += [f"{user.name}/{key.label}" for key in user.keys if key not in then.keys]
    return added


def _remove_users(machine: StoreMachine, later: list[User]) -> tuple[list[str], list[str]]:
    """Users and keys are compared by their numbers: a name may have been given again."""
    users, index = machine.users, machine.applied_index
    by_number = {user.number: user for user in later}
    removed, changed = [], []
    for user in users.frozen():
        # A cluster that was restored from an earlier moment gives numbers again.
        if user.number not in by_number or by_number[user.number].name != user.name:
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
    bump_revision: int = 0,
    replaced: Sequence[Owner] = (),
) -> RestoredNode:
    """As restore_node() does for a file. The same moment gives the same cluster id."""
    machine = rebuilt.machine
    if not keep_revisions:
        machine.await_raise([*replaced, rebuilt.owner])
    meta, content = snapshot_of(rebuilt, b"")
    header = SnapshotHeader(rebuilt.cluster_id, CHUNK_BYTES, meta)
    return write_node(
        machine,
        header,
        content,
        name=name,
        data_dir=data_dir,
        members=members,
        token=token,
        bump=bump_revision,
    )


def write_moment(rebuilt: Rebuilt, backup: BackupFile, replaced: Sequence[Owner] = ()) -> SnapshotMeta:
    """Writes a backup, as `assent snapshot save` would have then. A restore sets the members.

    A cluster that is restored from it replaces those in `replaced`, as if it came from their archive.
    """
    rebuilt.machine.replace_clusters(replaced)
    meta, content = snapshot_of(rebuilt, Configuration().encode())
    backup.write_snapshot(rebuilt.cluster_id, meta, content)
    return meta


def snapshot_of(rebuilt: Rebuilt, configuration: bytes) -> tuple[SnapshotMeta, Iterable[bytes]]:
    """Makes the snapshot twice, because it may be as large as the store. The content can be read once."""
    machine = rebuilt.machine
    meta = SnapshotMeta(machine.applied_index, rebuilt.term, configuration, 0, 0)
    return measured(meta, machine), machine.snapshot()
