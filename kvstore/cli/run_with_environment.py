"""run: a command that has keys as its environment, and starts again when they change.

Knows the blocking client. So a program follows the store even if it reads its settings only at startup.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING

import click

from kvstore.cli.child_commands import (
    MOST_VARIABLE_BYTES,
    ChildCommand,
    CommandAfterDashes,
    check_command,
    leave_on_signals,
)
from kvstore.cli.exit_codes import BadKey
from kvstore.cli.global_options import Invocation
from kvstore.cli.kv import path_bytes
from kvstore.cli.param_types import Seconds
from kvstore.protocol.key_paths import SEPARATOR, normal_path

if TYPE_CHECKING:
    from kvstore.client import BlockingWatch, Client, KeyValue

_LOOK_SECONDS = 0.2  # how often to check whether the command has ended
_QUIET_SECONDS = 0.3  # a restart waits this long after the last change: an import makes many changes
_MOST_CHANGES = 100_000  # after this many changes the command starts again, even if more follow
_NOT_IN_NAMES = re.compile(rb"[^A-Za-z0-9_]")


@click.command("run", cls=CommandAfterDashes)
@click.argument("path")
@click.option(
    "--grace",
    "grace_seconds",
    type=Seconds(0, 3600),
    default=10.0,
    show_default=True,
    metavar="SECONDS",
    help="How long COMMAND may take to end after SIGTERM.",
)
@click.pass_context
def run(ctx: click.Context, path: str, grace_seconds: float, command: tuple[str, ...]) -> None:
    """Run COMMAND with the keys below PATH in its environment.

    The key PATH/db/host becomes the variable DB_HOST. When a value changes, COMMAND is ended and starts
    again. The exit code is that of COMMAND.

    Example: assent run /app/config -- ./serve
    """
    if not command:
        raise click.UsageError("give a command after --")
    check_command(command)
    leave_on_signals()
    invocation: Invocation = ctx.obj
    with invocation.client() as client:
        root = normal_path(path_bytes(client, path)) + SEPARATOR
        revision, variables = _read(client, root)
        with client.watch(root, prefix=True, start_revision=revision + 1) as changes:
            while True:
                environment = {**os.environb, **invocation.child_environment(), **variables}
                with ChildCommand(command, environment, grace_seconds=grace_seconds) as child:
                    before = variables
                    while variables == before:
                        if _wait_for_change(changes, child):
                            variables = _read_again(client, root, before, command[0])
                        if (code := child.exit_code()) is not None:
                            ctx.exit(code)
                click.echo(f"assent: {path} has changed: {command[0]} starts again", err=True)


def _read_again(client: Client, root: bytes, before: dict[bytes, bytes], command: str) -> dict[bytes, bytes]:
    """Returns the current variables, or `before` if a key cannot be turned into a variable."""
    try:
        return _read(client, root)[1]
    except BadKey as error:
        click.echo(f"assent: {error}. {command} goes on with what it has", err=True)
        return before


def _wait_for_change(changes: BlockingWatch, child: ChildCommand) -> bool:
    """Returns True when keys have changed and no more changes come, and False when the command has ended."""
    while child.exit_code() is None:
        batch = changes.next(timeout_seconds=_LOOK_SECONDS)
        if batch is not None and batch.events:
            seen = 0
            while batch is not None and seen < _MOST_CHANGES:
                seen += len(batch.events)
                batch = changes.next(timeout_seconds=_QUIET_SECONDS)
            return True
    return False


def _read(client: Client, root: bytes) -> tuple[int, dict[bytes, bytes]]:
    """The revision of what was read, and the variables."""
    revision, items = 0, []
    for page in client.pages(root):
        revision = revision or page.revision
        items += page.items
    return revision, variables_of(items, root)


def variables_of(items: Iterable[KeyValue], root: bytes) -> dict[bytes, bytes]:
    """Raises BadKey if a key or value cannot be put in an environment, or if two keys map to one name."""
    keys: dict[bytes, bytes] = {}
    variables: dict[bytes, bytes] = {}
    for item in items:
        name = _NOT_IN_NAMES.sub(b"_", item.key.removeprefix(root)).upper()
        shown = item.key.decode(errors="replace")
        if name in keys:
            other = keys[name].decode(errors="replace")
            raise BadKey(f"bad key: {other} and {shown} would both be {name.decode()}")
        if b"\0" in item.value or len(name) + len(item.value) > MOST_VARIABLE_BYTES:
            raise BadKey(f"bad key: the value of {shown} has zero bytes or is too long for an environment")
        keys[name] = item.key
        variables[name] = item.value
    return variables
