"""Copies the keys, leases, users and roles of this cluster to an etcd, and proves that both are equal.

Knows both sides of a mirror. It can be repeated: then it only changes what differs.

An export leaves a mark in etcd: a role without rights, whose name has this cluster's id, etcd's revision at
the end of the run, and the revision that was copied. So the next run knows what others have put or deleted
since, and no client sees an additional key.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import closing
from dataclasses import asdict, dataclass
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from kvstore.cli import output
from kvstore.cli.exit_codes import NotEqual, NotOurs
from kvstore.cli.progress import Progress
from kvstore.cli.transfer import etcd_users
from kvstore.cli.transfer.assent_side import AssentSide
from kvstore.cli.transfer.etcd_gateway import Gateway
from kvstore.cli.transfer.etcd_side import EtcdSide
from kvstore.cli.transfer.etcd_users import MARK, Accounts
from kvstore.cli.transfer.mirror import Mirror, oldest_kept, shown, warn_of_ended
from kvstore.cli.transfer.room import check_etcd, check_other

if TYPE_CHECKING:
    from kvstore.cli.options import Invocation

MARGIN: Final = 1_000_000_000  # by which etcd's revision is advised to exceed this cluster's
_RUNNING: Final = "running"  # in a mark, in place of the revisions, until the run has ended
_SHOWN: Final = 3  # keys, users and roles in a refusal


@dataclass(slots=True)
class HandedOver:
    """What an export has found and done."""

    keys: int
    leases: int
    users: int
    roles: int
    put: int  # keys, in etcd
    deleted: int
    removed: list[str]  # users and roles of etcd
    revision: int  # of this cluster
    etcd_revision: int
    equal: bool
    why_not_equal: str  # of a preparation only if users or roles differ
    ended_leases: int  # in this cluster, during the run


def export_etcd(invocation: Invocation, gateway: Gateway, *, replace: bool, prepare: bool) -> None:
    """Carries out `assent export --to-etcd`."""
    with (
        invocation.client() as client,
        closing(AssentSide(client, invocation.async_client, hides_alarms=True)) as ours,
        Progress("reading etcd") as progress,
    ):
        done = hand_over(ours, EtcdSide(gateway), progress.tell, replace=replace, prepare=prepare)
        must_log_in = invocation.keys is not None or client.users.list().must_log_in
    if invocation.write_out == "json":
        output.write_json(asdict(done))
    else:
        output.write_line(_summary(done).encode())
    warn_of_ended(done.ended_leases, ours.name)
    if must_log_in and not gateway.is_logged_in:
        output.warn("this cluster checks rights, but etcd lets everybody in until `etcdctl auth enable`")
    if done.users:
        output.say("passwords do not travel: see `etcdctl user passwd` and `etcdctl auth enable`")
    if done.etcd_revision < oldest_kept(done.revision):
        output.say(
            f"etcd's revision {done.etcd_revision} is too low for this cluster's {done.revision}: clients "
            "that remember revisions would miss changes. Before they switch, save a snapshot of etcd and "
            f"restore it with --bump-revision {done.revision + MARGIN} --mark-compacted"
        )
    if done.why_not_equal:
        raise NotEqual(f"{done.why_not_equal}: stop the writers, and export again")
    if prepare:
        output.say("now stop the writers, and export again without --prepare")


def _summary(done: HandedOver) -> str:
    counts = {"key": done.keys, "lease": done.leases, "user": done.users, "role": done.roles}
    keys, leases, users, roles = (output.counted(count, noun) for noun, count in counts.items())
    lines = [
        f"copied {keys}, {leases}, {users} and {roles}: {done.put} put and {done.deleted} deleted in etcd",
        *(f"removed {name} from etcd" for name in done.removed),
    ]
    if done.equal:
        lines.append(f"etcd at revision {done.etcd_revision} equals this cluster at revision {done.revision}")
    return "\n".join(lines)


def hand_over(
    ours: AssentSide, etcd: EtcdSide, tell: Callable[[str], None], *, replace: bool, prepare: bool
) -> HandedOver:
    """Raises NotOurs before any change if etcd has data of its own, unless `replace` gives that up."""
    gateway, cluster_id = etcd.gateway, ours.client.status().cluster_id
    listed = ours.client.users.list()
    present = etcd_users.read_accounts(gateway)
    check_other(gateway, cluster_id)
    wanted = etcd_users.with_administrators(etcd_users.accounts_of(listed.users), present, gateway.user)
    mark = _Mark(gateway, cluster_id)
    with closing(Mirror(ours, etcd, tell, deletes=True)) as mirror:
        mirror.compare()
        if not replace:
            _check_owner(mirror, mark, etcd_users.endangered(wanted, present), etcd)
        check_etcd(mirror.found, etcd)
        mark.set(_RUNNING)
        tell("copying users")
        etcd_users.copy_accounts(gateway, wanted, present)
        if prepare:
            mirror.prepare()
        else:
            mirror.copy_all()
        etcd_revision = etcd.revision()
        done = mirror.done
        mark.set(f"{etcd_revision}:{done.source_revision}")
        why = _why_other_accounts(wanted, gateway)
        if prepare:
            check_etcd(mirror.found, etcd)  # once more, since it is only now known what the keys take there
        else:
            why = why or mirror.why_not_equal()
    if not (prepare or why) and ours.client.users.list().users_revision != listed.users_revision:
        why = "the users of Assent were changed meanwhile"
    is_equal = not (prepare or why)
    if is_equal:
        for lease in etcd.leases() - ours.leases():
            etcd.revoke(lease)
    revision = ours.revision()
    if etcd_revision >= oldest_kept(revision):
        etcd.compact(oldest_kept(revision))  # in etcd's history, these numbers mean other changes
    counts = done.keys, done.leases, len(wanted.users), len(wanted.roles), done.put, done.deleted
    removed = _removed(wanted, present)
    return HandedOver(*counts, removed, revision, etcd_revision, is_equal, why, done.ended_leases)


def _why_other_accounts(wanted: Accounts, gateway: Gateway) -> str:
    found = etcd_users.read_accounts(gateway)
    names = sorted({*etcd_users.endangered(wanted, found), *etcd_users.endangered(found, wanted)})
    return f"etcd differs from what was copied, in {', '.join(names[:_SHOWN])}" if names else ""


def _removed(wanted: Accounts, present: Accounts) -> list[str]:
    users = [f"the user {name}" for name in present.users if name not in wanted.users]
    return users + [f"the role {name}" for name in present.roles if name not in wanted.roles]


class _Mark:
    """The role by which an export knows an etcd that it has written to."""

    def __init__(self, gateway: Gateway, cluster_id: str) -> None:
        self._gateway = gateway
        self._prefix = f"{MARK}{cluster_id}:"
        self._names = [
            name for name in gateway.ask("auth/role/list").get("roles", ()) if name.startswith(MARK)
        ]
        self.states = [
            name.removeprefix(self._prefix) for name in self._names if name.startswith(self._prefix)
        ]

    def set(self, state: str) -> None:
        """The new mark comes before the old ones go, so that an interruption leaves one."""
        new = self._prefix + state
        if new not in self._names:
            self._gateway.ask("auth/role/add", name=new)
        for name in self._names:
            if name != new:
                self._gateway.ask("auth/role/delete", role=name)
        self._names = [new]


def _check_owner(mirror: Mirror, mark: _Mark, accounts: list[str], etcd: EtcdSide) -> None:
    """Raises NotOurs if the export would undo what others have done in etcd.

    A key with an equal value counts, too. Its lease or its place in a queue may differ, and without a mark
    it is the only sign that the missing keys may have been deleted.
    """
    if _RUNNING in mark.states:
        return
    ended = filter(None, (re.fullmatch("([0-9]+):([0-9]+)", state) for state in mark.states))
    revision, copied = max(((int(each[1]), int(each[2])) for each in ended), default=(0, 0))
    written = (f"the key {shown(key)}" for key in mirror.found.written_keys(revision))
    deleted = (f"the deleted key {shown(key)}" for key in mirror.found.lost_keys(copied, etcd.leases()))
    if names := list(islice(chain(written, deleted if revision else accounts), _SHOWN)):
        what = "was written to after the last export" if revision else "has data of its own"
        raise NotOurs(
            f"{etcd.gateway.url} {what}, such as {', '.join(names)}. Nothing was changed. If it is the right "
            "etcd, --replace gives that up, and makes it equal to this cluster"
        )
