"""queue: adds jobs, lists queues, shows their dead jobs, and retries those.

Knows the upkeep of queues and how results are written.
"""

import sys
from collections.abc import Sequence

import click

from kvstore.base.durations import format_duration
from kvstore.cli import ListsByDefault, exit_codes, output
from kvstore.cli.data.jobs import searched
from kvstore.cli.data.kv import key_bytes
from kvstore.cli.options import Invocation, read_standard_input
from kvstore.cli.params import Duration
from kvstore.protocol.recipes import MAX_PRIORITY
from kvstore.system.this_system import bytes_of
lazy from kvstore.recipes import queue_upkeep
lazy from kvstore.recipes.queue import Queue
lazy from kvstore.recipes.queue_upkeep import QueueRow

MAX_QUEUES = 10_000  # of one list
_TABLE_ROWS = 1000  # a table needs all of its rows at once, so further rows begin another table


@click.group("queue", cls=ListsByDefault)
def queue() -> None:
    """Add jobs, show queues and their dead jobs, and retry those.

    Without a command, it lists the queues. Write a NAME or PATH as your programs do, with or without a first
    slash.
    """


@queue.command("list")
@click.argument("path", required=False)
@click.pass_obj
def list_queues(invocation: Invocation, path: str | None) -> None:
    """Show how many jobs of each queue below PATH are waiting, delayed, claimed and dead.

    A terminal, a table and JSON also show the longest wait. It reads the names of all keys below PATH, or of
    all that you may read. An empty queue is not listed.
    """
    with invocation.client() as client:
        scope = searched(invocation, client, key_bytes(path or ""))
        rows, is_cut = client.lowlevel.run(queue_upkeep.list_queues(scope, MAX_QUEUES))
    if not path and (caveat := scope.caveat()):
        output.say(f"assent: {caveat}")
    if invocation.write_out == "json":
        output.write_json({"queues": [row._asdict() | {"name": output.json_bytes(row.name)} for row in rows]})
    elif not rows:
        output.say("assent: no queue has jobs" + (f" below {path}" if path else ""))
    else:
        header = "QUEUE", "WAITING", "DELAYED", "CLAIMED", "DEAD", "OLDEST"
        # In a pipe, a shell's `read` would take a further column for a part of the last one.
        width = len(header) - (invocation.write_out != "table" and not sys.stdout.isatty())
        _write(invocation, header, [_cells(row)[:width] for row in rows])
    if is_cut:
        output.say(f"assent: these are only {MAX_QUEUES} of the queues: give a longer PATH")
    if is_cut or scope.lacks_inherited:
        raise click.exceptions.Exit(exit_codes.REFUSED)


@queue.command("put")
@click.argument("name")
@click.argument("values", metavar="VALUE...", nargs=-1, required=True)
@click.option(
    "--priority",
    type=click.IntRange(0, MAX_PRIORITY),
    default=100,
    show_default=True,
    metavar="N",
    help="Lower ones come first.",
)
@click.option("--delay", type=Duration(), help="Let no worker get the jobs for this long.")
@click.option("--once", metavar="MARK", help="Add nothing if a recent put had this mark, and show its ids.")
@click.option("--once-for", type=Duration(), help="Keep the mark for this long.  [default: 1h]")
@click.pass_obj
def put(
    invocation: Invocation,
    name: str,
    values: tuple[str, ...],
    priority: int,
    delay: int | None,
    once: str | None,
    once_for: int | None,
) -> None:
    """Add a job for each VALUE to the queue NAME, all or none, and show their ids.

    If a VALUE is -, it is read from standard input, byte for byte.
    """
    if once == "":  # as from a variable that is not set
        raise click.UsageError("--once needs a mark that is not empty")
    if once_for and once is None:
        raise click.UsageError("--once-for needs --once")
    if values.count("-") > 1:
        raise click.UsageError("only one VALUE can be read from standard input")
    jobs = [read_standard_input() if value == "-" else bytes_of(value) for value in values]
    with invocation.client() as client:
        try:
            ids = Queue(client, _name(name)).put(
                *jobs,
                priority=priority,
                delay_seconds=delay or 0,
                once=bytes_of(once or ""),
                once_seconds=once_for or "1h",
            )
        except ValueError as error:
            raise click.UsageError(str(error)) from None
    if invocation.write_out == "json":
        output.write_json({"ids": ids})
    else:
        for job_id in ids:
            output.write_line(job_id.encode())


@queue.command("dead")
@click.argument("name")
@click.pass_obj
def dead(invocation: Invocation, name: str) -> None:
    """Show the dead jobs of the queue NAME, with their attempts and last errors.

    JSON has one document for each job.
    """
    header, rows, after, count = ("ID", "ATTEMPTS", "CLAIMED", "ERROR"), [], b"", 0
    with invocation.client() as client:
        while True:
            jobs, after, _ = client.lowlevel.run(queue_upkeep.dead_jobs(_name(name), after))
            count += len(jobs)
            for job in jobs:
                if invocation.write_out == "json":
                    output.write_json(job._asdict() | {"id": output.json_bytes(job.id)})
                    continue
                attempts, claimed = str(job.attempts or "-").encode(), b"yes" if job.is_claimed else b"no"
                rows.append((job.id, attempts, claimed, " ".join(job.error.split()).encode()))
            if rows and (not after or len(rows) >= _TABLE_ROWS):
                _write(invocation, header, rows)
                rows = []
            if not after:
                break
    if not count:
        output.say(f"assent: {name} has no dead jobs")


@queue.command("retry")
@click.argument("name")
@click.argument("ids", metavar="[ID]...", nargs=-1)
@click.option("--all", "is_all", is_flag=True, help="Retry all jobs that are dead now.")
@click.pass_obj
def retry(invocation: Invocation, name: str, ids: tuple[str, ...], is_all: bool) -> None:
    """Move dead jobs back into the queue NAME, with fresh attempts.

    A job that a worker of the dead jobs has claimed stays. If any job stays, the exit code is 10, or 4 if the
    only fault is an ID that names no dead job.
    """
    if bool(ids) == is_all:
        raise click.UsageError("give either the ids of jobs, or --all")
    if is_all:
        steps = queue_upkeep.retry_all(_name(name))
    else:
        steps = queue_upkeep.retry(_name(name), [*map(bytes_of, ids)])
    with invocation.client() as client:
        retried = client.lowlevel.run(steps)
    if invocation.write_out == "json":
        left = [{"id": output.json_bytes(job_id), "reason": why} for job_id, why in retried.left.items()]
        output.write_json({"retried": retried.moved, "left_count": retried.left_count, "left": left})
    else:
        output.say(f"retried {output.counted(retried.moved, 'job')} of {name}")
        for job_id, why in retried.left.items():
            output.say(f"assent: {job_id.decode(errors='replace')} {why}")
        if unnamed := retried.left_count - len(retried.left):
            output.say(f"assent: {unnamed} more were left")
    if retried.left:
        is_unknown = set(retried.left.values()) == {queue_upkeep.NOT_DEAD}
        raise click.exceptions.Exit(exit_codes.KEY_NOT_FOUND if is_unknown else exit_codes.REFUSED)


def _cells(row: QueueRow) -> tuple[bytes, ...]:
    counts = row.waiting, row.delayed, row.claimed, row.dead
    oldest = format_duration(int(row.oldest_seconds)) if row.waiting else "-"
    return row.name, *(b"%d" % count for count in counts), oldest.encode()


def _name(text: str) -> bytes:
    if not (name := key_bytes(text).rstrip(b"/")):
        raise exit_codes.BadKey("bad key: a queue needs a name")
    return name


def _write(invocation: Invocation, header: Sequence[str], rows: Sequence[Sequence[bytes]]) -> None:
    if invocation.write_out == "table":
        output.write_table(header, rows)
    else:
        output.write_rows(rows)
