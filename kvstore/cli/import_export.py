"""import and export: convert a file to keys, and back.

They know the client, the formats and kvstore.cli.tree_to_keys. An import sends many puts at a time, and each
is acknowledged on its own. So an import is not atomic, but it can be repeated: equal puts give equal keys.
With --replace it sends transactions instead.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from textwrap import shorten
from typing import TYPE_CHECKING, TypeGuard

import click
from click.core import ParameterSource

from kvstore.cli import file_formats, output
from kvstore.cli.consul_and_etcd_dumps import DUMPS, dump_of, items_of_dump
from kvstore.cli.exit_codes import KeyNotFound
from kvstore.cli.global_options import Invocation, read_standard_input
from kvstore.cli.import_replace import replace_tree
from kvstore.cli.kv import path_bytes
from kvstore.cli.progress import Progress
from kvstore.cli.tree_to_keys import WHOLE_FILE, Item, Tree, flatten, normal_prefix, rebuild
from kvstore.errors import Compacted, TreeError
from kvstore.protocol import MAX_KEY_BYTES, MAX_PUT_BYTES
from kvstore.protocol.key_paths import normal_path

if TYPE_CHECKING:
    from kvstore.client import AsyncClient, Client, KeyValue

PROGRESS_SECONDS = 1.0
OPEN_BYTES = 4 << 20  # of the puts in flight
MAX_READINGS = 5  # attempts of an export whose revision is compacted while it reads


@click.command("import")
@click.argument("file", required=False)
@click.option("--prefix", default="/", show_default=True, help="Store the tree below this path.")
@click.option(
    "--format",
    "format_name",
    type=click.Choice(file_formats.FORMATS),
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
) -> None:
    """Store the tree in FILE, with one key for each value.

    The names on the way to a value are joined by slashes: {"db": {"port": 5432}} becomes the key /db/port.
    If FILE is -, standard input is read. A dump by `consul kv export` or `etcdctl get -w json` is recognised.

    FILE is UTF-8, or has a byte order mark. In JSON, comments and a comma after the last item are ignored. In
    YAML, values are stored as they are written: NO, 1.10, 0644. Names in .env and .properties files are
    stored whole, such as a.b. Dates, infinities and NaN of TOML become strings.

    Without --replace, other keys of the store stay as they are. After a failure, repeat the command.

    With --from-etcd, keys and leases keep their names, and revisions continue above those of etcd.
    """
    invocation: Invocation = ctx.obj
    if from_etcd is not None:
        _refuse_with_etcd(ctx, "file", "prefix", "format_name", "slashes", "in_flight")
        from kvstore.cli.etcd_reader import Access
        from kvstore.cli.import_from_etcd import import_etcd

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
    items = _items_of(file, prefix, format_name, slashes, replace)
    _check(items)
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
    type=click.Choice([*file_formats.FORMATS, *DUMPS]),
    default="json",
    show_default=True,
    help="`consul` is for `consul kv import`, `etcd` is as `etcdctl get -w json` writes it.",
)
@click.pass_obj
def export_prefix(invocation: Invocation, prefix: str, format_name: str) -> None:
    """Write everything below the path PREFIX as a file.

    This is the reverse of `assent import`. Strings that look like a number, true, false or null lose their
    quotes. A key with a value and keys below it has its own value under the name ~value.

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
            data = file_formats.dump(rebuild(((item.key, item.value) for item in items), prefix), format_name)
    output.write_raw(data)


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
            click.echo(f"{self.done} of {output.counted(self.total, 'key')}", err=True)

    def say(self) -> None:
        """Shows the final count, if any progress was shown before."""
        if self._said:
            click.echo(f"{self.done} of {output.counted(self.total, 'key')}", err=True)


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
        click.echo(f"stopped after {progress.done} of {total}; import again to go on", err=True)
        raise


def _read_all(client: Client, root: bytes) -> list[KeyValue]:
    """Reads all items at and below the root at one revision. Starts over if that revision is compacted."""
    for _ in range(MAX_READINGS - 1):
        with suppress(Compacted):
            return list(client.walk(root))
    return list(client.walk(root))


def _items_of(
    file: str, prefix: str, format_name: str | None, slashes: str | None, replace: bool
) -> list[Item]:
    format_name = format_name or file_formats.format_of(file)
    if format_name is None:
        endings = ", .".join(file_formats.FORMATS)
        raise click.UsageError(f"--format is needed, because the name {file!r} ends in none of .{endings}")
    data, file = _read(file), "standard input" if file == "-" else file
    text = file_formats.decode(data, file)
    if not text.strip() and (replace or format_name != "toml"):
        raise TreeError(file, "it is empty")  # typical of the output of a failed program
    try:
        with Progress("reading the file"):
            tree = file_formats.parse(text, format_name)
        # JSON and YAML write an empty table as {}. In other formats it means a file with only comments.
        if tree == {} and format_name not in ("json", "yaml") and (replace or format_name != "toml"):
            raise TreeError(WHOLE_FILE, "it has nothing but comments")
        dump = items_of_dump(tree, prefix) if format_name in ("json", "yaml") else None
    except TreeError as error:
        where = file if error.where == WHOLE_FILE else f"{file}: {error.where}"
        raise TreeError(where, error.reason) from None
    if dump is not None:
        store, items = dump
        click.echo(f"{file} is a dump of {store}: its keys and values are stored below {prefix}", err=True)
        return items
    if slashes is None and _may_be_paths(tree):
        example = next(iter(tree))
        raise click.UsageError(
            f"every name in {file} has a slash, such as {example!r}. With --slashes path they are paths, and "
            "with --slashes name each is one name."
        )
    items = flatten(tree, prefix, slashes_separate=slashes == "path")
    if not tree or not isinstance(tree, (dict, list)):
        _tell_of_single_value(tree, items, file, replace)
    elif slashes is None:
        _tell_of_slashes(items, normal_prefix(prefix).encode())
    return items


def _tell_of_single_value(tree: Tree, items: list[Item], file: str, replace: bool) -> None:
    """Reports that the file is a single value. Perhaps a program found nothing and wrote that, as jq does."""
    for key, value in items:
        written = shorten(value.decode(errors="replace"), 60, placeholder="…")
        if replace and tree != {}:
            raise TreeError(file, f"it is the single value {written!r}: store it with `assent put`")
        click.echo(
            f"{file} is the single value {written!r}, stored as {key.decode(errors='replace')}", err=True
        )


def _tell_of_slashes(items: list[Item], root: bytes) -> None:
    example = next((key for key, _value in items if b"~1" in key[len(root) :]), None)
    if example is not None:
        written = example.decode(errors="replace")
        click.echo(
            f"a slash in a name is stored as ~1: {written}. Is it a path? Use --slashes path", err=True
        )


def _may_be_paths(tree: Tree) -> TypeGuard[dict[str, Tree]]:
    """True for a table of single values whose names all have slashes: some tools dump a store like this."""
    return (
        isinstance(tree, dict)
        and bool(tree)
        and all("/" in name and not isinstance(value, (dict, list)) for name, value in tree.items())
    )


def _read(file: str) -> bytes:
    try:
        return read_standard_input() if file == "-" else Path(file).read_bytes()
    except OSError as error:
        raise TreeError(file, error.strerror or str(error)) from None


def _check(items: list[Item]) -> None:
    """Runs before the first put, so that an import which must fail stores nothing."""
    known: set[bytes] = set()
    for key, value in items:
        where = ascii(key.decode("utf-8", "replace"))
        if len(key) > MAX_KEY_BYTES:
            raise TreeError(where, f"a key of {len(key)} bytes, more than {MAX_KEY_BYTES}")
        if len(key) + len(value) > MAX_PUT_BYTES:
            size_bytes = len(key) + len(value)
            raise TreeError(where, f"key and value have {size_bytes} bytes, more than {MAX_PUT_BYTES}")
        if key in known:
            raise TreeError(where, "two names in the file stand for this key")
        known.add(key)
