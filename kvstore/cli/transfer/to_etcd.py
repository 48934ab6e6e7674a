"""Copies the keys, leases, users and roles of this cluster to an etcd, and proves that both are equal.

Knows both sides of a mirror. It can be repeated: then it only changes what differs.

An export leaves a mark in etcd, by which the next run knows what others have changed since.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import asdict, dataclass
from itertools import chain, islice, product
from typing import Final

from kvstore.cli import output
from kvstore.cli.progress import Progress
from kvstore.move import etcd_users, stages
from kvstore.move.assent_side import AssentSide
from kvstore.move.comparison import Comparison, digest_of
from kvstore.move.errors import NotEqual, NotOurs
from kvstore.move.etcd_gateway import Gateway
from kvstore.move.etcd_side import EtcdSide
from kvstore.move.etcd_users import ROOT, Accounts
from kvstore.move.export_mark import PARTIAL, Mark, State
from kvstore.move.mirror import Mirror, oldest_kept, shown, warn_of_ended
from kvstore.move.room import check_etcd, check_other
lazy from kvstore.cli.options import Invocation

MARGIN: Final = 1_000_000_000  # by which etcd's revision is advised to exceed this cluster's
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
    warn_of_ended(done.ended_leases, ours.name, output.warn)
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
    gateway, status = etcd.gateway, ours.client.status()
    listed = ours.client.users.list()
    present = etcd_users.read_accounts(gateway)
    check_other(gateway, status.cluster_id)
    wanted = etcd_users.with_administrators(etcd_users.accounts_of(listed.users), present, gateway.user)
    mark, before = Mark(gateway, status.cluster_id), etcd.revision()
    with closing(Mirror(ours, etcd, tell, deletes=True)) as mirror:
        mirror.compare()
        found, done = mirror.found, mirror.done
        doubt = _why_other_store(mark.state, status.origin, found, ours)
        last = State() if doubt else mark.state
        if not replace:
            _check_owner(found, last, doubt, _other_accounts(last, wanted, present, gateway.user), ours, etcd)
        check_etcd(found, etcd)
        stage = last.stage if prepare else stages.of_last_run(last.stage, ours, etcd)

        accounts, is_changed = _fingerprint(wanted), bool(_differing(wanted, present))
        running = State(before, found.staying(last.copied), PARTIAL if is_changed else accounts, stage)
        mark.set(_dated(running, mirror, ours)._replace(origin=status.origin, is_running=True))
        tell("copying users")
        etcd_users.copy_accounts(gateway, wanted, present)
        mark.set(mark.state._replace(accounts=accounts))
        if prepare:
            mirror.prepare()
        else:
            mirror.copy_all(lambda: mark.set(mark.state._replace(copied=found.staying(mark.state.copied))))
        etcd_revision = etcd.revision()
        mark.set(
            _dated(State(etcd_revision, done.source_revision, accounts, stage, status.origin), mirror, ours)
        )
        why = _why_other_accounts(wanted, gateway)
        if prepare:
            check_etcd(mirror.found, etcd)  # once more, since it is only now known what the keys take there
        else:
            why = why or mirror.why_not_equal()
    if not (prepare or why) and ours.client.users.list().users_revision != listed.users_revision:
        why = "the users of Assent were changed meanwhile"
    is_equal = not (prepare or why)
    if is_equal:
        # These leases have no keys. A client of etcd may hold them, and otherwise they run out.
        for lease in etcd.leases() - ours.leases() if replace else ():
            etcd.revoke(lease)
        mark.set(mark.state._replace(stage=stages.finished(etcd)))
    revision = ours.revision()
    if etcd_revision >= oldest_kept(revision):
        etcd.compact(oldest_kept(revision))  # in etcd's history, these numbers mean other changes
    counts = done.keys, done.leases, len(wanted.users), len(wanted.roles), done.put, done.deleted
    removed = _removed(wanted, present)
    return HandedOver(*counts, removed, revision, etcd_revision, is_equal, why, done.ended_leases)


def _why_other_accounts(wanted: Accounts, gateway: Gateway) -> str:
    names = _differing(wanted, etcd_users.read_accounts(gateway))
    return f"etcd differs from what was copied, in {', '.join(names[:_SHOWN])}" if names else ""


def _differing(wanted: Accounts, present: Accounts) -> list[str]:
    return sorted({*etcd_users.endangered(wanted, present), *etcd_users.endangered(present, wanted)})


def _removed(wanted: Accounts, present: Accounts) -> list[str]:
    users = [f"the user {name}" for name in present.users if name not in wanted.users]
    return users + [f"the role {name}" for name in present.roles if name not in wanted.roles]


def _dated(state: State, mirror: Mirror, ours: AssentSide) -> State:
    seen = mirror.done.source_revision
    return state._replace(seen=seen, seen_ms=ours.changed_ms(seen, mirror.found.newest_put(seen)))


def _why_other_store(last: State, origin: int, found: Comparison, ours: AssentSide) -> str:
    """A store that was wiped or put back keeps its id, but makes the same revisions at a later time."""
    if last.origin not in (0, origin):
        return "another cluster with the same id"
    if ours.revision() < last.seen or 0 < last.seen_ms < ours.changed_ms(
        last.seen, found.newest_put(last.seen)
    ):
        return f"a revision {last.seen} that this cluster has lost, or never had"
    return ""


def _fingerprint(accounts: Accounts) -> str:
    users = sorted((name, sorted(roles)) for name, roles in accounts.users.items())
    roles = sorted((name, sorted(has.items())) for name, has in accounts.roles.items())
    return stages.fingerprint((users, roles))


def _other_accounts(last: State, wanted: Accounts, present: Accounts, login: str) -> list[str]:
    """Names the users and roles that a copy would change, unless etcd has them as the last export left them.

    To switch logins on, a person may have added root and the user of this export, or given them that role.
    """
    if last.accounts == PARTIAL:  # what is only missing may not have been copied yet
        holders = {name: roles | wanted.users.get(name, set()) for name, roles in present.users.items()}
        roles = {name: wanted.roles.get(name, {}) | has for name, has in present.roles.items()}
        return etcd_users.endangered(wanted, Accounts(holders, roles))
    if not last.revision:
        return etcd_users.endangered(wanted, present)
    admins = [name for name in {ROOT, login} if ROOT in present.users.get(name, ())]
    pasts = ((present.users[name], present.users[name] - {ROOT}, None) for name in admins)
    for past in product(*pasts):
        users = {**present.users, **dict(zip(admins, past, strict=True))}
        before = Accounts({name: roles for name, roles in users.items() if roles is not None}, present.roles)
        if _fingerprint(before) == last.accounts:
            return []
    return _differing(wanted, present)


def _written(found: Comparison, last: State, ours: AssentSide) -> Iterator[bytes]:
    """Yields the keys that others have put. An interrupted run has put only what this cluster had."""
    if not last.is_running:
        return found.written_keys(last.revision)
    return (
        key
        for key, digest, lease in found.written_otherwise(last.revision)
        if not any(
            digest_of(had.value) == digest and lease in (0, had.lease)
            for had in ours.versions(key, last.seen)
        )
    )


def _check_owner(
    found: Comparison, last: State, doubt: str, accounts: list[str], ours: AssentSide, etcd: EtcdSide
) -> None:
    """Raises NotOurs if the export would undo what others have done in etcd.

    A key with an equal value counts, too. Its lease or its place in a queue may differ, and without a mark
    it is the only sign that the missing keys may have been deleted.
    """
    side = etcd if last.stage == stages.COPYING else ours
    written = (f"the key {shown(key)}" for key in _written(found, last, ours))
    deleted = (f"the deleted key {shown(key)}" for key in found.lost_keys(last.copied, side.leases()))
    # After the move, a lease runs out here while its owner renews it in etcd.
    leased = found.own_leased_keys() if stages.is_finished(last.stage) else ()
    held = (f"the key {shown(key)}, whose lease a client may hold" for key, _, _ in leased)
    ended = filter(None, [stages.some_leases(stages.ended_since(last.stage, ours, etcd))])
    if names := list(islice(chain(written, deleted, accounts, ended, held), _SHOWN)):
        what = "has changes from after the last export" if last.revision else "has data of its own"
        if doubt:
            what = f"has the data of {doubt}"
        elif last.is_running:
            what = "has changes that the interrupted export may not have made"
        raise NotOurs(
            f"{etcd.gateway.url} {what}, such as {', '.join(names)}. Nothing was changed. If it is the right "
            "etcd, --replace gives that up, and makes it equal to this cluster"
        )
