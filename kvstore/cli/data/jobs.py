"""jobs: shows scheduled jobs, and pauses, resumes, starts and removes them.

Knows the recipe Jobs and how results are written.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from kvstore.cli import Group, output
from kvstore.cli.data.kv import key_bytes
from kvstore.cli.options import Invocation
from kvstore.cli.times import format_duration, format_time
from kvstore.errors import PermissionDenied

if TYPE_CHECKING:
    from kvstore.recipes import JobStatus

_HEADER = ("JOB", "SCHEDULE", "NEXT", "LAST", "OUTCOME", "SECONDS", "WORKER")


class _ListsByDefault(Group):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        is_list = not args or (args[0].startswith(("/", "-")) and args[0] not in ctx.help_option_names)
        return super().parse_args(ctx, ["list", *args] if is_list and not ctx.resilient_parsing else args)


@click.group("jobs", cls=_ListsByDefault)
def jobs() -> None:
    """Show and control the jobs of `assent cron` and of schedules in Python.

    Without a command, it lists them. A NAME without a first slash lies below /jobs.
    """


@jobs.command("list")
@click.argument("path", required=False)
@click.pass_obj
def list_jobs(invocation: Invocation, path: str | None) -> None:
    """Show the next and the last run of each job below PATH.

    Without PATH, it reads the names of all keys to find the jobs.
    """
    from kvstore.recipes import Jobs

    with invocation.client() as client:
        try:
            found = Jobs(client, key_bytes(path or "/")).list()
        except PermissionDenied:
            if path:
                raise
            output.say("assent: you may not read all keys, so this is about /jobs: give a PATH for others")
            found = Jobs(client).list()
    if invocation.write_out == "json":
        output.write_json({"jobs": [job.as_json() for job in found]})
    elif not found:
        output.say("assent: there are no jobs" + (f" below {path}" if path else ""))
    elif invocation.write_out == "simple":
        for job in found:
            output.write_line(*(" ".join(cell.split()).encode(errors="replace") for cell in _row(job)))
    else:
        output.write_table(_HEADER, [_row(job) for job in found])


def _row(job: JobStatus) -> tuple[str, ...]:
    when = job.when if job.zone == "UTC" else f"{job.when} ({job.zone})"
    coming = "paused" if job.next_due is None else format_time(job.next_due)
    if job.overdue_seconds:
        coming = f"overdue by {format_duration(int(job.overdue_seconds))}"
    if job.is_requested:
        coming += ", and once on request"
    run = job.running[-1] if job.running else job.last
    if run is None:
        return job.name, when, coming, "never", "-", "-", "-"
    outcome = f"{run.outcome}: {run.error}" if run.error else run.outcome
    if len(job.running) > 1:
        outcome = f"{len(job.running)} running"
    seconds = "-" if run.duration_seconds is None else f"{run.duration_seconds:.1f}"
    return job.name, when, coming, format_time(run.started), outcome, seconds, run.worker


def _change(invocation: Invocation, method: str, name: str, done: str) -> None:
    from kvstore.recipes import Jobs

    with invocation.client() as client:
        try:
            getattr(Jobs(client), method)(key_bytes(name))
        except ValueError as error:
            raise click.ClickException(str(error)) from None
    if invocation.write_out == "json":
        output.write_json({"job": name, "done": method})
    else:
        output.say(f"{name} {done}")


@jobs.command("pause")
@click.argument("name")
@click.pass_obj
def pause(invocation: Invocation, name: str) -> None:
    """Let no further run of a job begin.

    A run that has begun goes on.
    """
    _change(invocation, "pause", name, "is paused")


@jobs.command("resume")
@click.argument("name")
@click.pass_obj
def resume(invocation: Invocation, name: str) -> None:
    """End the pause of a job.

    The due times that have passed are not run.
    """
    _change(invocation, "resume", name, "goes on with its next due time")


@jobs.command("run")
@click.argument("name")
@click.pass_obj
def run_now(invocation: Invocation, name: str) -> None:
    """Ask for one extra run now, even of a paused job.

    It does not wait for the run, which begins as soon as a worker is there and the job's --overlap allows.
    """
    _change(invocation, "run_now", name, "runs as soon as a worker can take it")


@jobs.command("remove")
@click.argument("name")
@click.pass_obj
def remove(invocation: Invocation, name: str) -> None:
    """Forget a job whose workers are gone.

    A worker that still runs creates the job anew, and a run that has begun loses its claim.
    """
    _change(invocation, "remove", name, "is removed")
