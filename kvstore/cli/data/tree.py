"""ls and tree: the keys below a path.

They know the blocking client and how results are written. Slashes at the ends of a path are ignored. All that
one command shows is from one revision.
"""

from collections.abc import Iterator
from datetime import datetime

import click

from kvstore.cli import output
from kvstore.cli.data import pathless
from kvstore.cli.data.kv import path_bytes, say_purged
from kvstore.cli.moments import AT, REV, explained, revision_of
from kvstore.cli.options import Invocation
from kvstore.cli.progress import Progress
from kvstore.client.range_results import Child
from kvstore.protocol.key_paths import SEPARATOR, normal_path


@click.command("ls")
@click.argument("path", default="/")
@REV
@AT
@click.pass_obj
def ls(invocation: Invocation, path: str, revision: int | None, at: datetime | None) -> None:
    """List the names directly below PATH.

    A slash follows each name that has something below it.
    """
    children: list[Child] = []
    last, more = b"", True
    with invocation.client() as client, Progress("reading names"), explained():
        root = path_bytes(client, path, revision + 1 if revision else at)
        revision = revision_of(client, revision, at, root)
        past = client.history.as_of(revision, root) if revision else None
        while more:
            if past is None:
                page = client.children(root, start_after=last, revision=revision)
            else:
                page = past.children(root, start_after=last)
            revision = revision or page.revision
            children += page.items
            more = page.more
            last = page.items[-1].name if page.items else last
        note = pathless.note_for(invocation, client, root)
    if invocation.write_out == "json":
        items = [child._asdict() | {"name": output.json_bytes(child.name)} for child in children]
        output.write_json({"revision": revision, "items": items})
    elif invocation.write_out == "table":
        marks = {False: "-", True: "yes"}
        rows = [(child.name, marks[child.has_value], marks[child.has_children]) for child in children]
        output.write_table(["NAME", "VALUE", "BELOW"], rows)
    else:
        for child in children:
            output.write_line(child.name + SEPARATOR * child.has_children)
    pathless.say(note)


@click.command("tree")
@click.argument("path", default="/")
@click.option("--values", is_flag=True, help="Also show the values.")
@REV
@AT
@click.pass_obj
def tree(invocation: Invocation, path: str, values: bool, revision: int | None, at: datetime | None) -> None:
    """Show everything below PATH, with one level of indentation for each slash."""
    with invocation.client() as client, Progress("reading keys"), explained():
        root = normal_path(path_bytes(client, path, revision + 1 if revision else at))
        revision = revision_of(client, revision, at, root)
        source = client.history.as_of(revision, root) if revision else client
        records = list(source.walk(root, keys_only=not values))
        note = pathless.note_for(invocation, client, root)
    found = {item.key: item.value for item in records}
    purged = {item.key for item in records if values and not item.create_revision}
    for key in sorted(purged):
        say_purged(key)
    rows = _rows(root, found)
    if invocation.write_out == "json":
        items = []
        for depth, key, _ in rows:
            shown: dict[str, object] = {"path": output.json_bytes(key), "depth": depth}
            shown["has_value"] = key in found
            if key in purged:
                shown["is_purged"] = True
            elif values and key in found:
                shown["value"] = output.json_bytes(found[key])
            items.append(shown)
        output.write_json({"path": output.json_bytes(root or SEPARATOR), "items": items})
        return
    for depth, key, name in rows:
        line = b"  " * depth + name
        if values and key in found and key not in purged:
            output.write_line(line, found[key])
        else:
            output.write_line(line)
    pathless.say(note)


def _rows(root: bytes, keys: dict[bytes, bytes]) -> Iterator[tuple[int, bytes, bytes]]:
    """(depth, path, name) of the root, if it is a key, and of each name below it. Parents come first.

    Paths are sorted name by name, which differs from the order of keys: as a key, "/a-b" is before "/a/b".
    """
    before: list[bytes] = []
    if root in keys:
        yield 0, root, root
    shift = 1 if root in keys else 0
    for names in sorted(key[len(root) + 1 :].split(SEPARATOR) for key in keys if key != root):
        depth = 0
        while depth < min(len(before), len(names)) and before[depth] == names[depth]:
            depth += 1
        for level in range(depth, len(names)):
            path = root + SEPARATOR + SEPARATOR.join(names[: level + 1])
            yield level + shift, path, names[level]
        before = names
