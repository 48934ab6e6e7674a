"""What the command line refuses on Windows. May know: the names of subcommands and of their parameters."""

import re
from typing import Any

import click

from kvstore.system.this_system import require_posix
lazy from kvstore.cli.exit_codes import BadKey

# They serve, need signals, or work on the files of a node or of an archive.
NEED_POSIX = frozenset(
    {"up", "node", "etcd", "http", "kubernetes", "cron", "bench", "wal", "cluster recover"}
    | {f"snapshot {name}" for name in ("export", "inspect", "list", "prune", "restore")}
    | {f"snapshot {name}" for name in ("salvage", "schedule", "verify")}
)
# What Git Bash makes of /app, of name=/app, and of a list such as /a:/b.
_REWRITTEN = r"(^|=)[A-Za-z]:(/|\\.*;[A-Za-z]:\\)"
_STOP_REWRITING = "export MSYS_NO_PATHCONV=1 MSYS2_ARG_CONV_EXCL='*'"  # MSYS2 knows only the second


def check_subcommand(ctx: click.Context, name: str) -> None:
    """Raises SystemUnsupported for a subcommand whose module this system may not even import."""
    words = [name]
    while ctx.parent is not None and not ctx.resilient_parsing:
        words.insert(0, ctx.info_name or "")
        ctx = ctx.parent
    if " ".join(words) in NEED_POSIX and not ctx.resilient_parsing:
        require_posix(f"`assent {' '.join(words)}`")


def refuse_rewritten_arguments(command: click.Command) -> None:
    """Makes each text of a command refuse the file names of Git Bash. Names of files may well be such."""
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            refuse_rewritten_arguments(subcommand)
    for parameter in command.params:
        is_file = (parameter.metavar or parameter.name or "").upper() in ("FILE", "ADDRESS")
        if parameter.type is click.STRING and not is_file:
            parameter.type = _TypedText()


class _TypedText(click.types.StringParamType):
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        text = super().convert(value, param, ctx)
        if re.search(_REWRITTEN, text):
            raise BadKey(
                f"Git Bash seems to have made a file name of an argument: {text}. Run `{_STOP_REWRITING}`"
            )
        return text
