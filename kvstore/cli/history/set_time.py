"""history set-time: takes the history's time back from where a wrong clock has left it."""

from __future__ import annotations

from datetime import UTC, datetime

import click

from kvstore.cli import exit_codes, output
from kvstore.cli.asking import YES, agrees, has_terminal
from kvstore.cli.options import Invocation
from kvstore.cli.times import format_duration, format_time
from kvstore.client.history_results import time_of


@click.command("set-time")
@YES
@click.pass_context
def set_time(ctx: click.Context, yes: bool) -> None:
    """Set the history's time back to the cluster's clock, after a clock was ahead.

    Correct the clocks first: `assent doctor` compares them. New changes then get true times again. No earlier
    change gets another time. On a terminal, the command shows both times, and asks.
    """
    invocation: Invocation = ctx.obj
    with invocation.client() as client:
        if has_terminal():
            output.say(f"The history's time is {format_time(time_of(client.status().history_time_ms))}")
            output.say(f"This machine's time is {format_time(datetime.now(UTC))}")
            if not (yes or agrees("Set the history's time back to the cluster's clock?")):
                ctx.exit(exit_codes.GENERAL)
        seconds = client.history.set_time().total_seconds()
    if invocation.write_out == "json":
        output.write_json({"set_back_seconds": seconds})
    elif seconds:
        output.write_line(
            f"set the history's time back by {format_duration(max(1, round(seconds)))}".encode()
        )
    else:
        output.write_line(b"the history's time is not ahead of the cluster's clock, so it stays as it is")
