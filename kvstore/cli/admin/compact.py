"""compact: discards the history of the keys, or the log that a snapshot replaces.

Knows only the blocking client. One command compacts the history of the whole cluster. Each node compacts its
log on its own.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import click

from kvstore.cli import escapes, exit_codes, output
from kvstore.cli.asking import YES, agrees, has_terminal
from kvstore.cli.options import Invocation
from kvstore.cli.params import POSITIVE
from kvstore.cli.progress import Progress
from kvstore.client.errors import SnapshotBroken
from kvstore.errors import AssentError, Compacted, SnapshotGone, Unreachable
lazy from kvstore.cli.admin.status import look
lazy from kvstore.client import Client
lazy from kvstore.client.ops.snapshot import TakenSnapshot
lazy from kvstore.health.repairs import beyond_a_purge


@click.command("compact")
@click.argument("revision", type=POSITIVE, metavar="[REV]", required=False)
@click.option(
    "--log", "is_log", is_flag=True, help="Let each node take a snapshot and drop its log before it."
)
@click.option(
    "--node", "names", multiple=True, metavar="NAME", help="With --log: only this node. Can be repeated."
)
@YES
@click.pass_context
def compact(
    ctx: click.Context, revision: int | None, is_log: bool, names: tuple[str, ...], yes: bool
) -> None:
    """Discard the history before revision REV, which becomes the oldest that can be read.

    The current values stay. With --log, each node in turn also takes a snapshot and drops most of its log
    before it. With both REV and --log, it drops all of that log: values that were replaced or deleted up to
    REV have then left its files. Backups and kept paths still have them: see `assent history purge`.

    On a terminal, the command shows how much history goes, and asks.
    """
    if revision is None and not is_log:
        raise click.UsageError("give a revision REV, --log, or both")
    if names and not is_log:
        raise click.UsageError("--node works only with --log")
    invocation: Invocation = ctx.obj
    shown: dict[str, object] = {}
    code = exit_codes.OK
    with invocation.client() as client:
        discards = revision is not None and has_terminal() and say_compaction(client, revision)
        if discards and not (yes or agrees("Discard them for good?")):
            ctx.exit(exit_codes.GENERAL)
        if revision is not None:
            shown |= _compact_history(invocation, client, revision, is_log=is_log)
        if is_log:
            shown["logs"], code = compact_logs(invocation, client, names, purge=revision is not None)
    if invocation.write_out == "json":
        output.write_json(shown)
    ctx.exit(code)


def say_compaction(client: Client, revision: int) -> bool:
    """Says how much a compaction up to this revision discards. Returns whether that is anything."""
    status = client.status()
    oldest = max(status.compact_revision, 1)
    if revision <= oldest:
        return False
    count = f"{revision - oldest} of {max(status.revision, revision) - oldest + 1} revisions"
    output.say(f"The store's own history loses {count}, for all keys: those before {revision}")
    return True


def _compact_history(
    invocation: Invocation, client: Client, revision: int, *, is_log: bool
) -> dict[str, int]:
    try:
        with Progress("discarding history"):
            at = client.compact(revision).revision
    except Compacted as error:
        if not is_log:
            raise
        # The logs may still have that history, for example after this command has failed at one node.
        revision, at = error.compact_revision, client.status().revision
    if invocation.write_out != "json":
        output.write_line(f"compacted {revision}".encode())
    return {"revision": at, "compact_revision": revision}


def compact_logs(
    invocation: Invocation, client: Client, names: tuple[str, ...], *, purge: bool
) -> tuple[list[dict[str, object]], int]:
    """The result of each node, and the exit code. A failure on one node does not stop the others."""
    rows, statuses = look(client, invocation.timeout_seconds)
    known = {row["node"] for row in rows}
    if missing := sorted(set(names) - known):
        raise click.BadParameter(f"no node has the name {', '.join(missing)}", param_hint="--node")
    done: list[dict[str, object]] = []
    code = exit_codes.OK
    for row in rows:
        if names and row["node"] not in names:
            continue
        try:
            done.append(_compact_log(invocation, client, row, purge=purge))
        except AssentError as error:
            click.echo(f"assent: {row['node'] or row['endpoint']}: {exit_codes.message_of(error)}", err=True)
            code = code or exit_codes.code_of(error) or exit_codes.GENERAL
    for sentence in beyond_a_purge(statuses) if purge else ():
        output.say(f"assent: {escapes.in_one_line(sentence)}")
    return done, code


def _compact_log(
    invocation: Invocation, client: Client, row: dict[str, Any], *, purge: bool
) -> dict[str, object]:
    if row["role"] == "unreachable":
        raise Unreachable((row["endpoint"],))
    take = partial(_take, client, row["asked_at"], invocation.timeout_seconds)
    with Progress(f"{row['node']} takes a snapshot"):
        taken = _purge(take) if purge else take()
    if invocation.write_out != "json":
        text = f"{taken.node} has a snapshot at index {taken.log_index} of {taken.size_bytes} bytes"
        output.write_line(text.encode())
    return {
        "node": taken.node,
        "snapshot_index": taken.log_index,
        "snapshot_term": taken.term,
        "snapshot_bytes": taken.size_bytes,
    }


def _take(client: Client, endpoint: str, timeout_seconds: float, *, purge: bool = False) -> TakenSnapshot:
    """A lack of room is the same refusal, whether the node sees it before the snapshot or while it writes."""
    try:
        return client.cluster.take_snapshot(endpoint, purge=purge, timeout_seconds=timeout_seconds)
    except SnapshotBroken as broken:
        if isinstance(broken.cause, SnapshotGone):
            raise broken.cause from None
        raise


def _purge(take: Callable[..., TakenSnapshot]) -> TakenSnapshot:
    try:
        return take(purge=True)
    except SnapshotGone:
        take()  # the disk has no room for a new segment, and this frees some
        return take(purge=True)
