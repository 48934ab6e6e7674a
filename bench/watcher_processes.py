"""The processes of `bench.watchers` and `bench.fanout`: some hold the watchers, and one makes the changes.

Only these two programs run it. They say over standard input when the changes are over. Bare watchers know the
documented format of range streams, and nothing else of the client library. They do not ask for the history,
so an event that is lost on the way counts as missed.

The watchers share the machine with the nodes, so they must be cheap. A process decodes each message once. If
another watcher gets the same bytes, it only checks that they follow its last message.

Bare watchers look at their sockets every `LOOK_SECONDS`. That adds 25 ms to the delays on average, and 50 ms
at most. Looking more often would cost more: fewer messages come with each look, and libzmq's thread wakes the
process more often. Asking a socket takes longer than reading it, so only sockets with news are asked.
"""

from __future__ import annotations

import asyncio
import json
import select
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import asdict, dataclass
from itertools import pairwise
from typing import NamedTuple

import msgpack
import zmq

from kvstore.client import AsyncClient, PutResult
from kvstore.client.aio.watch import AsyncWatch
from kvstore.protocol import prefix_range
from kvstore.protocol.watch import stream_topic

PREFIX = "/watched/"
WATCHED_KEYS = 100
ESTABLISH_SECONDS = 60.0
DRAIN_SECONDS = 10.0  # of silence after the last change; then the other events count as missed
MOST_MESSAGES = 300  # that a process keeps, to recognize them; each has 64 KiB at most
LOOK_SECONDS = 0.05  # between two looks of bare watchers at their sockets
# Plain integers, because looking up the enumeration takes longer than the call itself.
_EVENTS = int(zmq.EVENTS)
_POLLIN = int(zmq.POLLIN)
_DONTWAIT = int(zmq.DONTWAIT)


@dataclass(slots=True)
class Heard:
    """The results of all watchers of one process together."""

    events: int  # delivered
    messages: int  # that carried the events; 0 for clients, which do not tell
    missed: int  # events that did not reach a watcher
    disorder: int  # revisions that came twice, or after a later one
    gaps: int  # holes in a stream; clients have filled them from the history
    cpu_seconds: float  # of this process, since all watchers were ready
    delays: list[float]  # a sorted sample, in seconds from when the change was due


def _delay(value: bytes) -> float:
    return time.monotonic() - float(value.split()[0])


# ---------------------------------------------------------------- bare SUB sockets


class Message(NamedTuple):
    """A decoded message of a range stream, with its bytes."""

    packed: bytes
    epoch: int
    sequence: int
    revision: int
    events: int
    first_revision: int  # of its events; that of the message if it has none
    disorder: int  # revisions that do not follow the one before: each change here is one event
    due: float  # when one of its events was due; another one in each message


class Reader:
    """Decodes each message once. Owned by one process of watchers.

    Compares the bytes of each message with those that were decoded before. So only equal messages are taken
    as the same.
    """

    def __init__(self) -> None:
        self._messages: dict[tuple[bytes, int], Message] = {}  # by header, and length of the events

    def read(self, header: bytes, packed: bytes) -> Message:
        message = self._messages.get((header, len(packed)))
        if message is None or message.packed != packed:
            if len(self._messages) >= MOST_MESSAGES:
                del self._messages[next(iter(self._messages))]  # the oldest
            message = self._messages[header, len(packed)] = self._decode(header, packed)
        return message

    @staticmethod
    def _decode(header: bytes, packed: bytes) -> Message:
        _, epoch, sequence, revision = msgpack.unpackb(header)
        events = msgpack.unpackb(packed)
        if not events:
            return Message(packed, epoch, sequence, revision, 0, revision, 0, 0.0)
        revisions = [event[4] for event in events]
        disorder = sum(later <= before for before, later in pairwise(revisions)) + (revisions[-1] != revision)
        due = float(events[sequence % len(events)][2].split()[0])
        return Message(packed, epoch, sequence, revision, len(events), revisions[0], disorder, due)


class BareWatcher:
    """A SUB socket with a connection of its own, on one range stream."""

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]], endpoint: str, topic: bytes) -> None:
        self.socket = context.socket(zmq.SUB)
        self.socket.set(zmq.LINGER, 0)
        self.socket.set(zmq.SUBSCRIBE, topic)
        self.socket.connect(endpoint)
        self.epoch = 0
        self.sequence = 0
        self.revision = 0
        self.events = self.messages = self.gaps = self.disorder = 0

    def take(self, read: Callable[[bytes, bytes], Message], delays: list[float]) -> bool:
        """Reads all messages that have come. Returns whether they had any events."""
        receive, ask, before = self.socket.recv, self.socket.get, self.messages
        while int(ask(_EVENTS)) & _POLLIN:
            receive(_DONTWAIT)  # the topic; all parts of a message are there, or none
            header = receive(_DONTWAIT)
            self.hear(read(header, receive(_DONTWAIT)), delays)
        return self.messages > before

    def hear(self, message: Message, delays: list[float]) -> None:
        _, epoch, sequence, revision, events, first_revision, disorder, due = message
        if self.epoch:
            self.gaps += epoch != self.epoch or sequence != self.sequence + bool(events)
            self.disorder += disorder + (first_revision < self.revision + bool(events))
            self.events += events
            if events:
                self.messages += 1
                if self.messages % 7 == 0:
                    delays.append(time.monotonic() - due)
        self.epoch, self.sequence, self.revision = epoch, sequence, revision


class Crowd:
    """The bare watchers of one process."""

    def __init__(self, nodes: Sequence[str], count: int) -> None:
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        topic = stream_topic(*prefix_range(PREFIX.encode()))
        where = [nodes[number % len(nodes)] for number in range(count)]
        self.watchers = [BareWatcher(self._context, node, topic) for node in where]
        self.delays: list[float] = []
        self._read = Reader().read
        self._by_descriptor = {int(each.socket.get(zmq.FD)): each for each in self.watchers}
        self._poll = select.epoll()
        for descriptor in self._by_descriptor:
            self._poll.register(descriptor, select.EPOLLIN)

    def look(self) -> bool:
        """Pauses, then reads the sockets that have messages. Returns whether any events came."""
        time.sleep(LOOK_SECONDS)
        rang = [self._by_descriptor[descriptor] for descriptor, _ in self._poll.poll(0, len(self.watchers))]
        with_events = [watcher.take(self._read, self.delays) for watcher in rang]
        return any(with_events)

    def close(self) -> None:
        self._poll.close()
        self._context.destroy(linger=0)


def watch_bare(endpoints: str, count: int) -> None:
    """Says when all watchers are ready. Is told the number of changes at the end, and prints the results."""
    crowd = Crowd(endpoints.split(","), count)
    watchers = crowd.watchers
    ends_at = time.monotonic() + ESTABLISH_SECONDS
    while not all(watcher.epoch for watcher in watchers) and time.monotonic() < ends_at:
        crowd.look()
    print("ready" if all(watcher.epoch for watcher in watchers) else "not greeted", flush=True)
    total, used = None, time.process_time()
    while total is None or (time.monotonic() < ends_at and min(each.events for each in watchers) < total):
        if crowd.look():
            ends_at = time.monotonic() + DRAIN_SECONDS
        if total is None and select.select([sys.stdin], [], [], 0)[0]:
            total, ends_at = int(sys.stdin.readline()), time.monotonic() + DRAIN_SECONDS
    heard = Heard(
        events=sum(each.events for each in watchers),
        messages=sum(each.messages for each in watchers),
        missed=sum(max(0, total - each.events) for each in watchers),
        disorder=sum(each.disorder for each in watchers),
        gaps=sum(each.gaps for each in watchers),
        cpu_seconds=time.process_time() - used,
        delays=sorted(crowd.delays),
    )
    print(json.dumps(asdict(heard)), flush=True)
    crowd.close()


# ---------------------------------------------------------------- whole clients


class Watcher:
    """One client with one watch. Owned by its process."""

    def __init__(self, client: AsyncClient, watch: AsyncWatch) -> None:
        self.client = client
        self.events = 0
        self.disorder = 0
        self.delays: list[float] = []
        self._watch = watch
        self._revision = 0

    async def follow(self) -> None:
        async for batch in self._watch:
            self.disorder += batch.revision <= self._revision
            self._revision = batch.revision
            self.events += len(batch.events)
            if self.events % 10 == 0:
                self.delays.append(_delay(batch.events[0].value))


async def watch_as_clients(endpoints: str, count: int) -> None:
    """As watch_bare(), with clients of the library."""
    loop = asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        watchers = []
        for _ in range(count):
            client = await stack.enter_async_context(AsyncClient(endpoints))
            watch = client.watch(PREFIX, prefix=True, timeout_seconds=ESTABLISH_SECONDS)
            watchers.append(Watcher(client, await stack.enter_async_context(watch)))
        tasks = [asyncio.create_task(watcher.follow()) for watcher in watchers]
        print("ready", flush=True)
        used = time.process_time()
        total = int(await loop.run_in_executor(None, sys.stdin.readline))
        ends_at = loop.time() + DRAIN_SECONDS
        while min(watcher.events for watcher in watchers) < total and loop.time() < ends_at:
            await asyncio.sleep(0.05)
        heard = Heard(
            events=sum(watcher.events for watcher in watchers),
            messages=0,
            missed=sum(max(0, total - watcher.events) for watcher in watchers),
            disorder=sum(watcher.disorder for watcher in watchers),
            gaps=sum(watcher.client.counters["watch_gaps"] for watcher in watchers),
            cpu_seconds=time.process_time() - used,
            delays=sorted(delay for watcher in watchers for delay in watcher.delays),
        )
        print(json.dumps(asdict(heard)), flush=True)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


# ---------------------------------------------------------------- changes


async def make_changes(endpoints: str, rate: float, value_bytes: int) -> None:
    """Makes changes at a fixed rate, without waiting for answers. Each value says when it was due."""
    loop = asyncio.get_running_loop()
    waiting: set[asyncio.Future[PutResult]] = set()
    total = 0
    async with AsyncClient(endpoints, timeout_seconds=ESTABLISH_SECONDS) as client:
        await client.put("/before", b"")
        print("ready", flush=True)
        over = loop.run_in_executor(None, sys.stdin.readline)
        due = time.monotonic()
        while not over.done():
            await asyncio.sleep(max(0.0, due - time.monotonic()))
            value = f"{due:.6f} ".encode().ljust(value_bytes, b".")
            waiting.add(client.put(f"{PREFIX}{total % WATCHED_KEYS}", value))
            total += 1
            due += 1.0 / rate
            if total % WATCHED_KEYS == 0:
                waiting = {each for each in waiting if not each.done() or each.exception()}
        await asyncio.gather(*waiting)
    print(total, flush=True)


async def make_changes_at_once(endpoints: str, changes: int, in_flight: int, value_bytes: int) -> None:
    """Makes all changes as fast as possible, `in_flight` at a time. Each value says when it was sent."""
    async with AsyncClient(endpoints, timeout_seconds=ESTABLISH_SECONDS) as client:
        await client.put("/before", b"")
        print("ready", flush=True)
        await asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline)

        async def change_one_after_another(numbers: range) -> None:
            for number in numbers:
                value = f"{time.monotonic():.6f} ".encode().ljust(value_bytes, b".")
                await client.put(f"{PREFIX}{number % WATCHED_KEYS}", value)

        shares = [range(first, changes, in_flight) for first in range(in_flight)]
        await asyncio.gather(*map(change_one_after_another, shares))
    print(changes, flush=True)


if __name__ == "__main__":
    part, where, *rest = sys.argv[1:]
    if part == "bare":
        watch_bare(where, int(rest[0]))
    elif part == "clients":
        asyncio.run(watch_as_clients(where, int(rest[0])))
    elif part == "changes":
        asyncio.run(make_changes(where, float(rest[0]), int(rest[1])))
    else:
        asyncio.run(make_changes_at_once(where, *map(int, rest)))
