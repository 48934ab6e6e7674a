"""The options that name a moment or a message. `times` is imported only if one is given."""

import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
lazy from datetime import UTC, datetime

import click

from kvstore.base.codes import MAX_MESSAGE_BYTES
from kvstore.cli import output
from kvstore.cli.params import POSITIVE
from kvstore.errors import Compacted, FutureRevision
from kvstore.system.this_system import text_of
lazy from kvstore.cli.times import parse_time
lazy from kvstore.client import Client


class Moment(click.types.StringParamType):
    """A time as people type it. A bare number is a revision, if that is allowed."""

    def __init__(self, *, may_be_revision: bool = True, is_start: bool = False) -> None:
        self.name = "when" if may_be_revision else "time"
        self._may_be_revision, self._is_start = may_be_revision, is_start

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:

        if re.fullmatch(r"[0-9]+", value.strip()):
            if not self._may_be_revision:
                self.fail(f"{value} is no time, such as 14:05. For a revision, use --rev.", param, ctx)
            return POSITIVE.convert(value, param, ctx)
        try:
            return parse_time(value, datetime.now(UTC), is_start=self._is_start)
        except ValueError as error:
            self.fail(f"{value!r} {error}", param, ctx)


def _message(ctx: click.Context, parameter: click.Parameter, value: str) -> str:
    try:
        size_bytes = len(value.encode())
    except UnicodeEncodeError:
        raise click.BadParameter("it is not UTF-8") from None
    if size_bytes > MAX_MESSAGE_BYTES:
        raise click.BadParameter(f"it has {size_bytes} bytes: expected at most {MAX_MESSAGE_BYTES}")
    return value


MESSAGE = click.option(
    "-m", "--message", default="", callback=_message, help="Say why. `assent log` shows it with the change."
)
REV = click.option("--rev", "revision", type=POSITIVE, help="Show what was stored at revision N.")
AT = click.option(
    "--at",
    type=Moment(may_be_revision=False),
    help="Show what was stored at that time, such as 14:05 or '2h ago'.",
)


def revision_of(
    client: Client, revision: int | None, at: datetime | None, path: bytes, match: Any = "tree"
) -> int:
    """Returns the revision that --rev or --at names for a read of `path`, and 0 for the present."""
    if at is None:
        return revision or 0
    if revision is not None:
        raise click.UsageError("use either --rev or --at, not both")
    return client.history.revision_at(at, path, match=match)


@contextmanager
def explained() -> Iterator[None]:
    """Adds what to do to the errors about a revision, whose words are those of etcd."""
    try:
        yield
    except Compacted as error:
        advice = (
            f"The oldest revision left is {error.compact_revision}. "
            "`assent revert PATH --from FILE` takes a path from a backup, and "
            "`assent history keep PATH 30d` keeps its changes from now on"
        )
        raise Compacted(f"{error}. {advice}", error.compact_revision) from None
    except FutureRevision as error:
        newest = error.current_revision
        raise FutureRevision(f"that revision does not exist yet: the newest is {newest}", newest) from None


def name_way_back(path: bytes, revision: int, *, is_prefix: bool = False) -> None:
    """Is for a command that took several revisions after `revision`, and could not mark them all."""
    words = ["assent", "revert", text_of(path), "--to", str(revision), *["--prefix"] * is_prefix]
    output.say(
        "assent: a long value left no room to mark the revisions of this command, so an undo may "
        f"take only a part of it. `{shlex.join(words)}` takes it all back"
    )
