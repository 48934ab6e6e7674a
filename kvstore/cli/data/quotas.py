"""du and quota: how much a path holds, and how much it may hold.

Knows the blocking client and how results are written. A size is that of keys and values, without history.
"""

import click

from kvstore.base.codes import MAX_USAGE_CHILDREN
from kvstore.cli import Group, output
from kvstore.cli.data import pathless
from kvstore.cli.data.kv import key_bytes, path_bytes
from kvstore.cli.options import Invocation
from kvstore.cli.output import size_text
from kvstore.cli.params import POSITIVE, Size
from kvstore.protocol.key_paths import SEPARATOR, normal_path
lazy from kvstore.client import Quota


@click.command("du")
@click.argument("path", default="/")
@click.option(
    "--limit",
    type=click.IntRange(1, MAX_USAGE_CHILDREN),
    default=30,
    show_default=True,
    metavar="N",
    help="Show the N largest children.",
)
@click.pass_obj
def du(invocation: Invocation, path: str, limit: int) -> None:
    """Show how many bytes and keys PATH holds, and which of its children hold most.

    Each line has the bytes of keys and values, the number of keys, and a path. A path with a slash at its end
    stands for all keys below it. The last line has the total.
    """
    with invocation.client() as client:
        root = normal_path(path_bytes(client, path))
        usage = client.usage(root, limit=limit)
        note = pathless.note_for(invocation, client, root)
    if invocation.write_out == "json":
        children = [each._asdict() | {"name": output.json_bytes(each.name)} for each in usage.children]
        shown = {"path": output.json_bytes(root or SEPARATOR), **usage._asdict(), "children": children}
        output.write_json(shown)
        return
    rows = [(each.size_bytes, each.keys, root + SEPARATOR + each.name) for each in usage.children]
    rows.append((usage.size_bytes, usage.keys, b"total"))
    if invocation.write_out == "table":
        output.write_table(
            ("SIZE", "KEYS", "PATH"), [(size_text(size), str(keys), name) for size, keys, name in rows]
        )
    else:
        for size, keys, name in rows:
            output.write_line(b"%d" % size, b"%d" % keys, name)
    if left_out := usage.child_count - len(usage.children):
        output.flush()
        output.say(f"assent: the total includes {left_out} more, none of them larger: --limit shows more")
    pathless.say(note)


@click.group("quota", cls=Group)
def quota() -> None:
    """Limit how much a path may hold.

    A quota covers the path and all keys below it. A full path refuses only writes that would grow it.
    """


@quota.command("set")
@click.argument("path")
@click.option(
    "--bytes", "size_bytes", type=Size(1), help="The most bytes of keys and values, such as 100MiB."
)
@click.option("--keys", type=POSITIVE, help="The most keys.")
@click.pass_obj
def set_quota(invocation: Invocation, path: str, size_bytes: int | None, keys: int | None) -> None:
    """Set the quota of PATH, in place of the one that it has. A bound that you do not name is removed.

    Example: assent quota set /billing --bytes 100MiB --keys 50000
    """
    if not (size_bytes or keys):
        raise click.UsageError("name a bound: --bytes SIZE, --keys N, or both.")
    with invocation.client() as client:
        root = normal_path(path_bytes(client, path)) or SEPARATOR
        former = [each for each in client.quotas.list() if each.path == root]
        client.quotas.set(root, size_bytes=size_bytes or 0, keys=keys or 0)
        _show(invocation, [each for each in client.quotas.list() if each.path == root])
    output.flush()
    for each in former:
        for name, had, has in (("bytes", each.max_bytes, size_bytes), ("keys", each.max_keys, keys)):
            if had and not has:
                remedy = f"To have both bounds, repeat this with --{name} {had}"
                output.say(f"assent: the bound of {had} {name} is removed, since it was not named. {remedy}")


@quota.command("list")
@click.pass_obj
def list_quotas(invocation: Invocation) -> None:
    """Show the quotas, and how much each path holds."""
    with invocation.client() as client:
        _show(invocation, client.quotas.list())


@quota.command("remove")
@click.argument("path")
@click.pass_obj
def remove(invocation: Invocation, path: str) -> None:
    """Remove the quota of PATH. Its keys stay."""
    with invocation.client() as client:
        if not client.quotas.remove(key_bytes(path)):
            output.say(f"assent: {path} has no quota, so none was removed")


def _show(invocation: Invocation, quotas: list[Quota]) -> None:
    if invocation.write_out == "json":
        output.write_json([each._asdict() | {"path": output.json_bytes(each.path)} for each in quotas])
        return
    rows = []
    for each in quotas:
        size = size_text(each.size_bytes) + (f" of {size_text(each.max_bytes)}" if each.max_bytes else "")
        keys = f"{each.keys} of {each.max_keys}" if each.max_keys else str(each.keys)
        rows.append((each.path, size.encode(), f"{keys} keys{'' if each.is_counted else ' so far'}".encode()))
    if invocation.write_out == "table":
        output.write_table(("PATH", "SIZE", "KEYS"), rows)
    else:
        for row in rows:
            output.write_line(*row)
