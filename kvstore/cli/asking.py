"""The question before a command changes or discards much. Only a person at a terminal is asked."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING

import click

from kvstore.cli import exit_codes, output

if TYPE_CHECKING:
    from kvstore.client import Client

YES = click.option("-y", "--yes", is_flag=True, help="Do not ask.")


def has_terminal() -> bool:
    return sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty()


def agrees(question: str) -> bool:
    output.flush()
    if click.confirm(question, err=True):
        return True
    output.say("nothing was changed")
    return False


def confirm_size(
    client: Client, replaced: Iterable[tuple[bytes, bytes | None]], *, yes: bool = False
) -> None:
    """Warns of a change that is too large to be undone for long, and ends the command if a person declines.

    `replaced` has each key that will be written, with its present value or None.
    """
    from kvstore.client.history.reach import why_short_lived

    if warning := why_short_lived(client, replaced):
        output.say(f"assent: {warning}")
        if not yes and has_terminal() and not agrees("Go on?"):
            raise click.exceptions.Exit(exit_codes.GENERAL)
