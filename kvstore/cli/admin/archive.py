"""snapshot list and verify, and what other commands do with an archive or with object storage.

Each function imports what it needs when it runs, so that other commands start quickly.
"""

from __future__ import annotations

import gc
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kvstore.cli import exit_codes, output
from kvstore.cli.options import Invocation
from kvstore.cli.params import Address
from kvstore.cli.progress import Progress

if TYPE_CHECKING:
    from kvstore.archive.catalog import Base, Catalog, Mark
    from kvstore.archive.keeper import Policy
    from kvstore.archive.place import Place
    from kvstore.archive.replay import Replay

_ARCHIVE = click.argument("address", metavar="ARCHIVE", type=Address(exists=True, file_okay=False))


def archive_at(source: Path | str) -> Place | None:
    """Returns None if `source` is a single backup file."""
    if isinstance(source, Path) and (str(source) == "-" or not source.is_dir()):
        return None
    from kvstore.archive.bucket import Bucket
    from kvstore.archive.place import place_at

    if isinstance(source, str):
        folder, _, name = source.rpartition("/")
        if name and folder != "s3:/" and Bucket(folder).has(name):
            return None
    return place_at(source)


@contextmanager
def replaying(place: Place) -> Iterator[tuple[Replay, Progress]]:
    from kvstore.archive.errors import WrongArchive
    from kvstore.archive.replay import Replay

    # The collector would walk a growing store again and again, and find nothing.
    gc.disable()
    try:
        with Progress("listing the archive") as progress:
            try:
                replay = Replay(place, lambda doing: setattr(progress, "doing", doing))
            except WrongArchive as error:
                raise click.UsageError(str(error)) from None
            yield replay, progress
    finally:
        gc.enable()


def follow(invocation: Invocation, address: Path | str, policy: Policy, *, once: bool) -> int:
    """Writes the archive until a signal comes. Returns the exit code of the last try."""
    from kvstore.archive.place import place_at
    from kvstore.archive.service import Service

    place = place_at(address)

    def on_base(base: Base) -> None:
        if invocation.write_out == "json":
            output.write_json({"file": f"{place.address}/{base.name}", "revision": base.mark.revision})
        else:
            output.write_line(f"saved a base backup at {base.mark} to {place.address}".encode())
        output.flush()

    with invocation.client() as one, invocation.client() as other:
        service = Service((one, other), invocation.endpoints, place, policy, warn=_warn, on_base=on_base)
        if once:
            service.once()
            return exit_codes.OK
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that SIGTERM acts like Ctrl-C
        try:
            service.run()
        except KeyboardInterrupt:
            pass
    error = service.last_error
    return exit_codes.OK if error is None else exit_codes.code_of(error) or exit_codes.GENERAL


def _warn(text: str) -> None:
    output.say(f"assent: {text}")


@click.command("list")
@_ARCHIVE
@click.pass_context
def list_moments(ctx: click.Context, address: Path | str) -> None:
    """Show which moments an archive can restore.

    ARCHIVE is the directory or the s3:// address of `assent snapshot schedule --continuous`. Each revision
    within a line can be restored. Only the names of the files are read: `assent snapshot verify` checks them.
    """
    from kvstore.archive.place import place_at

    with replaying(place_at(address)) as (replay, _):
        catalog = replay.catalog
    _show(ctx.obj, catalog, {})
    if catalog.restorable_index < catalog.last_index:
        _warn("later changes are there, but cannot be restored until the archiver has saved another base")


@click.command("verify")
@_ARCHIVE
@click.pass_context
def verify(ctx: click.Context, address: Path | str) -> None:
    """Restore everything in an archive on trial.

    Each base backup is restored in memory, and the changes behind it are applied. They must lead to the next
    base. This takes as much memory as a node. Nothing is changed, and the archiver may go on meanwhile.
    """
    from kvstore.archive.place import place_at

    with replaying(place_at(address)) as (replay, _):
        problems = replay.verify()
    if ctx.obj.write_out == "json":
        _show(ctx.obj, replay.catalog, {"problems": problems})
    elif not problems:
        _show(ctx.obj, replay.catalog, {})
        output.write_line(b"all of it was restored on trial")
    for problem in problems:
        _warn(problem)
    output.flush()
    ctx.exit(exit_codes.CORRUPT if problems else exit_codes.OK)


def _show(invocation: Invocation, catalog: Catalog, more: dict[str, Any]) -> None:
    from kvstore.archive.catalog import time_of
    from kvstore.cli.times import format_time

    def as_json(mark: Mark) -> dict[str, object]:
        return {"revision": mark.revision, "time": time_of(mark.time_ms).isoformat()}

    def cells(mark: Mark) -> tuple[str, str]:
        return str(mark.revision), format_time(time_of(mark.time_ms))

    spans, newest = catalog.spans, catalog.spans[-1].end
    if invocation.write_out == "json":
        listed = [
            {"from": as_json(span.start), "to": as_json(span.end), "bases": len(span.bases)} for span in spans
        ]
        facts = {"spans": listed, "newest_revision": newest.revision, "bytes": sum(catalog.sizes.values())}
        output.write_json(facts | more)
        return
    rows = []
    for span in spans:
        end = span.end._replace(time_ms=span.last_time_ms)
        rows.append((*cells(span.start.rounded_up), *cells(end), str(len(span.bases))))
    if invocation.write_out == "simple":
        for row in rows:
            output.write_line(*(cell.encode() for cell in row))
        return
    output.write_table(("FROM REVISION", "FROM TIME", "TO REVISION", "TO TIME", "BASES"), rows)
    if len(spans) > 1:
        output.write_line(b"the revisions between two lines are not in the archive")
    output.write_line(f"the newest moment is --rev {newest.revision}".encode())
