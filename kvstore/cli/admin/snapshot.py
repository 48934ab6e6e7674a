"""snapshot: saves all keys of a cluster to a file, and makes a new cluster from it.

`save` knows only the client, and `restore` no network at all. Each imports what it needs when it runs.
"""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kvstore.cli import Group, exit_codes, output
from kvstore.cli.admin import archive
from kvstore.cli.admin.wal import BACKUP, inspect
from kvstore.cli.moments import Moment, Period
from kvstore.cli.options import Invocation
from kvstore.cli.params import NOT_NEGATIVE, POSITIVE, Address, Duration
from kvstore.cli.progress import Progress

if TYPE_CHECKING:
    from datetime import datetime

    from kvstore.archive.place import Place
    from kvstore.backup.restore import RestoredNode
    from kvstore.backup.salvage import Salvaged
    from kvstore.client.ops.snapshot import SavedSnapshot

_FILE = click.Path(path_type=Path, dir_okay=False)
KEEP_CHANGES_SECONDS = 7 * 86_400
FIRST_RETRY_SECONDS = 60  # after a failure. The pause doubles with each failure, up to --every


@click.group("snapshot", cls=Group)
def snapshot() -> None:
    """Back up all keys to a file, and begin a new cluster from it."""


snapshot.add_command(inspect)
snapshot.add_command(archive.list_moments)
snapshot.add_command(archive.verify)


@snapshot.command("save")
@click.argument("file", type=Address(dir_okay=False))
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.pass_context
def save(ctx: click.Context, file: Path | str, force: bool) -> None:
    """Save all keys to FILE.

    The file has the keys as of one moment after the command began. Others can write meanwhile. FILE appears
    only when it is complete and verified. If FILE is -, the backup then goes to standard output. FILE may
    also be s3://BUCKET/PATH.

    If a node sends nothing for --timeout seconds, the next one of --endpoints is asked. A node serves two
    backups at a time.
    """
    invocation: Invocation = ctx.obj
    if isinstance(file, str):
        _show_saved(invocation, file, _save_to_bucket(invocation, file, overwrite=force))
    elif str(file) == "-":
        _save_to_stdout(invocation)
    else:
        _show_saved(invocation, file, _save(invocation, file, overwrite=force))


def _save_to_bucket(invocation: Invocation, address: str, *, overwrite: bool) -> SavedSnapshot:
    from tempfile import TemporaryDirectory

    from kvstore.archive.bucket import Bucket

    folder, _, name = address.rpartition("/")
    if not name or folder == "s3:/":
        raise click.BadParameter("expected s3://BUCKET/NAME, with the name of the backup", param_hint="FILE")
    bucket = Bucket(folder)
    if bucket.has(name) and not overwrite:
        raise exit_codes.NameTaken(f"{address} is there already: give another name, or --force to replace it")
    with TemporaryDirectory(prefix="assent-backup-") as scratch:
        saved = _save(invocation, file := Path(scratch) / "backup")
        with Progress("uploading"):
            bucket.upload(name, file)
    return saved


def _save_to_stdout(invocation: Invocation) -> None:
    """Writes the backup only once it is complete, so that a reader cannot mistake a part for the whole."""
    if sys.stdout.isatty():
        raise click.UsageError("a backup is not text: write it to a pipe or a file")
    import shutil
    from tempfile import TemporaryDirectory

    with TemporaryDirectory(prefix="assent-backup-") as folder:
        file = Path(folder) / "backup"
        _save(invocation, file)
        with file.open("rb") as saved:
            shutil.copyfileobj(saved, sys.stdout.buffer)


@snapshot.command("schedule")
@click.argument("directory", metavar="DIR", type=Address(file_okay=False, writable=True))
@click.option("--continuous", is_flag=True, help="Also save every change, within seconds.")
@click.option("--every", type=Duration(), default="1h", show_default=True, help="The time between snapshots.")
@click.option("--keep", type=POSITIVE, default=24, show_default=True, metavar="N", help="Keep the newest N.")
@click.option(
    "--keep-daily",
    type=NOT_NEGATIVE,
    default=7,
    show_default=True,
    metavar="N",
    help="Also keep the last snapshot of each of N days.",
)
@click.option(
    "--keep-weekly",
    type=NOT_NEGATIVE,
    default=4,
    show_default=True,
    metavar="N",
    help="Also keep the last snapshot of each of N weeks.",
)
@click.option(
    "--keep-changes",
    type=Period(),
    help="With --continuous: keep each moment of this time restorable.  [default: 7d]",
)
@click.option("--once", is_flag=True, help="Save one snapshot and end, as for cron.")
@click.pass_context
def schedule(
    ctx: click.Context,
    /,
    directory: Path | str,
    continuous: bool,
    every: int,
    keep_changes: int | None,
    once: bool,
    **counts: int,
) -> None:
    """Save all keys regularly to files in DIR, and delete old files.

    The first snapshot is saved at once. Each is tested by a restore below TMPDIR. Old ones are deleted only
    after that. DIR/untried is a snapshot whose test has not ended, or has failed. DIR must exist, so that
    nothing is saved to a disk that is not mounted.

    Of several commands for one DIR, only the first runs. After a failure the next try comes sooner. The
    command runs until Ctrl-C or SIGTERM, and then ends with the exit code of the last try. DIR/last-good.prom
    tells monitors when the last good snapshot was taken.

    With --continuous, DIR becomes an archive, from which each moment can be restored. It belongs to one
    cluster, and several commands may write it. DIR may also be s3://BUCKET/PATH.
    """
    from datetime import UTC, datetime

    from kvstore.archive.keeper import Policy
    from kvstore.archive.place import place_at
    from kvstore.archive.rotation import Rotation
    from kvstore.cli.admin.snapshot_folder import SnapshotBucket, SnapshotFolder

    if keep_changes and not continuous:
        raise click.UsageError("--keep-changes needs --continuous")
    if isinstance(directory, Path) and not directory.exists():
        why = "It is not made here, because it may be on a disk that is not mounted"
        raise click.BadParameter(f"{directory} does not exist: make it first. {why}", param_hint="DIR")
    invocation: Invocation = ctx.obj
    rotation = Rotation(counts["keep"], counts["keep_daily"], counts["keep_weekly"])
    if continuous:
        policy = Policy(every, rotation, keep_changes or KEEP_CHANGES_SECONDS)
        ctx.exit(archive.follow(invocation, directory, policy, once=once))
    with (
        SnapshotFolder(directory, rotation)
        if isinstance(directory, Path)
        else SnapshotBucket(place_at(directory), rotation)
    ) as folder:

        def take() -> None:
            file, saved = folder.take(
                lambda untried: _save(invocation, untried, overwrite=True), datetime.now(UTC)
            )
            _show_saved(invocation, file, saved)
            output.flush()

        if once:
            take()
        else:
            ctx.exit(_repeat(take, every))


def _repeat(take: Callable[[], None], every_seconds: int) -> int:
    """Takes one snapshot after the other, until a signal. Returns the exit code of the last try."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that SIGTERM acts like Ctrl-C
    code = failures = 0
    try:
        while True:
            next_at = time.monotonic() + every_seconds
            try:
                take()
                code = failures = 0
            except Exception as error:
                found = exit_codes.code_of(error)
                if found in (None, exit_codes.USAGE):
                    raise
                code = found or exit_codes.GENERAL
                pause_seconds = min(FIRST_RETRY_SECONDS << failures, every_seconds)
                failures += 1
                next_at = time.monotonic() + pause_seconds
                click.echo(f"assent: {exit_codes.message_of(error)}", err=True)
                click.echo(f"assent: the next try is in {pause_seconds} s", err=True)
            time.sleep(max(0.0, next_at - time.monotonic()))
    except KeyboardInterrupt:
        return code


@snapshot.command("restore")
@click.argument("file", type=BACKUP)
@click.option("--name", required=True, help="The name of this node, one of those in --cluster.")
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="The directory to make. If it exists, it must be empty.",
)
@click.option(
    "--cluster",
    required=True,
    metavar="n1=ENDPOINT,…",
    help="All members of the new cluster and their peer endpoints.",
)
@click.option(
    "--token", default="", metavar="TEXT", help="Separates clusters that are made from the same FILE."
)
@click.option(
    "--keep-revisions",
    is_flag=True,
    help="Keep the history of FILE, and count on from its revision. Only to look at a backup: revisions, "
    "lock tokens and lease ids of the lost cluster come again.",
)
@click.option("--rev", "revision", type=POSITIVE, help="Of an archive: restore revision N.")
@click.option(
    "--at",
    type=Moment(may_be_revision=False),
    help="Of an archive: restore this time, such as 14:05 or '2h ago'.",
)
@click.pass_context
def restore(
    ctx: click.Context,
    /,
    file: Path | str,
    cluster: str,
    revision: int | None,
    at: datetime | None,
    **node: Any,
) -> None:
    """Make the data directory of one node of a new cluster, with the keys in FILE.

    Run this once for each member, with the same FILE, --cluster and --token. Then start the nodes. Nodes and
    running clients of the old cluster cannot talk to the new one.

    Before it serves, the new cluster raises its revision above all that the lost one gave out. It takes the
    time in microseconds for that, so the clocks of the nodes must be right.

    FILE may be packed with gzip, bzip2 or xz. If FILE is -, the backup comes from standard input. FILE may
    also be an s3:// address, or an archive. Of an archive, the newest moment is restored, or that of --at or
    --rev. Several members need the same --rev, which `assent snapshot list` shows.
    """
    from kvstore.node.settings import parse_cluster

    try:
        members = parse_cluster(cluster)
    except ValueError as error:
        expected = "expected n1=tcp://HOST:PORT,n2=…"
        raise click.BadParameter(f"{error}; {expected}", param_hint="--cluster") from None
    if node["name"] not in members:
        among = ", ".join(sorted(members))
        raise click.BadParameter(f"{node['name']!r} is not among the members {among}", param_hint="--name")
    if revision and at:
        raise click.UsageError("use either --rev or --at, not both")
    if (place := archive.archive_at(file)) is not None:
        _restore_moment(ctx.obj, place, revision or at, members, node)
        return
    if revision or at:
        raise click.UsageError(f"--rev and --at need an archive, and {file} is a backup of one moment")
    from kvstore.backup.restore import restore_node
    from kvstore.cli.admin.unpack import unpacked

    with Progress("restoring the keys"), unpacked(file) as plain:
        restored = restore_node(plain, members=members, **node)
    _show_restored(ctx.obj, restored, node, {})
    if restored.users:
        output.say(
            "assent: users, keys and passwords are as in the backup: repeat all removals and changes since "
            "then. The nodes' logs list them as event=user_changed"
        )


def _restore_moment(
    invocation: Invocation,
    place: Place,
    when: int | datetime | None,
    members: dict[str, str],
    node: dict[str, Any],
) -> None:
    from kvstore.archive.catalog import time_of
    from kvstore.archive.restore import moment_of, restore_moment, store_at
    from raft.disk.directory_from_snapshot import check_free

    check_free(node["data_dir"])  # before the long part
    with archive.replaying(place) as (replay, progress):
        if len(members) > 1 and not isinstance(when, int):
            # "The newest" and "2h ago" are other moments on the next machine.
            revision = store_at(replay, when).mark.revision
            which = "that time" if when else "the newest moment"
            raise click.UsageError(
                f"all members need the same moment. For {which}, give each --rev {revision}"
            )
        moment = moment_of(replay, when)
        progress.doing = "writing the data directory"
        restored = restore_moment(moment.rebuilt, members=members, **node)
    time = time_of(moment.mark.time_ms).isoformat() if moment.mark.time_ms else None
    more = {"time": time, "removed": moment.removed, "changed_later": moment.changed}
    _show_restored(invocation, restored, node, more, str(moment.mark))
    for warning in moment.warnings:
        output.say(f"assent: {warning}")
    if moment.removed:
        output.say(
            f"assent: users and keys that were removed later stay removed: {', '.join(moment.removed)}"
        )
    if moment.changed:
        names = ", ".join(moment.changed)
        output.say(f"assent: these users got other rights or passwords later, so repeat that: {names}")


@snapshot.command("salvage")
@click.argument("directory", metavar="DIR", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.argument("file", type=_FILE)
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@click.pass_context
def salvage(ctx: click.Context, directory: Path, file: Path, force: bool) -> None:
    """Save what can still be read of a damaged data directory.

    Use it only if neither a majority of the nodes nor a backup is left. FILE may lack writes that were
    acknowledged, and may have writes that were not. `assent snapshot restore` accepts it.

    DIR is the data directory of a stopped node, or the log in it. Nothing in it is changed.
    """
    from kvstore.backup.salvage import salvage as write_remains

    with Progress("reading what is left"):
        found = write_remains(directory, file, overwrite=force)
    _show_salvaged(ctx.obj, file, found)


def _save(invocation: Invocation, file: Path, *, overwrite: bool = False) -> SavedSnapshot:
    with invocation.client() as client, Progress("waiting for a node") as progress:

        def tell(done_bytes: int, size_bytes: int) -> None:
            progress.doing = f"the node takes the snapshot, {_mebibytes(done_bytes)}"
            if size_bytes:
                progress.doing = f"{100 * done_bytes // size_bytes} % of {_mebibytes(size_bytes)}"

        return client.cluster.save_snapshot(
            file, overwrite=overwrite, on_progress=tell, timeout_seconds=invocation.timeout_seconds
        )


def _mebibytes(size_bytes: int) -> str:
    return f"{size_bytes / (1 << 20):.1f} MiB"


def _show_saved(invocation: Invocation, file: Path | str, saved: SavedSnapshot) -> None:
    facts = {
        "file": str(file),
        "cluster_id": saved.cluster_id,
        "node": saved.node,
        "index": saved.log_index,
        "term": saved.term,
        "revision": saved.revision,
        "keys": saved.keys,
        "bytes": saved.file_bytes,
        "checksum": f"{saved.checksum:08x}",
    }
    keys = output.counted(saved.keys, "key")
    _show(invocation, facts, f"saved {keys} at revision {saved.revision} to {file}")


def _show_salvaged(invocation: Invocation, file: Path, found: Salvaged) -> None:
    facts: dict[str, object] = {
        "file": str(file),
        "cluster_id": found.cluster_id,
        "node": found.node,
        "fenced": found.fenced,
        "index": found.log_index,
        "term": found.term,
        "revision": found.revision,
        "keys": found.keys,
        "damages": found.damages,
    }
    if found.fenced is not None:
        click.echo(f"assent: {found.fenced}", err=True)
    for damage in found.damages:
        click.echo(f"assent: left out: {damage}", err=True)
    keys = output.counted(found.keys, "key")
    _show(invocation, facts, f"found {keys} at revision {found.revision}, saved to {file}")


def _show_restored(
    invocation: Invocation,
    restored: RestoredNode,
    node: dict[str, Any],
    more: Mapping[str, object],
    at: str = "",
) -> None:
    data_dir = node["data_dir"]
    facts = {
        "data_dir": str(data_dir),
        "node": restored.node,
        "cluster_id": restored.cluster_id,
        "old_cluster_id": restored.old_cluster_id,
        "members": restored.members,
        "index": restored.log_index,
        "term": restored.term,
        "revision": restored.revision,
        "keys": restored.keys,
        "raises_revision": not node["keep_revisions"],
        **more,
    }
    text = (
        f"{data_dir} is the directory of {restored.node} in the new cluster {restored.cluster_id}, "
        f"with {output.counted(restored.keys, 'key')} at {at or f'revision {restored.revision}'}"
    )
    if len(restored.members) > 1:
        text += "; restore every member before you start any"
    _show(invocation, facts, text)


def _show(invocation: Invocation, facts: dict[str, object], text: str) -> None:
    if invocation.write_out == "json":
        output.write_json(facts)
    elif invocation.write_out == "table":
        output.write_table(("WHAT", "IS"), [(name.upper(), _cell(value)) for name, value in facts.items()])
    else:
        output.write_line(text.encode())


def _cell(value: object) -> str:
    if isinstance(value, dict):
        return ",".join(f"{name}={where}" for name, where in value.items())
    return ",".join(value) if isinstance(value, list) else str(value)
