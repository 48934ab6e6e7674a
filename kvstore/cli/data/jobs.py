"""jobs: shows scheduled jobs, and pauses, resumes, starts, ends and removes them.

Knows the recipe Jobs and how results are written.
"""

from datetime import datetime

import click

from kvstore.base.durations import format_duration
from kvstore.cli import ListsByDefault, output
from kvstore.cli.data.kv import key_bytes
from kvstore.cli.options import Invocation
from kvstore.cli.times import format_time
lazy from kvstore.client import Client
lazy from kvstore.recipes import Jobs, JobStatus
lazy from kvstore.recipes.job_search import Scope, below, own_scope
lazy from kvstore.recipes.schedules.jobs import list_jobs
lazy from kvstore.recipes.schedules.keys import job_path

_HEADER = ("JOB", "SCHEDULE", "NEXT", "LAST", "OUTCOME", "SECONDS", "WORKER")


@click.group("jobs", cls=ListsByDefault)
def jobs() -> None:
    """Show and control the jobs of `assent cron` and of schedules in Python.

    Without a command, it lists them. A NAME without a first slash lies below /jobs.
    """


@jobs.command("list")
@click.argument("path", required=False)
@click.pass_obj
def show_jobs(invocation: Invocation, path: str | None) -> None:
    """Show the next and the last run of each job below PATH.

    Without PATH, it reads the names of all keys that you may read.
    """
    given = key_bytes(path or "")
    with invocation.client() as client:
        scope = searched(invocation, client, job_path(given) if given.strip(b"/") else given)
        found = client.lowlevel.run(list_jobs(scope))
    if not path and (caveat := scope.caveat(of_paths=True)):
        output.say(f"assent: {caveat}")
    if invocation.write_out == "json":
        output.write_json({"jobs": [job.as_json() for job in found]})
    elif not found:
        output.say("assent: there are no jobs" + (f" below {path}" if path else ""))
    elif invocation.write_out == "simple":
        for job in found:
            output.write_line(*(" ".join(cell.split()).encode(errors="replace") for cell in _row(job)))
    else:
        output.write_table(_HEADER, [_row(job) for job in found])


def searched(invocation: Invocation, client: Client, path: bytes) -> Scope:
    """Returns the keys below a path, or without one those that the user may read."""
    if path:
        return below(path)
    return client.lowlevel.run(own_scope(invocation.keys.name if invocation.keys else ""))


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


@jobs.command("end")
@click.argument("name")
@click.option("--due", metavar="TIME", help="Which of several runs to end, such as 2026-05-07T03:30:00Z.")
@click.option("--all", "is_all", is_flag=True, help="End all runs of the job.")
@click.pass_obj
def end(invocation: Invocation, name: str, due: str | None, is_all: bool) -> None:
    """End the run of a job, and keep the job.

    The run counts as failed, and is not repeated. A command is ended and a task is cancelled. A thread cannot
    be killed: it loses its claim, and the next run may begin beside it after two seconds.
    """
    if due and is_all:
        raise click.UsageError("use either --due or --all, not both")
    chosen = _due_time(due) if due else None
    with invocation.client() as client:
        try:
            running = Jobs(client).get(key_bytes(name)).running
            times = ", ".join(run.due.isoformat() for run in running)
            if len(running) > 1 and not (chosen or is_all):
                raise click.UsageError(f"{name} has several runs: give --all, or --due with one of {times}")
            if len(running) == 1:
                chosen = chosen or running[0].due  # not the next one, which may begin meanwhile
            ended = Jobs(client).end(key_bytes(name), due=chosen) if running else []
        except ValueError as error:
            raise click.ClickException(str(error)) from None
    if not ended:
        others = f" that was due at {due}: its runs are of {times}" if due and running else ""
        raise click.ClickException(f"{name} has no run{others}")
    if invocation.write_out == "json":
        output.write_json({"job": name, "done": "end", "due": [run.due.isoformat() for run in ended]})
    else:
        for run in ended:
            output.say(f"{name}: the run of {format_time(run.due)} on {run.worker} is ended")


def _due_time(text: str) -> datetime:
    try:
        return datetime.fromisoformat(text).astimezone()
    except ValueError, OverflowError:
        raise click.BadParameter(
            f"{text!r} is no time like 2026-05-07T03:30:00Z", param_hint="--due"
        ) from None


@jobs.command("remove")
@click.argument("name")
@click.pass_obj
def remove(invocation: Invocation, name: str) -> None:
    """Forget a job whose workers are gone.

    A worker that still runs creates the job anew, and a run that has begun loses its claim.
    """
    _change(invocation, "remove", name, "is removed")
