"""user confirm: ends the alarm of a cluster that has restored itself, and may have removed users again."""

from __future__ import annotations

import click

from kvstore.cli import exit_codes, output
from kvstore.cli.asking import YES, agrees, has_terminal
from kvstore.cli.options import Invocation


@click.command("confirm")
@YES
@click.pass_context
def confirm(ctx: click.Context, yes: bool) -> None:
    """Confirm that data and users are checked after a restore, which ends its alarm.

    A backup has the users, keys and passwords of its time. So look at `assent user list` first, and repeat
    all removals and changes since then. On a terminal, the command names the users, and asks.
    """
    from kvstore.client.ops.upkeep import confirm_users_steps

    invocation: Invocation = ctx.obj
    with invocation.client() as client:
        if has_terminal() and not yes:
            names = ", ".join(one.name for one in client.users.list().users)
            output.say(f"The users are: {names}" if names else "There are no users beside root")
            if not agrees("Are all users, their rights and their keys as they should be?"):
                ctx.exit(exit_codes.GENERAL)
        was_unconfirmed = client.lowlevel.run(confirm_users_steps())
    if invocation.write_out == "json":
        output.write_json({"confirmed": was_unconfirmed})
    elif was_unconfirmed:
        output.write_line(b"the users are confirmed, so the alarm users_unconfirmed ends")
    else:
        output.write_line(b"the users need no confirmation")
