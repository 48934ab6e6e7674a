"""Stores the keys of an import, or shows what that would change.

An import that fits into one transaction is one, so that no reader sees half of it. A larger one sends many
puts at a time, and each is acknowledged on its own. That is not atomic, but it can be repeated: equal puts
give equal keys. With --replace it sends transactions instead.
"""

from __future__ import annotations

import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, NamedTuple

from kvstore.cli import output
from kvstore.cli.formats.tree import Item
from kvstore.cli.options import Invocation
from kvstore.cli.progress import Progress
from kvstore.cli.transfer.replace import fits_one_revision, put_at_once, replace_tree

if TYPE_CHECKING:
    from kvstore.client import AsyncClient, KeyValue

PROGRESS_SECONDS = 1.0
OPEN_BYTES = 4 << 20  # of the puts in flight


class Storing(NamedTuple):
    """The options of `import` that say how keys are stored."""

    root: str  # in normal form
    in_flight: int
    replace: bool
    if_absent: bool
    message: str


def store(invocation: Invocation, items: list[Item], how: Storing) -> None:
    progress = Count(len(items))
    present: list[bytes] = []
    if how.replace:
        with invocation.client() as client:
            replace_tree(client, how.root, dict(items), progress.add, how.message)
    elif len(items) > 1 and fits_one_revision(dict(items), if_absent=how.if_absent):
        with invocation.client() as client:
            present = put_at_once(client, dict(items), how.message, if_absent=how.if_absent)
    else:
        present = _put_all(invocation, items, how, progress)
    progress.say()
    for key in present:
        output.say(f"left out {os.fsdecode(key)}: it exists")
    count = len(items) - len(present)
    if invocation.write_out == "json":
        left_out = {"left_out": [output.json_bytes(key) for key in present]} if how.if_absent else {}
        output.write_json({"imported": count, "prefix": how.root or "/", **left_out})
    else:
        output.write_line(f"imported {count}".encode())


def show_difference(invocation: Invocation, items: list[Item], how: Storing) -> None:
    """Shows what store() would change."""
    from kvstore.cli.history import show
    from kvstore.client import KeyChange, KeyValue

    with Progress("comparing"):
        present = _present(invocation, items, how)
    wanted = {key: KeyValue(key, value, 0, 0, 0, 0) for key, value in items}
    changes = []
    for key in sorted(present.keys() | wanted.keys()):
        before, after = present.get(key), wanted.get(key)
        if before is None:
            changes.append(KeyChange(key, None, after, "created", False))
        elif after is None:
            changes.append(KeyChange(key, before, None, "deleted", False))
        elif before.value != after.value and not how.if_absent:
            changes.append(KeyChange(key, before, after, "changed", False))
    show.write_difference(invocation, changes, is_planned=True)


def _present(invocation: Invocation, items: list[Item], how: Storing) -> dict[bytes, KeyValue]:
    """Returns the stored keys that the import concerns. Without --replace, the root may have many others."""
    if how.replace:
        with invocation.client() as client:
            return {item.key: item for item in client.walk(how.root)}
    found: dict[bytes, KeyValue] = {}

    async def get(client: AsyncClient, key: bytes, _value: bytes) -> None:
        if (item := await client.get(key)) is not None:
            found[key] = item

    _for_each(invocation, items, how.in_flight, get)
    return found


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


def _put_all(invocation: Invocation, items: list[Item], how: Storing, progress: Count) -> list[bytes]:
    """Returns the keys that --if-absent left out."""
    from kvstore.client import Compare, Operation

    present: list[bytes] = []

    async def put(client: AsyncClient, key: bytes, value: bytes) -> None:
        if how.if_absent:
            txn = client.txn().when(Compare.is_absent(key)).then(Operation.put(key, value))
            if not (await txn.commit(message=how.message)).succeeded:
                present.append(key)
        else:
            await client.put(key, value, message=how.message)
        progress.add()

    try:
        _for_each(invocation, items, how.in_flight, put)
    except BaseException:
        total = output.counted(progress.total, "key")
        output.say(f"stopped after {progress.done} of {total}; import again to go on")
        raise
    return sorted(present)


def _for_each(
    invocation: Invocation,
    items: list[Item],
    in_flight: int,
    request: Callable[[AsyncClient, bytes, bytes], Awaitable[None]],
) -> None:
    import asyncio

    async def ask_some(client: AsyncClient, left: Iterator[Item], room: Room) -> None:
        for key, value in left:
            async with room.of(len(key) + len(value)):
                await request(client, key, value)

    async def ask_all() -> None:
        left = iter(items)
        async with invocation.async_client() as client:
            room = Room()
            workers = [
                asyncio.ensure_future(ask_some(client, left, room)) for _ in range(min(in_flight, len(items)))
            ]
            try:
                await asyncio.gather(*workers)
            finally:
                for worker in workers:
                    worker.cancel()
                await asyncio.gather(*workers, return_exceptions=True)

    asyncio.run(ask_all())
