"""watch: shows changes of keys or of the cluster as they happen, or runs a command for each.

Knows the blocking client and how results are written.
"""

from functools import partial
from itertools import islice

import click

from kvstore.cli import output
from kvstore.cli.data.child import CommandAfterDashes, check_command, run_for_event
from kvstore.cli.data.kv import item_json, key_bytes, path_bytes
from kvstore.cli.options import Invocation
from kvstore.cli.params import POSITIVE
lazy from kvstore.client import Event

EVENT_NAMES = ("put", "delete")


@click.command("watch", cls=CommandAfterDashes)
@click.argument("key", required=False)
@click.option("--prefix", is_flag=True, help="Watch all keys that begin with KEY.")
@click.option("--recursive", is_flag=True, help="Watch KEY and all keys that begin with KEY/.")
@click.option(
    "--rev", "start_revision", type=POSITIVE, help="Begin with revision N, which may be an earlier one."
)
@click.option("--count", type=POSITIVE, help="End after N changes.")
@click.option("--previous", is_flag=True, help="Also show the value before each change.")
@click.option("--no-puts", is_flag=True, help="Show only deletes.")
@click.option("--no-deletes", is_flag=True, help="Show only puts.")
@click.option("--cluster", is_flag=True, help="Watch the leader and the members instead of keys.")
@click.pass_obj
def watch(
    invocation: Invocation,
    key: str | None,
    cluster: bool,
    prefix: bool,
    start_revision: int | None,
    count: int | None,
    previous: bool,
    no_puts: bool,
    no_deletes: bool,
    recursive: bool,
    command: tuple[str, ...],
) -> None:
    """Show each change of KEY until Ctrl-C.

    A line has the revision, `put` or `delete`, the key and the value.

    A COMMAND runs for each change, one after the other, with the value as its standard input. Its environment
    has ASSENT_EVENT (put or delete), ASSENT_KEY, ASSENT_REVISION, and ASSENT_VALUE if it is not too long.

    With --cluster, a line has the term, the event and the node. There is one for each new leader, for each
    change of membership, and when the leader loses contact with a member or hears it again.
    """
    if (key is None) != cluster:
        raise click.UsageError("give either a KEY or --cluster")
    if key is None:
        if prefix or start_revision or previous or no_puts or no_deletes or recursive or command:
            raise click.UsageError("--count is the only option that works with --cluster")
        _watch_cluster(invocation, count)
        return
    if no_puts and no_deletes:
        raise click.UsageError("--no-puts and --no-deletes together leave nothing to show")
    if prefix and recursive:
        raise click.UsageError("use either --prefix or --recursive, not both")
    if command:
        check_command(command)
    left = count if count is not None else -1
    environment = invocation.child_environment()
    with invocation.client() as client:
        follow = client.watch_tree if recursive else partial(client.watch, prefix=prefix)
        stream = follow(
            path_bytes(client, key) if recursive else key_bytes(key),
            start_revision=start_revision or 0,
            previous=previous,
            puts=not no_puts,
            deletes=not no_deletes,
        )
        try:
            for batch in stream:
                for event in batch.events:
                    if command:
                        run_for_event(command, environment, event)
                    else:
                        _write_event(invocation, event, previous=previous)
                    left -= 1
                    if left == 0:
                        return
                output.flush()
        finally:
            stream.cancel()


def _watch_cluster(invocation: Invocation, count: int | None) -> None:
    with invocation.client() as client:
        stream = client.watch_cluster()
        try:
            for event in islice(stream, count):
                if invocation.write_out == "json":
                    output.write_json({"type": event.name, "term": event.term, "node": event.node or None})
                else:
                    output.write_line(str(event.term).encode(), event.name.encode(), event.node.encode())
                output.flush()
        finally:
            stream.cancel()


def _write_event(invocation: Invocation, event: Event, *, previous: bool) -> None:
    name, before = EVENT_NAMES[event.type], event.previous
    if invocation.write_out == "json":
        shown: dict[str, object] = {"type": name, **item_json(event)}
        if previous:
            shown["previous"] = None if before is None else item_json(before)
        output.write_json(shown)
        return
    columns = [str(event.mod_revision).encode(), name.encode(), event.key, event.value]
    if previous:
        columns.append(b"" if before is None else before.value)
    output.write_line(*columns)
