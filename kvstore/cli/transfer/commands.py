"""import and export: convert a file to keys, and back.

They know the client, the formats and kvstore.cli.formats.tree. An import sends many puts at a time, and each
is acknowledged on its own. So an import is not atomic, but it can be repeated: equal puts give equal keys.
With --replace it sends transactions instead.
"""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from kvstore.cli import output
from kvstore.cli.data.kv import path_bytes
from kvstore.cli.data.variables import chooses_code, variable_names
from kvstore.cli.exit_codes import BadKey, KeyNotFound
from kvstore.cli.formats import registry
from kvstore.cli.formats.dumps import DUMPS, dump_of
from kvstore.cli.formats.tree import Item, normal_prefix, rebuild
from kvstore.cli.options import Invocation
from kvstore.cli.progress import Progress
from kvstore.cli.transfer.from_file import Reading, items_of
from kvstore.cli.transfer.replace import replace_tree
from kvstore.errors import Compacted, TreeError
from kvstore.protocol.key_paths import normal_path

if TYPE_CHECKING:
    from kvstore.client import AsyncClient, Client, KeyValue

PROGRESS_SECONDS = 1.0
OPEN_BYTES = 4 << 20  # of the puts in flight
MAX_READINGS = 5  # attempts of an export whose revision is compacted while it reads


def _document(ctx: click.Context, parameter: click.Parameter, value: str | None) -> int | str | None:
    if value is None or value == "all":
        return value
    if not re.fullmatch(r"[1-9][0-9]{0,8}", value):
        raise click.BadParameter("expected the number of a document, from 1 on, or `all`")
    return int(value)


@click.command("import")
@click.argument("file", required=False)
@click.option("--prefix", default="/", show_default=True, help="Store the tree below this path.")
@click.option(
    "--format",
    "format_name",
    type=click.Choice(registry.FORMATS),
    help="The format of FILE.  [default: by its extension]",
)
@click.option(
    "--replace",
    is_flag=True,
    help="Make the keys below the prefix equal to FILE: also delete those that it lacks.",
)
@click.option(
    "--slashes",
    type=click.Choice(["name", "path"]),
    help="Whether a/b in FILE is one name, or b below a.  [default: name]",
)
@click.option(
    "--document",
    metavar="N|all",
    callback=_document,
    help="Of YAML with several documents, store the Nth, or all of them as a list.",
)
@click.option("--expand", is_flag=True, help="In .env, replace ${NAME} by the value of an earlier line.")
@click.option("--multiline", is_flag=True, help="In INI, an indented line continues the value above it.")
@click.option(
    "--keep-types",
    is_flag=True,
    help='Store texts such as "5432" and "true" with their quotes, so that they are texts in an export.',
)
@click.option(
    "--in-flight",
    type=click.IntRange(1, 4096),
    default=256,
    show_default=True,
    metavar="N",
    help="How many puts run at a time.",
)
@click.option("--from-etcd", metavar="URL", help="Copy all keys and leases from this etcd instead of FILE.")
@click.option("--etcd-cacert", envvar="ETCDCTL_CACERT", metavar="FILE", help="The CA of an etcd with TLS.")
@click.option("--etcd-cert", envvar="ETCDCTL_CERT", metavar="FILE", help="A client certificate for etcd.")
@click.option("--etcd-key", envvar="ETCDCTL_KEY", metavar="FILE", help="The key of that certificate.")
@click.option("--etcd-user", envvar="ETCDCTL_USER", metavar="NAME:PASSWORD", help="A user of etcd.")
@click.pass_context
def import_file(
    ctx: click.Context,
    /,
    file: str | None,
    prefix: str,
    format_name: str | None,
    replace: bool,
    slashes: str | None,
    in_flight: int,
    from_etcd: str | None,
    etcd_cacert: str | None,
    etcd_cert: str | None,
    etcd_key: str | None,
    etcd_user: str | None,
    keep_types: bool,
    **of_format: object,
) -> None:
    """Store the tree in FILE, with one key for each value.

    The names on the way to a value are joined by slashes: {"db": {"port": 5432}} becomes the key /db/port.
    If FILE is -, standard input is read. A dump by `consul kv export` or `etcdctl get -w json` is recognised.

    FILE is UTF-8, or has a byte order mark. In JSON, comments and a comma after the last item are ignored. In
    YAML, booleans are stored as true or false, also yes, no, on and off. Other values are stored as they are
    written: 1.10, 0644. Names in .env and .properties files are stored whole, such as a.b.

    A key holds only text. The command names each value that will have another type in an export.

    Without --replace, other keys of the store stay as they are. After a failure, repeat the command.

    With --from-etcd, keys and leases keep their names, and revisions continue above those of etcd.
    """
    invocation: Invocation = ctx.obj
    if from_etcd is not None:
        _refuse_with_etcd(
            ctx, "file", "prefix", "format_name", "slashes", "in_flight", "keep_types", *of_format
        )
        from kvstore.cli.transfer.etcd_reader import Access
        from kvstore.cli.transfer.from_etcd import import_etcd

        access = Access(etcd_cacert, etcd_cert, etcd_key, etcd_user)
        import_etcd(invocation, from_etcd, access, replace=replace)
        return
    if file is None:
        raise click.UsageError("expected a FILE, or --from-etcd URL")
    if replace and not normal_prefix(prefix):
        raise click.UsageError("--replace needs a --prefix: at the root it would delete all other keys")
    if not prefix.startswith("/"):
        with invocation.client() as client:
            path_bytes(client, prefix)
    given = {name: value for name, value in of_format.items() if value}
    items = items_of(file, prefix, Reading(format_name, slashes, replace, keep_types, given))
    _store(invocation, items, prefix, in_flight, replace=replace)


def _store(invocation: Invocation, items: list[Item], prefix: str, in_flight: int, *, replace: bool) -> None:
    progress = Count(len(items))
    if replace:
        with invocation.client() as client:
            replace_tree(client, normal_prefix(prefix), dict(items), progress.add)
    else:
        _put_all(invocation, items, in_flight, progress)
    progress.say()
    if invocation.write_out == "json":
        output.write_json({"imported": len(items), "prefix": normal_prefix(prefix) or "/"})
    else:
        output.write_line(f"imported {len(items)}".encode())


@click.command("export")
@click.argument("prefix")
@click.option(
    "--format",
    "format_name",
    type=click.Choice([*registry.FORMATS, *DUMPS]),
    default="json",
    show_default=True,
    help="`consul` is for `consul kv import`, `etcd` is as `etcdctl get -w json` writes it.",
)
@click.pass_obj
def export_prefix(invocation: Invocation, prefix: str, format_name: str) -> None:
    """Write everything below the path PREFIX as a file.

    This is the reverse of `assent import`. Strings that look like a number, true, false or null lose their
    quotes. A key with a value and keys below it has its own value under the name ~value.

    If the keys have several levels, a .env file gets the names of `assent run`: DB_HOST for PREFIX/db/host.

    Only keys that begin with a slash are exported. `assent get --prefix` also shows others.
    """
    with invocation.client() as client, Progress("reading keys") as progress:
        root = normal_path(path_bytes(client, prefix))
        items = _read_all(client, root)
        if not items:
            raise KeyNotFound(f"{prefix} has nothing below it")
        progress.doing = f"writing {output.counted(len(items), 'key')}"
        if format_name in DUMPS:
            data = dump_of(items, root, format_name)
        else:
            pairs = [(item.key, item.value) for item in items]
            if format_name == "env":
                pairs = _as_variables(pairs, root + b"/")
            data = registry.dump(rebuild(pairs, prefix), format_name)
    output.write_lines(data)


def _as_variables(items: list[Item], root: bytes) -> list[Item]:
    """Keys with several levels below `root` get the names that `run` gives them. Others keep their names."""
    keys = [key for key, _value in items]
    if not all(key.startswith(root) for key in keys) or not any(b"/" in key[len(root) :] for key in keys):
        return items
    try:
        names = variable_names(keys, root)
    except BadKey as error:
        raise TreeError("the tree", str(error).removeprefix("bad key: ")) from None
    for name in filter(chooses_code, names):
        output.say(f"the file sets {name.decode()}, which decides what code a program runs")
    return [(root + name, value) for name, (_key, value) in zip(names, items)]


def _refuse_with_etcd(ctx: click.Context, *names: str) -> None:
    """Raises a usage error for an argument that only the import of a file has."""
    for name in names:
        if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            shown = "FILE" if name == "file" else f"--{name.removesuffix('_name').replace('_', '-')}"
            raise click.UsageError(f"{shown} does not go with --from-etcd, which takes all keys as they are")


class Count:
    """Shows on standard error how far an import is, once a second and at its end. Owned by the command."""

    def __init__(self, total: int) -> None:
        self.total = total
        self.done = 0
        self._next = time.monotonic() + PROGRESS_SECONDS
        self._said = False

    def add(self) -> None:
        """Counts one more acknowledged put."""
        self.done += 1
        now = time.monotonic()
        if now >= self._next:
            self._next = now + PROGRESS_SECONDS
            self._said = True
            output.say(f"{self.done} of {output.counted(self.total, 'key')}")

    def say(self) -> None:
        """Shows the final count, if any progress was shown before."""
        if self._said:
            output.say(f"{self.done} of {output.counted(self.total, 'key')}")


class Room:
    """Limits the bytes of puts that are sent at a time. A client refuses what exceeds its queue. Also, the
    deadline of a put begins when it is queued, and many large puts would miss it on a slow connection."""

    def __init__(self) -> None:
        import asyncio

        self._open_bytes = 0
        self._freed = asyncio.Condition()

    @asynccontextmanager
    async def of(self, size_bytes: int) -> AsyncIterator[None]:
        """Waits until there is room. A single put may have any size."""
        async with self._freed:
            await self._freed.wait_for(
                lambda: self._open_bytes + size_bytes <= OPEN_BYTES or not self._open_bytes
            )
            self._open_bytes += size_bytes
        try:
            yield
        finally:
            async with self._freed:
                self._open_bytes -= size_bytes
                self._freed.notify_all()


def _put_all(invocation: Invocation, items: list[Item], in_flight: int, progress: Count) -> None:
    import asyncio

    async def put_some(client: AsyncClient, left: Iterator[Item], room: Room) -> None:
        for key, value in left:
            async with room.of(len(key) + len(value)):
                await client.put(key, value)
            progress.add()

    async def put_all() -> None:
        left = iter(items)
        async with invocation.async_client() as client:
            room = Room()
            workers = [
                asyncio.ensure_future(put_some(client, left, room)) for _ in range(min(in_flight, len(items)))
            ]
            try:
                await asyncio.gather(*workers)
            finally:
                for worker in workers:
                    worker.cancel()
                await asyncio.gather(*workers, return_exceptions=True)

    try:
        asyncio.run(put_all())
    except BaseException:
        total = output.counted(progress.total, "key")
        output.say(f"stopped after {progress.done} of {total}; import again to go on")
        raise


def _read_all(client: Client, root: bytes) -> list[KeyValue]:
    """Reads all items at and below the root at one revision. Starts over if that revision is compacted."""
    for _ in range(MAX_READINGS - 1):
        with suppress(Compacted):
            return list(client.walk(root))
    return list(client.walk(root))
