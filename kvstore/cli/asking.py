"""The question before a command changes or discards much. Only a person at a terminal is asked."""

from __future__ import annotations

import sys

import click

from kvstore.cli import output

YES = click.option("-y", "--yes", is_flag=True, help="Do not ask.")


def has_terminal() -> bool:
    return sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty()


def agrees(question: str) -> bool:
    output.flush()
    if click.confirm(question, err=True):
        return True
    output.say("nothing was changed")
    return False
