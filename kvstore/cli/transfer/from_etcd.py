"""Copies the keys and leases of an etcd, so that its clients can switch to this cluster.

Knows both sides of a mirror. It can be repeated: then it only changes what differs. So a large etcd is copied
while it serves, and once more, quickly, when its clients have stopped.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Final

from kvstore.cli import output
from kvstore.cli.exit_codes import NotEqual
from kvstore.cli.progress import Progress
from kvstore.cli.transfer.assent_side import AssentSide
from kvstore.cli.transfer.etcd_gateway import Gateway
from kvstore.cli.transfer.etcd_side import EtcdSide
from kvstore.cli.transfer.mirror import Mirror, oldest_kept, shown
from kvstore.errors import AssentError, ChangeRefused, TooLarge
from kvstore.key_files import ROOT
from kvstore.protocol import MAX_KEY_BYTES, MAX_PUT_BYTES

if TYPE_CHECKING:
    from kvstore.cli.options import Invocation
    from kvstore.cli.transfer.comparison import Comparison
    from kvstore.client import Client

# How far the revisions go above etcd's. They then stay ahead for a repeated import, despite writes to etcd.
# They cannot be raised again once all keys are here. 10 000 writes a second use this up in a day.
MARGIN: Final = 1_000_000_000


@dataclass(slots=True)
class TakenOver:
    """What an import has found and done."""

    keys: int  # in etcd
    changed: int  # puts and deletes that this cluster needed
    leases: int
    etcd_revision: int
    revision: int  # of this cluster, at the end
    equal: bool  # whether this cluster was found to have all that etcd has now


def import_etcd(invocation: Invocation, gateway: Gateway, *, replace: bool, prepare: bool) -> None:
    """Carries out `assent import --from-etcd`."""
    etcd = EtcdSide(gateway)
    is_user = invocation.keys is not None and invocation.keys.name != ROOT
    with (
        invocation.client() as client,
        closing(AssentSide(client, invocation.async_client, is_user=is_user)) as ours,
        Progress("reading etcd") as progress,
    ):
        done = take_over(etcd, ours, progress.tell, replace=replace, prepare=prepare)
    if invocation.write_out == "json":
        output.write_json(asdict(done))
    else:
        keys, changed = output.counted(done.keys, "key"), output.counted(done.changed, "key")
        output.write_line(
            f"took over {keys} and {output.counted(done.leases, 'lease')}: {changed} changed here, where the "
            f"revision is {done.revision} now, above etcd's {done.etcd_revision}".encode()
        )
    if prepare:
        output.say("now stop etcd's clients, and import again with --replace in place of --prepare")
    elif etcd.revision() != done.etcd_revision:
        output.say("etcd was written to meanwhile: stop its clients, and import again")
    elif not done.equal:
        raise NotEqual("keys changed here during the import: stop what writes to them, and import again")


def take_over(
    etcd: EtcdSide, ours: AssentSide, tell: Callable[[str], None], *, replace: bool, prepare: bool = False
) -> TakenOver:
    """Copies all keys, and without `prepare` all leases. `replace` deletes the keys that etcd lacks."""
    with closing(Mirror(etcd, ours, tell, deletes=replace)) as mirror:
        mirror.compare()
        _check_room(mirror.found, etcd)
        _go_above(ours.client, mirror.done.source_revision)
        if prepare:
            mirror.copy_keys()
        else:
            mirror.copy_all()
    done = mirror.done
    # In this cluster's history, the same revision numbers mean other changes than in etcd.
    ours.compact(oldest_kept(done.source_revision))
    is_equal = done.is_equal and etcd.revision() == done.source_revision
    changed = done.put + done.deleted
    return TakenOver(done.keys, changed, done.leases, done.source_revision, ours.revision(), is_equal)


def _check_room(found: Comparison, etcd: EtcdSide) -> None:
    """Raises an error for what has no place in this cluster, before anything is written."""
    for key, size_bytes in found.larger_than(MAX_KEY_BYTES, MAX_PUT_BYTES):
        reason = f"key and value have {size_bytes} bytes, more than {MAX_PUT_BYTES}"
        if len(key) > MAX_KEY_BYTES:
            reason = f"the key has {len(key)} bytes, more than {MAX_KEY_BYTES}"
        raise TooLarge(f"cannot take over the key that begins with {shown(key)}: {reason}")
    if (lease := min(etcd.leases(), default=0)) < 0:
        raise AssentError(f"cannot take over the lease {lease}: its id is negative. Revoke it, or let it end")


def _go_above(client: Client, revision: int) -> None:
    """Raises the revision of this cluster far above etcd's, because etcd's clients remember revisions.

    If the cluster has too many keys for that, it is enough that its revision is already ahead.
    """
    present = client.range("/", "0", count_only=True).revision
    if present >= revision + MARGIN // 2:  # as in a repeated import
        return
    _check_members(client)
    try:
        client.cluster.raise_revision(revision + MARGIN)
    except TooLarge:
        if present < oldest_kept(revision):
            raise AssentError(
                "this cluster has too many keys of its own to go on above etcd's revisions: "
                "import into a new one"
            ) from None


def _check_members(client: Client) -> None:
    """Raises ChangeRefused unless every member is known to support raising the revision."""
    status = client.status()
    endpoints = {status.node: status.client_endpoint, **status.peers}
    for name in status.members:
        try:
            member = client.status(status.way_to(name, endpoints[name]))
        except (AssentError, KeyError):
            raise ChangeRefused(f"member {name} does not answer: start or remove it", "unhealthy") from None
        if member.watched_members is None:
            raise ChangeRefused(f"member {name} has version {member.version}: upgrade it", "unknown_verb")
