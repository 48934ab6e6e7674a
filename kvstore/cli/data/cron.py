"""cron: runs a command on a schedule, on one of any number of machines.

Knows the recipe Schedule, signals and processes. Each run has a guard, as a command under a lock has.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Mapping
from types import FrameType
from typing import TYPE_CHECKING, Any

import click

from kvstore.cli import output
from kvstore.cli.data.child import CommandAfterDashes, CommandUnusable, check_command
from kvstore.cli.data.kv import key_bytes
from kvstore.cli.data.lock_guard import BackgroundGuard
from kvstore.cli.data.locks import ALERT_SECONDS, FAR_SECONDS
from kvstore.cli.params import Seconds
from kvstore.cli.times import format_time
from kvstore.errors import AssentError

if TYPE_CHECKING:
    from kvstore.client import Client
    from kvstore.recipes import Run, Schedule

_ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class NoJobKey(AssentError):
    """The key of the job holds something else."""

    __slots__ = ()


class _CronCommand(CommandAfterDashes):
    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx)[:-1], "-- COMMAND [ARG]..."]


@click.command("cron", cls=_CronCommand)
@click.argument("name")
@click.argument("when", metavar="EXPRESSION")
@click.option("--zone", default="UTC", show_default=True, help="The time zone, such as Europe/Berlin.")
@click.option(
    "--missed",
    type=click.Choice(["latest", "all", "skip"]),
    default="latest",
    show_default=True,
    help="Which due times to run that passed without a run.",
)
@click.option(
    "--overlap",
    type=click.Choice(["wait", "skip", "allow"]),
    default="wait",
    show_default=True,
    help="What a due time does during a run.",
)
@click.option(
    "--died",
    type=click.Choice(["skip", "retry"]),
    default="skip",
    show_default=True,
    help="Whether a run is repeated if its worker dies.",
)
@click.option(
    "--grace",
    "grace_seconds",
    type=Seconds(0.001, FAR_SECONDS),
    default=60.0,
    show_default=True,
    metavar="SECONDS",
    help="A later run is overdue, and --missed skip drops it.",
)
@click.option(
    "--ttl",
    "ttl_seconds",
    type=Seconds(2, 86_400),
    default=10.0,
    show_default=True,
    metavar="SECONDS",
    help="A worker that is silent for this long counts as dead.",
)
@click.pass_context
def cron(ctx: click.Context, /, name: str, when: str, command: tuple[str, ...], **options: Any) -> None:
    """Run COMMAND on a schedule, on one of the machines that run this command.

    EXPRESSION is a cron expression in quotes, '@daily' or '@every 90s'. A NAME without a first slash lies
    below /jobs. `assent jobs` shows the runs.

    COMMAND finds the job in ASSENT_JOB, ASSENT_JOB_DUE and ASSENT_JOB_ATTEMPT, and the run's key and token in
    ASSENT_LOCK_KEY and ASSENT_LOCK_TOKEN. It is ended before its run can count as dead.

    Neither a COMMAND that fails nor an outage ends this command. Ctrl-C, SIGTERM and SIGHUP do: they are
    passed on to a running COMMAND, whose end is awaited.

    Example: assent cron backup '30 3 * * *' --zone Europe/Berlin -- ./make-backup
    """
    from kvstore.recipes import Schedule

    if not command:
        raise click.UsageError("give the command after --, as in: assent cron NAME '0 3 * * *' -- ./backup")
    check_command(command)
    with ctx.obj.client() as client:
        try:
            schedule = Schedule(client, key_bytes(name), when, **options)
        except ValueError as error:
            raise click.UsageError(str(error)) from None
        runner = _Runner(schedule, command, {**os.environb, **ctx.obj.child_environment()})
        for number in _ENDING:
            if signal.getsignal(number) is not signal.SIG_IGN:  # which nohup sets
                signal.signal(number, runner.on_signal)
        try:
            schedule.start(runner.run)
        except ValueError as error:
            raise NoJobKey(str(error)) from None
        try:
            while not runner.signal:
                schedule.wait(wait_seconds=ALERT_SECONDS)
        finally:
            while not schedule.stop(wait_seconds=ALERT_SECONDS) and runner.has_runs():
                pass
    ctx.exit(128 + runner.signal)


class _Runner:
    """Runs the command, in one thread for each run."""

    def __init__(
        self, schedule: Schedule[Client], command: tuple[str, ...], environment: Mapping[bytes, bytes]
    ) -> None:
        self._schedule = schedule
        self._command = command
        self._environment = environment
        self._guards: set[BackgroundGuard] = set()  # of the runs whose outcomes are not recorded yet
        self.signal = 0  # that ends this process

    def has_runs(self) -> bool:
        return bool(self._guards)

    def on_signal(self, number: int, frame: FrameType | None) -> None:
        self.signal = self.signal or number
        for guard in list(self._guards):
            guard.pass_on(number)

    def run(self, run: Run[Client]) -> None:
        guard = BackgroundGuard()
        self._guards.add(guard)
        try:
            _tell(run, "begins")
            _tell(run, self._outcome(run, guard))
        except AssentError as error:
            _tell(run, f"has ended, but its outcome is not recorded: {error}")
            run.give_up()
        finally:
            self._guards.discard(guard)

    def _outcome(self, run: Run[Client], guard: BackgroundGuard) -> str:
        environment = {
            **self._environment,
            b"ASSENT_JOB": run.name.encode(),
            b"ASSENT_JOB_DUE": run.due.isoformat().encode(),
            b"ASSENT_JOB_ATTEMPT": b"%d" % run.attempt,
            b"ASSENT_LOCK_KEY": run.key,
            b"ASSENT_LOCK_TOKEN": b"%d" % run.token,
        }
        try:
            code = guard.carry_out(run.remaining, self._command, environment, lambda: self.signal)
        except CommandUnusable as error:
            run.finish(str(error))
            return f"has failed: {error}"
        if self.signal:
            self._schedule.stop(wait_seconds=0)  # else it claims a due time that waits for this run's end
        if code is None:
            run.give_up()
            return "was ended, and counts as dead" + ("" if self.signal else ": its claim was lost")
        run.finish(f"exit code {code}" if code else "")
        return f"has failed with exit code {code}" if code else "has succeeded"


def _tell(run: Run[Client], what: str) -> None:
    try:
        output.say(f"assent: {run.name}: the run of {format_time(run.due)} {what}")
    except OSError:
        pass  # a closed log must not stop the job
