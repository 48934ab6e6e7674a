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
from kvstore.cli.transfer.mirror import Mirror, oldest_kept
from kvstore.cli.transfer.room import check_assent
from kvstore.errors import AssentError, TooLarge
from kvstore.key_files import ROOT

if TYPE_CHECKING:
    from kvstore.cli.options import Invocation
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
    why_not_equal: str  # empty after a preparation, which proves nothing
    kept: int  # keys that only this cluster has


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
    elif not done.equal:
        raise NotEqual(f"{done.why_not_equal}: stop the writers, and import again")
    elif done.kept:
        output.say(
            f"kept {output.counted(done.kept, 'key')} that etcd does not have: --replace deletes such keys"
        )


def take_over(
    etcd: EtcdSide, ours: AssentSide, tell: Callable[[str], None], *, replace: bool, prepare: bool = False
) -> TakenOver:
    """Copies all keys, and without `prepare` all leases. `replace` deletes the keys that etcd lacks."""
    with closing(Mirror(etcd, ours, tell, deletes=replace)) as mirror:
        mirror.compare()
        check_assent(mirror.found, etcd, ours, replace=replace)
        _go_above(ours.client, mirror.done.source_revision)
        if prepare:
            mirror.prepare()
        else:
            mirror.copy_all()
        why = "" if prepare else mirror.why_not_equal()
        done, kept = mirror.done, mirror.found.own_count()
    revision = etcd.revision()
    # In this cluster's history, the same revision numbers mean other changes than in etcd.
    ours.compact(oldest_kept(revision))
    counts = done.keys, done.put + done.deleted, done.leases
    return TakenOver(*counts, revision, ours.revision(), not (prepare or why), why, kept)


def _go_above(client: Client, revision: int) -> None:
    """Raises the revision of this cluster far above etcd's, because etcd's clients remember revisions.

    If the cluster has too many keys for that, it is enough that its revision is already ahead.
    """
    present = client.range("/", "0", count_only=True).revision
    if present >= revision + MARGIN // 2:  # as in a repeated import
        return
    try:
        client.cluster.raise_revision(revision + MARGIN)
    except TooLarge:
        if present < oldest_kept(revision):
            raise AssentError(
                "this cluster has too many keys of its own to go on above etcd's revisions: "
                "import into a new one"
            ) from None
