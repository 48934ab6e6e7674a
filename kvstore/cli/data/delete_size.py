"""The warning that the history may not keep a delete. Knows counts and sizes, and reads no value."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import repeat
from typing import Final

from kvstore.cli import escapes, output
from kvstore.cli.asking import confirm_size
from kvstore.errors import AssentError, Overloaded, PermissionDenied, RequestFailed
from kvstore.protocol import prefix_range
from kvstore.protocol.key_paths import SEPARATOR, normal_path
lazy from kvstore.client import Client
lazy from kvstore.client.results import TreeDeleted

_ASK_SECONDS: Final = 2.0  # for each request


def confirm_delete(client: Client, prefix: bytes, *, yes: bool) -> None:
    with suppress(RequestFailed, Overloaded):  # a warning must not prevent the delete
        _warn_of_full_memory(client)
        confirm_size(client, _stand_ins(client, prefix), yes=yes)


def _warn_of_full_memory(client: Client) -> None:
    with suppress(RequestFailed):
        if full := client.status().memory_full:
            output.say(
                f"assent: the memory of {escapes.in_one_line(', '.join(full))} is full, so a large delete "
                "discards the history of all keys, and cannot be undone. Kept paths keep their history"
            )


def say_if_history_went(client: Client, deleted: TreeDeleted) -> None:
    """The memory may have become full only during the delete."""
    if deleted.pieces > 1:
        with suppress(AssentError):
            oldest = client.status(timeout_seconds=_ASK_SECONDS).compact_revision
            if oldest > deleted.revision - deleted.pieces:
                output.say(f"assent: the history before revision {oldest} is gone, except in kept paths")


def _stand_ins(client: Client, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields a record of the mean size for each key with this prefix."""
    with suppress(AssentError):
        count = _count(client, *prefix_range(prefix))
        mean_bytes = 0
        with suppress(AssentError):  # the number of keys may be reason enough
            mean_bytes = count and _size_bytes(client, prefix, count) // count
        yield from repeat((prefix, bytes(max(0, mean_bytes - len(prefix)))), count)


def _count(client: Client, start: bytes, end: bytes) -> int:
    return client.range(start, end, count_only=True, timeout_seconds=_ASK_SECONDS).count


def _size_bytes(client: Client, prefix: bytes, count: int) -> int:
    """A node sums up only paths and their largest children. Other keys count as their neighbours' mean."""
    if not prefix.startswith(SEPARATOR):
        paths = client.usage("/", limit=1, timeout_seconds=_ASK_SECONDS)
        rest_bytes = client.status().store_bytes - paths.size_bytes
        return rest_bytes * count // max(count, _count(client, b"\0", b"\0") - paths.keys)
    parent, _, name = prefix.rpartition(SEPARATOR)
    usage = client.usage(normal_path(prefix) or "/", limit=1, timeout_seconds=_ASK_SECONDS)
    if name and usage.keys < count:
        with suppress(PermissionDenied):
            usage = client.usage(parent or "/", timeout_seconds=_ASK_SECONDS)
            named = [child for child in usage.children if child.name.startswith(name)]
            rest_bytes = usage.size_bytes - sum(child.size_bytes for child in usage.children)
            rest_keys = usage.keys - sum(child.keys for child in usage.children)
            unnamed = count - sum(child.keys for child in named)
            return sum(child.size_bytes for child in named) + rest_bytes * unnamed // max(1, rest_keys)
    return usage.size_bytes
