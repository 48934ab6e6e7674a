"""history purge: takes the earlier values of a key or a path out of the history, and off the disks."""

from contextlib import suppress
from typing import NamedTuple

import click

from kvstore.cli import escapes, exit_codes, output
from kvstore.cli.admin.compact import compact_logs, say_compaction
from kvstore.cli.asking import YES, agrees, has_terminal
from kvstore.cli.data.kv import key_bytes
from kvstore.cli.options import Invocation
from kvstore.cli.progress import Progress
from kvstore.client.history.purge import Earlier, below_steps, earlier_steps, keys_steps
from kvstore.client.history.spans import keys_of
from kvstore.errors import PermissionDenied, TooLarge
from kvstore.protocol import prefix_range
from kvstore.protocol.key_paths import SEPARATOR
lazy from kvstore.client import Client


class _Below(NamedTuple):
    """The keys below a name that have `earlier` values, and how many keys exist there now."""

    earlier: dict[bytes, Earlier]
    present: int


@click.command("purge")
@click.argument("key")
@click.option("--recursive", is_flag=True, help="Also purge all keys below KEY.")
@YES
@click.pass_context
def purge(ctx: click.Context, key: str, recursive: bool, yes: bool) -> None:
    """Discard the earlier values of KEY for good, and take them off the disks of the nodes.

    This is for a secret that was stored by mistake: delete or replace it first, because the current value
    stays. The store's own history is compacted up to the last change of KEY, for all keys. Kept paths lose
    only these values. Each node then takes a snapshot and drops its log.

    On a terminal, the command shows how much goes, and asks. Without --recursive, it fails if it leaves
    earlier values below KEY.
    """
    invocation: Invocation = ctx.obj
    is_json, name = invocation.write_out == "json", key_bytes(key)
    if recursive:
        name = name.rstrip(SEPARATOR) or name[:1]
    with invocation.client() as client:
        _check_slash(client, name)
        below = _look_below(client, name, must=recursive)
        further = below.earlier if below and recursive else {}
        if has_terminal():
            _say_how_much(client, name, further)
            if not (yes or agrees("Purge them for good?")):
                ctx.exit(exit_codes.GENERAL)
        with Progress("purging"):
            purged = client.lowlevel.run(keys_steps([name, *further]))
        shown = escapes.in_one_line(name) + (" and the keys below it" if recursive else "")
        if not is_json:
            output.write_line(f"purged {output.counted(purged.values, 'earlier value')} of {shown}".encode())
        logs, code = compact_logs(invocation, client, (), purge=True)
        has_value = _has_value(client, name)
    if is_json:
        output.write_json(purged._asdict() | {"logs": logs})
    output.flush()
    if not purged.values:
        output.say(f"The history had no earlier value of {shown}. Unless it was compacted, check the name")
    if has_value:
        output.say(f"{key} still has its current value. If that is the secret, delete it and purge again")
    if code:
        output.say("assent: the nodes named above still have the values on their disks: purge again later")
    output.say(
        "A purge does not reach backups and their archives, free blocks of the disks, or clients that have "
        "read or were answered with the value: change the secret, too"
    )
    has_missed = _say_what_is_below(
        key, below, recursive=recursive, has_matched=purged.values > 0 or has_value
    )
    ctx.exit(code or (exit_codes.REFUSED if has_missed else exit_codes.OK))


def _check_slash(client: Client, name: bytes) -> None:
    """Other commands read `app` as `/app`. A purge takes keys as they are, and must not miss for that."""

    def has_earlier(key: bytes) -> bool:
        run = client.lowlevel.run
        return bool(run(earlier_steps(keys_of(key, "key"))) or run(below_steps(key)))

    with suppress(PermissionDenied, TooLarge):
        if not name.startswith(SEPARATOR) and not has_earlier(name) and has_earlier(SEPARATOR + name):
            shown = escapes.in_one_line(name)
            raise exit_codes.BadKey(f"nothing was purged: {shown} has no earlier values, but /{shown} has")


def _look_below(client: Client, name: bytes, *, must: bool) -> _Below | None:
    """Returns None if the user may not read there, which an operator need not."""
    present = 0
    try:
        with Progress("reading the history"), suppress(TooLarge):  # the longest keys have none below them
            present = client.range(
                *prefix_range(name.removesuffix(SEPARATOR) + SEPARATOR), count_only=True
            ).count
        return _Below(client.lowlevel.run(below_steps(name)), present)
    except PermissionDenied as error:
        if must:
            raise PermissionDenied(
                f"nothing was purged: --recursive needs the right to read the path, too. {error.message}"
            ) from None
        return None


def _say_how_much(client: Client, name: bytes, further: dict[bytes, Earlier]) -> None:
    try:
        found: dict[bytes, Earlier] = client.lowlevel.run(earlier_steps(keys_of(name, "key"))) | further
    except PermissionDenied:
        output.say(
            "This discards the earlier values of a key that you may not read, and older history of all keys"
        )
        return
    values = output.counted(sum(each.values for each in found.values()), "earlier value")
    output.say(f"This discards {values} of {output.counted(len(found), 'key')}")
    if found:
        say_compaction(client, max(each.revision for each in found.values()))


def _say_what_is_below(key: str, below: _Below | None, *, recursive: bool, has_matched: bool) -> bool:
    """Returns whether the purge has missed values that its user is likely to have meant."""
    if below is None:
        output.say(f"Only this one key was purged. You may not read whether there are values below {key}")
    elif below.earlier and not recursive:
        values = output.counted(sum(each.values for each in below.earlier.values()), "earlier value")
        example = escapes.in_one_line(min(below.earlier))
        output.say(
            f"assent: the history still has {values} below {key}, such as in {example}: add --recursive"
        )
        return True
    elif below.present and (recursive or not has_matched):
        remedy = "If the secret is among them, delete it and purge with --recursive"
        output.say(
            f"assent: the current values of {output.counted(below.present, 'key')} below {key} stay. {remedy}"
        )
        return not recursive
    return False


def _has_value(client: Client, key: bytes) -> bool:
    try:
        return client.get(key) is not None
    except PermissionDenied:
        return False
