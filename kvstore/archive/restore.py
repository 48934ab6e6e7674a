"""Makes the data directory of a node from a moment of an archive, or a backup file.

Users and keys that this cluster or a later one no longer has at its end are removed: they may have leaked.
So are rights and passwords: see `later_access.py`.
Comparing moments also finds removals within a gap, and is not misled by attempts that a cluster refused.
For the same reason, a login of etcd's clients that any of these ends asks for is switched on.
"""

from collections.abc import Iterable, Mapping, Sequence
from copy import copy
from datetime import datetime
from math import inf
from pathlib import Path
from typing import NamedTuple

from kvstore.archive.catalog import Mark, ms_of
from kvstore.archive.errors import DamagedArchive, NoLoginLeft, NoSuchMoment
from kvstore.archive.later_access import Later, take_back_access
from kvstore.archive.owner import Owner
from kvstore.archive.replay import Rebuilt, Replay
from kvstore.archive.stops import AtTime
from kvstore.backup.backup_file import BackupFile
from kvstore.backup.restorable_check import measured
from kvstore.backup.restore import RestoredNode, write_node
from kvstore.base.codes import REMOVE_KEY, REMOVE_USER, SET_LOGIN
from kvstore.protocol.users import User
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
    changed: list[str]  # users that had another password or other rights later
    warnings: list[str]
    added: list[str]  # users and keys that came later, and so are missing


class _Access(NamedTuple):
    """Who could use a cluster at one moment, such as its end."""

    users: list[User]
    must_log_in: bool
    gaps: list[tuple[int, int]]  # the revisions that its restores have left out
    mark: Mark
    log_index: int
    # The number of a user or a key is the index of the entry that added it. The cluster never had those of
    # the wanted moment with a number above this one.
    shared_index: float = inf
    shared_users: list[User] | None = None  # as they were at that index

    @classmethod
    def of(cls, rebuilt: Rebuilt) -> _Access:
        machine = rebuilt.machine
        users = machine.users
        return cls(
            users.frozen(), users.must_log_in, machine.history.gaps, rebuilt.mark, machine.applied_index
        )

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
    """Returns the store as it was, without the access that was taken away later, unless `keeps_users`.

    The same revision gives the same store, as long as nobody changes users or other settings. `later` are the
    archives of the clusters that have followed this one, the oldest first.
    """
    if when is None:
        rebuilt = store_at(replay, None)
        return Moment(rebuilt, rebuilt.mark, [], [], list(replay.damages.values()), [])
    rebuilt, why_short = replay.newest()
    own = _Access.of(rebuilt)
    stop = None if isinstance(when, int) else AtTime.by(rebuilt.machine, ms_of(when))
    del rebuilt  # one store at a time
    ends, unknown = _ends_of(later)
    unknown = [_unknown_after(own.mark, why_short)] * bool(why_short) + unknown
    reached = _on_reaching(replay, when) if keeps_users and isinstance(when, int) else None

    def rebuild() -> Rebuilt:
        return replay.settled_at(when) if isinstance(when, int) else replay.at_time(ms_of(when), copy(stop))

    rebuilt, of_users = rebuild(), list[str]()
    revision = rebuilt.machine.revision
    if any(end.went_back_to(revision) for end in ends):
        del rebuilt
        ends, doubts = _with_branches(ends, replay, revision)
        rebuilt, of_users = rebuild(), [] if keeps_users else doubts
    machine = rebuilt.machine
    ends = [own] * (own.log_index > machine.applied_index) + ends
    added = _added(machine.users.frozen(), ends)
    removed, changed, voided = ([], [], []) if keeps_users else _remove_users(machine, ends)
    if reached:
        of_users += _not_undone(reached, _Access.of(rebuilt))
    if any(end.must_log_in for end in ends) and not machine.users.must_log_in:
        of_users.append(_keep_login(machine, keeps_users=keeps_users))
    if voided:
        of_users.append(_without_passwords(machine, voided))
    said = " ".join(unknown)
    warnings = [text for text in dict.fromkeys(replay.damages.values()) if text not in said] + of_users
    if ends and ends[-1].mark.revision > revision:
        warnings.append(
            f"the archive goes on to {ends[-1].mark}; those later changes are left out, also of quotas"
        )
    return Moment(rebuilt, rebuilt.mark, removed, changed, warnings + unknown, added)


def _ends_of(replays: Sequence[Replay]) -> tuple[list[_Access], list[str]]:
    """Returns the last moment that can be restored of each cluster, and why later ones cannot."""
    ends, unknown = [], []
    for replay in replays:
        try:
            rebuilt, why_short = replay.newest()
        except DamagedArchive as error:
            unknown.append(_unknown_after(replay.catalog.bases[0].mark, str(error)))
            continue
        ends.append(_Access.of(rebuilt))
        unknown += [_unknown_after(rebuilt.mark, why_short)] * bool(why_short)
        del rebuilt
    return ends, unknown


def _unknown_after(mark: Mark, why: str) -> str:
    return f"what happened after {mark} is unknown, removals of users, too: {why}"


def _with_branches(ends: list[_Access], replay: Replay, revision: int) -> tuple[list[_Access], list[str]]:
    """Notes where each cluster has left the past of `revision`. Also returns what a person should know."""
    shared, users, doubts = dict[int, float](), dict[int, list[User]](), []
    for before in sorted({end.went_back_to(revision) for end in ends} - {0}):
        went_back = f"a later cluster went back to revision {before}"
        try:
            branch = _Access.of(replay.settled_at(before))
        except DamagedArchive, NoSuchMoment:
            doubts.append(
                f"{went_back}, and users and keys that it never had cannot be told from removed ones"
            )
        else:
            shared[before], users[before] = branch.log_index, branch.users
            doubts.append(
                f"{went_back}. Users and keys from after that stay, even if it added and removed them again"
            )
    branches = [(end, end.went_back_to(revision)) for end in ends]
    return [
        end._replace(shared_index=shared.get(at, inf), shared_users=users.get(at)) for end, at in branches
    ], doubts


def _on_reaching(replay: Replay, revision: int) -> _Access | None:
    try:
        return _Access.of(replay.on_reaching(revision))
    except DamagedArchive:
        return None  # the replay has noted the damage, which is named


def _not_undone(reached: _Access, settled: _Access) -> list[str]:
    """Changes of users make no revision, so a revision cannot name the moment before them."""
    then, now = ({user.name: user for user in each.users} for each in (reached, settled))
    names = [name for name in then | now if then.get(name) != now.get(name)]
    names += ["the login of etcd's clients"] * (reached.must_log_in != settled.must_log_in)
    if not names:
        return []
    return [
        f"--keep-users does not undo what changed between revision {settled.mark.revision} and the next one: "
        f"{', '.join(names)}. To undo that, too, name an earlier revision, or a time before it with --at"
    ]


def _keep_login(machine: StoreMachine, *, keeps_users: bool) -> str:
    """Switches on the login that came later, and returns what to tell."""
    later = "the login of etcd's clients was switched on later"
    if keeps_users:
        return f"{later}, and is off again because of --keep-users: `etcdctl auth enable` switches it on"
    machine.users.change(machine.applied_index, SET_LOGIN, "", [1])
    if not machine.users.named("root"):
        return f"{later}, and stays on, though this moment has no user root. --keep-users leaves it off"
    return f"{later}, and stays on. --keep-users leaves it off"


def _added(users: list[User], ends: list[_Access]) -> list[str]:
    """An end counts only if no later cluster comes from this moment: that one may have removed its users."""
    first = max((position for position, end in enumerate(ends) if end.shared_index == inf), default=0)
    by_number, added = {user.number: user for user in users}, []
    for end in ends[first:]:
        # What a cluster has from before it went back is not new. This moment has lost it on purpose.
        old_index = 0 if end.shared_index == inf else end.shared_index
        for user in end.users:
            if (then := by_number.get(user.number)) is None or then.name != user.name:
                added += [user.name] * (user.number > old_index)
            else:
                new = [key for key in user.keys if key not in then.keys and key.number > old_index]
                added += [f"{user.name}/{key.label}" for key in new]
    return list(dict.fromkeys(added))


def _remove_users(machine: StoreMachine, ends: list[_Access]) -> tuple[list[str], list[str], list[str]]:
    """Returns what is removed, the users that were changed later, and those whose passwords were replaced.

    Users and keys are compared by their numbers: a name may have been given again.
    """
    users, index = machine.users, machine.applied_index
    # A cluster that was restored from an earlier moment gives numbers again, so the name must agree, too.
    known = [(end.shared_index, {(user.name, user.number): user for user in end.users}) for end in ends]
    original, removed, changed = users.frozen(), [], []
    for user in original:
        if any(user.number <= shared and (user.name, user.number) not in had for shared, had in known):
            users.change(index, REMOVE_USER, user.name, [])
            removed.append(user.name)
    for user in users.frozen():
        later = [(shared, had[user.name, user.number]) for shared, had in known if user.number <= shared]
        for key in user.keys:
            if any(key.number <= shared and key not in then.keys for shared, then in later):
                users.change(index, REMOVE_KEY, user.name, [key.label.encode()])
                removed.append(f"{user.name}/{key.label}")
        if any(user._replace(keys=()) != then._replace(keys=()) for _, then in later):
            changed.append(user.name)
    voided = take_back_access(users, index, original, [Later(end.users, end.shared_users) for end in ends])
    return removed, changed, voided


def _without_passwords(machine: StoreMachine, names: list[str]) -> str:
    """Returns the warning for users whose passwords were replaced later. Raises NoLoginLeft."""
    replaced = f"the passwords of these users were replaced later: {', '.join(names)}"
    if machine.users.must_log_in and not any(user.password for user in machine.users.frozen()):
        raise NoLoginLeft(
            f"{replaced}. Either version may be an intruder's, and nobody else could log in. To keep the old "
            "passwords, and all other access of that moment, give --keep-users. To keep the new ones, "
            "restore a moment after they were set"
        )
    return f"{replaced}. Neither the old nor the new ones work. Set each with `assent user password NAME`"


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
        machine.await_bump([*replaced, rebuilt.owner])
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
