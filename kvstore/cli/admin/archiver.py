"""The commands that change an archive: snapshot schedule --continuous, prune and forget.

Each function imports what it needs when it runs, so that other commands start quickly.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from kvstore.cli import exit_codes, output
from kvstore.cli.admin.archive import ARCHIVE, Command, opened, replaying, warn
from kvstore.cli.admin.backup_files import ENCRYPTION_KEY
from kvstore.cli.asking import agrees, has_terminal
from kvstore.cli.moments import Period
from kvstore.cli.options import Invocation
from kvstore.cli.params import NOT_NEGATIVE, POSITIVE
from kvstore.cli.progress import Progress

if TYPE_CHECKING:
    from kvstore.archive.catalog import Base
    from kvstore.archive.place import Place
    from kvstore.archive.policy import Policy
    from kvstore.archive.service import Service

GIVE_UP_SECONDS = 600
FROZEN_SECONDS = 30  # beyond that time, until an interpreter in which no thread runs is ended


class Pace(NamedTuple):
    """The options of an archiver that its archive does not remember."""

    once: bool
    write_every: int | None
    give_up_after: int | None


def keep_options(command: Command) -> Command:
    """Adds the options for what is kept. They have no defaults here, because an archive remembers its own."""
    for name, kind, text in (
        (
            "--keep-changes",
            Period(),
            "Of an archive: keep each moment of this time restorable.  [default: 7d]",
        ),
        ("--keep-weekly", NOT_NEGATIVE, "Also keep the last snapshot of each of N weeks.  [default: 4]"),
        ("--keep-daily", NOT_NEGATIVE, "Also keep the last snapshot of each of N days.  [default: 7]"),
        ("--keep", POSITIVE, "Keep the newest N.  [default: 24]"),
    ):
        metavar = None if isinstance(kind, Period) else "N"
        command = click.option(name, type=kind, metavar=metavar, help=text)(command)
    return command


def follow(invocation: Invocation, place: Place, options: Mapping[str, int | None], pace: Pace) -> int:
    """Writes the archive until a signal comes. Returns the exit code of the last try."""
    from kvstore.archive.service import Service

    def on_base(base: Base) -> None:
        if invocation.write_out == "json":
            output.write_json({"file": f"{place.address}/{base.name}", "revision": base.mark.revision})
        else:
            output.write_line(f"saved a base backup at {base.mark} to {place.address}".encode())
        output.flush()

    policy = _policy_of(place, options)
    place.write_every_seconds = pace.write_every or place.write_every_seconds
    with invocation.client() as one, invocation.client() as other:
        service = Service((one, other), invocation.endpoints, place, policy, warn=warn, on_base=on_base)
        if pace.once:
            service.once()
            return exit_codes.OK
        return _run(service, pace.give_up_after or GIVE_UP_SECONDS)


def _policy_of(place: Place, options: Mapping[str, int | None]) -> Policy:
    from kvstore.archive.policy import Policy, read_policy

    stored = read_policy(place)
    policy = stored.with_options(options)
    if policy != stored != Policy():
        warn(f"{place.address} had the options {stored}, and now gets {policy}")
    elif policy != Policy().with_options(options):
        warn(f"{place.address} goes on with the options that it had: {policy}")
    return policy


def _run(service: Service, patience_seconds: int) -> int:
    import faulthandler

    def rewind() -> None:
        """A call that hangs with the interpreter's lock stops all threads, but for this one of C."""
        faulthandler.dump_traceback_later(patience_seconds + FROZEN_SECONDS, exit=True, file=2)

    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that SIGTERM acts like Ctrl-C
    try:
        service.run(patience_seconds, rewind)
    except KeyboardInterrupt:
        pass
    except Exception as error:
        if exit_codes.code_of(error) is None:
            raise
        warn(exit_codes.message_of(error))
        return _end(service, error)
    finally:
        faulthandler.cancel_dump_traceback_later()
    return _end(service, service.last_error)


def _end(service: Service, error: Exception | None) -> int:
    code = exit_codes.OK if error is None else exit_codes.code_of(error) or exit_codes.GENERAL
    if not service.has_ended():
        # Closing what a thread is stuck in might wait, too. An archive may be left at any moment.
        os._exit(code)
    return code


@click.command("forget")
@click.argument("address", metavar="[ARCHIVE]", required=False)
@click.pass_context
def forget(ctx: click.Context, address: str | None) -> None:
    """Let the cluster no longer expect an archive, or any archive if none is named.

    The cluster expects each archive that was written, and `assent doctor` warns when one stops. So stop its
    archiver for good first: one that runs makes the archive expected again. No file is deleted.
    """
    from kvstore.archive.expectation import name_of
    from kvstore.client.ops.upkeep import forget_archive_steps

    if address == "":  # an unset variable in a script would end the watch over all archives
        raise click.BadParameter("it is empty. Leave it out to forget all archives", param_hint="ARCHIVE")
    with ctx.obj.client() as client:
        known = [row.name for row in client.status().archives if row.name]
        name = "" if address is None else address if address in known else name_of(address)
        count = client.lowlevel.run(forget_archive_steps(name))
    if name and not count:
        warn(f"the cluster expects no archive at {name}. It expects {', '.join(known) or 'none by name'}")
        ctx.exit(exit_codes.KEY_NOT_FOUND)
    if ctx.obj.write_out == "json":
        output.write_json({"forgotten": count})
    else:
        output.write_line(f"the cluster no longer expects {name or 'any archive'}".encode())


@click.command("prune")
@ARCHIVE
@keep_options
@ENCRYPTION_KEY
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@click.pass_context
def prune(
    ctx: click.Context, /, address: Path | str, key_file: str, dry_run: bool, yes: bool, **options: int | None
) -> None:
    """Delete the old files of an archive now, such as when its disk is full.

    It keeps what the archiver would keep with these options. For an option that is left out, the archive's
    own holds. The newest moment always stays. The command shows how much would go, and asks. It needs no
    cluster and no room, and the archiver may go on meanwhile.
    """
    from kvstore.archive.catalog import PREFIXES, Catalog
    from kvstore.archive.policy import read_policy
    from kvstore.archive.rotation import surplus

    place = opened(address, key_file)
    with replaying(place) as (replay, _):
        catalog = replay.catalog
    names = surplus(catalog, read_policy(place).with_options(options), int(1000 * time.time()))
    left = Catalog({name: catalog.sizes[name] for name in catalog.sizes.keys() - names})
    size_bytes, start = sum(catalog.sizes[name] for name in names), left.spans[-1].start.rounded_up
    what = (
        f"{output.counted(len(names), 'file')} with {size_bytes / (1 << 20):.1f} MiB. The archive keeps "
        f"{output.counted(len(left.bases), 'base backup')}, and each moment from {start} on"
    )
    if names and not (dry_run or yes):
        if not has_terminal():
            raise click.UsageError(f"this would delete {what}. Give --yes for that")
        if not agrees(f"This deletes {what}. Go on?"):
            ctx.exit(exit_codes.GENERAL)
    with Progress("deleting"):
        for name in () if dry_run else names:
            place.delete(name)
        place.sweep(() if dry_run else PREFIXES)
    if ctx.obj.write_out == "json":
        facts = {"files": len(names), "bytes": size_bytes, "bases_left": len(left.bases)}
        output.write_json({**facts, "from_revision": start.revision, "deleted": not dry_run})
    else:
        output.write_line(f"{'would delete' if dry_run else 'deleted'} {what}".encode())
