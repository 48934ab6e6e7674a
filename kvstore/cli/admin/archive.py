"""snapshot list, verify and export, and what other commands do with an archive or with object storage.

Each function imports what it needs when it runs, so that other commands start quickly.
"""

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
lazy from contextlib import ExitStack
lazy from datetime import datetime

import click

from kvstore.cli import exit_codes, output
from kvstore.cli.admin.backup_files import ENCRYPTION_KEY, key_in, local_file
from kvstore.cli.moments import Moment
from kvstore.cli.options import Invocation
from kvstore.cli.params import POSITIVE, Address
from kvstore.cli.progress import Progress
lazy from kvstore.archive import restore
lazy from kvstore.archive.catalog import Mark, time_of
lazy from kvstore.archive.encrypted_storage import with_key
lazy from kvstore.archive.errors import BeyondTheEnd, WrongArchive
lazy from kvstore.archive.expectation import note_verified
lazy from kvstore.archive.lineage import Lineage
lazy from kvstore.archive.restore import write_moment
lazy from kvstore.archive.storage import Storage, archive_at, storage_at
lazy from kvstore.archive.unpack import unpacked
lazy from kvstore.backup.backup_file import BackupFile
lazy from kvstore.backup.loading import load_backup
lazy from kvstore.cli.times import format_time
lazy from kvstore.errors import AssentError
lazy from kvstore.state_machine.state_machine import StoreMachine

TELL_SECONDS = 3.0  # for a node to answer after a check; the cluster may be gone for good
ARCHIVE = click.argument("address", metavar="ARCHIVE", type=Address(exists=True, file_okay=False))


def moment_options[Command: Callable[..., None]](command: Command) -> Command:
    """Adds the options that choose a moment of an archive."""
    for option in (
        click.option(
            "--keep-users",
            is_flag=True,
            help="Of an archive: bring back all access that was taken away later, and skip a later login.",
        ),
        click.option(
            "--at",
            type=Moment(may_be_revision=False),
            help="Of an archive: take this time, such as 14:05 or '2h ago'.",
        ),
        click.option("--rev", "revision", type=POSITIVE, help="Of an archive: take revision N."),
    ):
        command = option(command)
    return command


def opened(address: Path | str, key_file: str) -> Storage:
    """Returns the archive at `address`. Raises WrongKey unless the key is its own, or both have none."""
    return with_key(storage_at(address), key_in(key_file))


def store_in(
    source: Path | str, when: int | datetime | None, key_file: str, present_revision: Callable[[], int]
) -> tuple[StoreMachine, str]:
    """For `revert --from`: returns the store in a backup, or at a moment of an archive, and a name for it.

    `present_revision` asks the cluster. An archive that has reached it also has all times up to now.
    """
    if archive_at(source) is None:
        with Progress("reading the backup"), unpacked(source, key_in(key_file)) as plain:
            loaded = load_backup(plain)
        for warning in loaded.warnings:
            warn(warning)
        return loaded.machine, f"the backup {source}"
    storage, present = opened(source, key_file), present_revision()
    with replaying(storage) as (lineage, _):
        part = lineage.part_at(when)
        try:
            rebuilt = lineage.store_at(when)
        except BeyondTheEnd:
            if isinstance(when, int) or part.catalog.spans[-1].end.revision != present:
                raise
            rebuilt = lineage.store_at(None)
    for damage in part.replay.damages.values():
        warn(damage)
    if when is None and rebuilt.mark.revision == present:
        warn("the archive's newest moment is the present: name an earlier one with --to")
    return rebuilt.machine, f"{rebuilt.mark} in the archive {storage.address}"


@contextmanager
def replaying(storage: Storage) -> Iterator[tuple[Lineage, Progress]]:

    # The collector would walk a growing store again and again, and find nothing.
    gc.disable()
    try:
        with Progress("listing the archive") as progress:
            lineage = Lineage(storage, lambda doing: setattr(progress, "doing", doing))
            if not lineage.based:
                try:
                    lineage.newest()
                except WrongArchive as error:
                    raise click.UsageError(str(error)) from None
            yield lineage, progress
    finally:
        gc.enable()


def warn(text: str) -> None:
    output.warn(f"assent: {text}")


def facts_of(moment: restore.Moment) -> dict[str, object]:

    time = time_of(moment.mark.time_ms).isoformat() if moment.mark.time_ms else None
    return {
        "time": time,
        "removed": moment.removed,
        "changed_later": moment.changed,
        "added_later": moment.added,
    }


def warn_of(moment: restore.Moment) -> None:
    for warning in moment.warnings:
        warn(warning)
    if moment.removed:
        names = ", ".join(moment.removed)
        warn(f"users and keys that were removed later stay removed: {names}. --keep-users brings them back")
    if moment.changed:
        warn(
            f"these users got other rights or passwords later: {', '.join(moment.changed)}. Revocations "
            "hold, unless you give --keep-users. Repeat the grants"
        )
    if moment.added:
        warn(
            f"these users and keys were added later, so add them again: {', '.join(moment.added)}. A key "
            "file works again after `assent user key add NAME LABEL --public KEY`"
        )


@click.command("export")
@ARCHIVE
@click.argument("file", type=Address(dir_okay=False))
@moment_options
@ENCRYPTION_KEY
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.pass_context
def export(
    ctx: click.Context,
    /,
    address: Path | str,
    file: Path | str,
    revision: int | None,
    at: datetime | None,
    keep_users: bool,
    key_file: str,
    force: bool,
) -> None:
    """Write one moment of an archive to FILE, as a backup.

    That is the newest moment, or that of --at or --rev. FILE is like one from `assent snapshot save`: all
    members can restore it, and it stays when the archive moves on. It is encrypted if the archive is. FILE
    may also be - or s3://BUCKET/PATH.
    """
    if revision and at:
        raise click.UsageError("use either --rev or --at, not both")
    storage = opened(address, key_file)
    with local_file(file, overwrite=force) as path, ExitStack() as stack:
        backup = BackupFile(path, overwrite=force, key=key_in(key_file))  # before the long part
        stack.callback(backup.abandon)
        with replaying(storage) as (lineage, progress):
            moment = lineage.moment_of(revision or at, keeps_users=keep_users)
            progress.doing = "writing the backup"
            meta = write_moment(moment.rebuilt, backup, lineage.clusters)
            backup.commit()
    keys = moment.rebuilt.machine.status()["keys"]
    assert isinstance(keys, int)
    if str(file) != "-" and ctx.obj.write_out == "json":
        facts = {"file": str(file), "cluster_id": moment.rebuilt.cluster_id, "index": meta.index}
        output.write_json(facts | {"revision": moment.mark.revision, "keys": keys} | facts_of(moment))
    elif str(file) != "-":
        output.write_line(f"saved {output.counted(keys, 'key')} at {moment.mark} to {file}".encode())
    warn_of(moment)


@click.command("list")
@ARCHIVE
@ENCRYPTION_KEY
@click.pass_context
def list_moments(ctx: click.Context, address: Path | str, key_file: str) -> None:
    """Show which moments an archive can restore.

    ARCHIVE is the directory or the s3:// address of `assent snapshot schedule --continuous`. Each revision
    within a line can be restored. Only the names of the files are read: `assent snapshot verify` checks them.
    """
    with replaying(opened(address, key_file)) as (lineage, _):
        catalog = lineage.based[-1].catalog
    _show(ctx.obj, lineage, {})
    if why := lineage.why_uncertain():
        warn(f"the last line may not be the newest: {why}")
    if catalog.restorable_index < catalog.last_index:
        warn("later changes are there, but cannot be restored until the archiver has saved another base")


@click.command("verify")
@ARCHIVE
@ENCRYPTION_KEY
@click.pass_context
def verify(ctx: click.Context, address: Path | str, key_file: str) -> None:
    """Restore everything in an archive on trial.

    Each base backup is restored in memory, and the changes behind it are applied. They must lead to the next
    base. This takes as much memory as a node. Nothing is changed, and the archiver may go on meanwhile.

    The cluster is told of a good result, so that it can warn when the checks stop. It need not be running.
    """
    with replaying(opened(address, key_file)) as (lineage, _):
        problems = lineage.verify()
    if ctx.obj.write_out == "json":
        _show(ctx.obj, lineage, {"problems": problems})
    elif not problems:
        _show(ctx.obj, lineage, {})
        output.write_line(b"all of it was restored on trial")
    for problem in problems:
        warn(problem)
    output.flush()
    if not problems:
        _tell_the_cluster(ctx.obj, lineage)
    ctx.exit(exit_codes.CORRUPT if problems else exit_codes.OK)


def _tell_the_cluster(invocation: Invocation, lineage: Lineage) -> None:

    try:
        with invocation.client() as client:
            seconds = min(invocation.timeout_seconds, TELL_SECONDS)
            why_not = note_verified(client, lineage.root.address, lineage.clusters, seconds)
    except (AssentError, click.UsageError) as error:
        why_not = str(error)
    if why_not:
        warn(f"the archive is sound, but the cluster was not told so: {why_not}")


def _show(invocation: Invocation, lineage: Lineage, more: dict[str, Any]) -> None:

    def as_json(mark: Mark) -> dict[str, object]:
        return {"revision": mark.revision, "time": time_of(mark.time_ms).isoformat()}

    def cells(mark: Mark) -> tuple[str, str]:
        return str(mark.revision), format_time(time_of(mark.time_ms))

    for text in lineage.left_out():
        warn(text)
    spans = [(part.cluster_id, span) for part in lineage.based for span in part.catalog.spans]
    newest = spans[-1][1].end
    if invocation.write_out == "json":
        listed = [
            {"from": as_json(span.start), "to": as_json(span.end), "bases": len(span.bases), "cluster_id": of}
            for of, span in spans
        ]
        size_bytes = sum(sum(part.catalog.sizes.values()) for part in lineage.parts)
        output.write_json({"spans": listed, "newest_revision": newest.revision, "bytes": size_bytes} | more)
        return
    header = ["FROM REVISION", "FROM TIME", "TO REVISION", "TO TIME", "BASES"]
    header += ["CLUSTER"] if len(lineage.based) > 1 else []
    rows = []
    for of, span in spans:
        end = span.end._replace(time_ms=span.last_time_ms)
        rows.append((*cells(span.start.rounded_up), *cells(end), str(len(span.bases)), of)[: len(header)])
    if invocation.write_out == "simple":
        for row in rows:
            output.write_line(*(cell.encode() for cell in row))
        return
    output.write_table(header, rows)
    if len(spans) > 1:
        output.write_line(b"the revisions between two lines are not in the archive")
    output.write_line(f"the newest moment is --rev {newest.revision}".encode())
