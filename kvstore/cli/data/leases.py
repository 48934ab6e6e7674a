"""lease: grant, revoke, keep-alive, ttl and list.

Knows the blocking client and how results are written. The id of a lease is written in decimal digits.
"""

import sys
import time
from contextlib import suppress

import click

from kvstore.cli import Group, output
from kvstore.cli.params import POSITIVE, Seconds
from kvstore.errors import AssentError, LeaseNotFound
from kvstore.protocol.limits import NO_USER
from kvstore.system.lease_clock import lease_now
lazy from kvstore.client import Client
lazy from kvstore.client.ops.leases import revoke_call
lazy from kvstore.client.steps import Finish, Send, Steps

FAR_SECONDS = 1e12  # more than the cluster grants, so that its refusal names the limit
AT_ONCE = 100  # revocations
RETRY_SECONDS = 0.1  # after a renewal without an answer, while the lease may still be there


@click.group("lease", cls=Group)
def lease() -> None:
    """Manage leases.

    A lease ends when nobody renews it in time. Its keys, which `assent put --lease ID` stores, are deleted
    then.
    """


@lease.command("grant")
@click.argument("ttl", type=Seconds(0, FAR_SECONDS), metavar="TTL")
@click.option("--id", "lease_id", type=POSITIVE, help="Use N as the id.  [default: a free one]")
@click.pass_context
def grant(ctx: click.Context, ttl: float, lease_id: int | None) -> None:
    """Create a lease of TTL seconds.

    Shows its id and its TTL, which is at least 2. The lease ends after TTL seconds unless
    `assent lease keep-alive` renews it.
    """
    with ctx.obj.client() as client:
        granted = client.grant_lease(ttl, id=lease_id or 0)
    if ctx.obj.write_out == "json":
        output.write_json({"id": granted.id, "ttl": granted.ttl_seconds})
    else:
        output.write_line(f"lease {granted.id} ttl {granted.ttl_seconds}".encode())


@lease.command("revoke")
@click.argument("lease_id", type=POSITIVE, metavar="[ID]", required=False)
@click.option("--user", metavar="NAME", help="End all leases of this owner instead.")
@click.pass_context
def revoke(ctx: click.Context, lease_id: int | None, user: str | None) -> None:
    """End a lease now and delete its keys.

    If a program still works under a lock with that lease, the next holder works beside it.
    """
    if (lease_id is None) == (user is None):
        raise click.UsageError("give either an ID or --user")
    with ctx.obj.client() as client:
        if lease_id is not None:
            result = client.revoke_lease(lease_id)
            revision, deleted = result.revision, result.deleted
        else:
            ids = [number for number, owner in client.lease_owners().items() if owner == user]
            if not ids:
                output.say(f"assent: {user} has no leases. `assent lease list --owners` names the owners")
            deleted = client.lowlevel.run(_revoke_all(ids))
            revision = client.leases().revision
    if ctx.obj.write_out == "json":
        output.write_json({"revision": revision, "deleted": deleted})
    else:
        output.write_line(f"deleted {deleted}".encode())


def _revoke_all(ids: list[int]) -> Steps[int]:
    """Returns how many keys the leases had."""
    deleted = 0
    for start in range(0, len(ids), AT_ONCE):
        for begun in (yield Send([*map(revoke_call, ids[start : start + AT_ONCE])], None)):
            with suppress(LeaseNotFound):  # it has run out meanwhile
                deleted += (yield Finish(begun)).deleted
    return deleted


@lease.command("keep-alive")
@click.argument("lease_id", type=POSITIVE, metavar="ID")
@click.option("--once", is_flag=True, help="Renew it once and exit.")
@click.pass_context
def keep_alive(ctx: click.Context, lease_id: int, once: bool) -> None:
    """Renew a lease until Ctrl-C.

    It fails when the lease has ended.
    """
    with ctx.obj.client() as client:
        lost_at = lease_now()
        while True:
            asked_at = lease_now()
            ttl_seconds = _renew(client, lease_id, lost_at)
            lost_at = asked_at + ttl_seconds
            if ctx.obj.write_out == "json":
                output.write_json({"id": lease_id, "ttl": ttl_seconds})
            else:
                output.write_line(f"lease {lease_id} ttl {ttl_seconds}".encode())
            if once:
                return
            output.flush()
            time.sleep(ttl_seconds / 3)


def _renew(client: Client, lease_id: int, lost_at: float) -> int:
    """Returns the lease's TTL. Without an answer, tries again until the lease may have ended."""
    while True:
        try:
            [ttl_seconds] = client.keep_alive(lease_id).ttls
        except AssentError:
            if lease_now() >= lost_at:
                raise
            time.sleep(RETRY_SECONDS)
            continue
        if not ttl_seconds:
            raise LeaseNotFound(f"lease {lease_id} is not there: it has ended, or never existed")
        return ttl_seconds


@lease.command("ttl")
@click.argument("lease_id", type=POSITIVE, metavar="ID")
@click.option("--keys", is_flag=True, help="Also show its keys.")
@click.pass_context
def time_to_live(ctx: click.Context, lease_id: int, keys: bool) -> None:
    """Show how many seconds a lease has left.

    Also shows its TTL, how many keys it has, and the user that owns it. A missing lease has -1 seconds left,
    which is no failure.
    """
    with ctx.obj.client() as client:
        info = client.lease_info(lease_id, keys=keys)
        owner = user_of(client, lease_id)
    remaining = -1 if info.remaining_seconds is None else info.remaining_seconds
    ttl_seconds = info.ttl_seconds or 0
    if ctx.obj.write_out == "json":
        shown: dict[str, object] = {"id": lease_id, "remaining": remaining, "ttl": ttl_seconds}
        shown["key_count"] = info.key_count
        if owner:
            shown["owner"] = owner
        if keys:
            shown["keys"] = [output.json_bytes(key) for key in info.keys]
        output.write_json(shown)
        return
    line = f"remaining {remaining} ttl {ttl_seconds} keys {info.key_count}"
    output.write_line((f"{line} owner {owner}" if owner else line).encode())
    for key in info.keys:
        output.write_line(key)


def user_of(client: Client, lease_id: int) -> str:
    """Returns the user that owns a lease; empty if it has none."""
    owner = client.lease_owners([lease_id]).get(lease_id, NO_USER)
    return "" if owner == NO_USER else owner


@lease.command("list")
@click.option("--owners", "shows_owners", is_flag=True, help="Also show owners if the output is no terminal.")
@click.option("--user", metavar="NAME", help="Show only the leases of this user.")
@click.pass_context
def list_leases(ctx: click.Context, shows_owners: bool, user: str | None) -> None:
    """Show the ids of all leases.

    On a terminal, the user that owns a lease follows its id.
    """
    is_shown = shows_owners or ctx.obj.write_out != "simple" or sys.stdout.isatty()
    with ctx.obj.client() as client:
        found = client.leases()
        owners = client.lease_owners() if is_shown or user is not None else {}
    ids = [number for number in found.ids if user is None or owners.get(number) == user]
    if ctx.obj.write_out == "json":
        of_users = {str(each): owners[each] for each in ids if owners.get(each, NO_USER) != NO_USER}
        output.write_json(
            {"revision": found.revision, "ids": ids} | ({"owners": of_users} if of_users else {})
        )
        return
    has_users = shows_owners or (is_shown and any(owner != NO_USER for owner in owners.values()))
    for number in ids:
        output.write_line(b"%d" % number, *([owners.get(number, "-").encode()] if has_users else []))
