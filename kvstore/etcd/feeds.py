"""Where a watch of a client of etcd gets its batches: from its own watch at a node, or a shared one.

A contender for a lock watches one key for one event. To begin and end a stream at the node for that would
cost more than all else that the lock does. So a proxy keeps a shared watch on a directory in which such
watches come and go: one standing watch, whose events it hands out by key. A short watch then costs one read,
of its past.

etcd's Go client creates the watches of a stream in turn, each when the last one is confirmed. So a round trip
before the confirmation would limit all locks of a program together. None is needed: the past is read
afterwards, and a contender has mostly shown its right by reading the lock's directory.

A shared watch that carries far more events than its watches want is closed, and they get watches of their
own.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from time import monotonic
from typing import Final

from kvstore import client as assent
from kvstore.client import AsyncWatch, WatchBatch
from kvstore.client.engine.watching.watch import size_bytes_of
from kvstore.client.results import History
from kvstore.etcd.contact import Contact
from kvstore.etcd.errors import Refusal

MAX_SHARED_WATCHES: Final = 64  # open or barred
MAX_UNTAKEN_BATCHES: Final = 8  # that a watch has not taken; then it gets a watch of its own
IDLE_SECONDS: Final = 10.0  # without a watch, until a shared watch is closed
BARRED_SECONDS: Final = 60.0  # until a directory gets a shared watch again
# A shared watch pays for the events that it carries with credit, which each new watch adds to.
FIRST_CREDIT_BYTES: Final = 128 << 10
WATCH_CREDIT_BYTES: Final = 8 << 10
MAX_CREDIT_BYTES: Final = 1 << 20
MAX_READERS: Final = 4096  # pairs of a user and a directory
MAX_DIRECTORY_BYTES: Final = 1024


class Feed:
    """The batches of one watch. Owned by its Watcher."""

    def __init__(self, own: AsyncWatch | None) -> None:
        self._own = own
        # Events up to here happened before the watch began.
        self.past_revision = 0 if own is None else own._watch.store_revision

    @property
    def revision(self) -> int:
        """All events up to this revision were taken."""
        assert self._own is not None
        return self._own.revision

    async def next(self) -> WatchBatch | None:
        """Returns None after cancel(). Raises what ends the watch."""
        assert self._own is not None
        return await anext(self._own, None)

    @property
    def waiting(self) -> deque[WatchBatch]:
        """The batches that are there already. take() removes the first one."""
        assert self._own is not None
        return self._own._watch.queue

    @property
    def waiting_bytes(self) -> int:
        """The size of the queue of its own watch."""
        return 0 if self._own is None else self._own._watch.queued_bytes

    @property
    def is_rewound(self) -> bool:
        """Tells whether it has lost its queue for lack of memory, and so may lose the next page, too."""
        return self._own is not None and self._own._watch.is_rewound

    def take(self) -> None:
        assert self._own is not None
        self._own._take()

    def take_all(self, most_bytes: int) -> list[WatchBatch]:
        """Takes all that waits in one step, or else nothing. A crowd cannot afford a step for each batch."""
        return [] if self._own is None else self._own._watch.take_all(most_bytes)

    def request_progress(self) -> None:
        assert self._own is not None
        self._own.request_progress()

    def cancel(self) -> None:
        if self._own is not None:
            self._own.cancel()


class SharedFeed(Feed):
    """The batches of one key, from a shared watch for as long as that lasts."""

    def __init__(
        self,
        shared: SharedWatch,
        key: bytes,
        start_revision: int,
        past: asyncio.Future[History],
        watch_from: Callable[[int], AsyncWatch],
    ) -> None:
        """`past` is a read of the key's history from `start_revision` on, which any node may answer."""
        super().__init__(None)
        self.key = key
        self._shared: SharedWatch | None = shared
        self._start_revision = start_revision
        self._joined_revision = shared.revision  # the shared watch hands out all later events to this feed
        self._next_revision = start_revision  # the lowest that is not queued yet
        self._watch_from = watch_from
        self._queue: deque[WatchBatch] = deque()
        self._news = asyncio.Event()
        self._awaits_past = True
        self._is_cancelled = False
        self._wants_progress = False
        shared.attach(self)
        past.add_done_callback(self._take_past)

    def _take_past(self, read: asyncio.Future[History]) -> None:
        """Puts the past before what the shared watch has handed out. If a gap would remain, the feed gets a
        watch of its own, which also reports a compaction."""
        error = read.exception()
        if self._is_cancelled:
            return
        self._awaits_past = False
        self._news.set()
        if error is None and not (past := read.result()).more and past.revision >= self._joined_revision:
            later = [batch for batch in self._queue if batch.revision > past.revision]
            self._queue = deque([*past.batches, *later])
            self._next_revision = max(self._next_revision, past.revision + 1)
            self.past_revision = past.revision
        elif self._start_revision <= self._joined_revision or isinstance(error, assent.Compacted):
            self.stop_sharing()
            self._queue.clear()
            self._next_revision = self._start_revision
        if self._wants_progress:
            self.request_progress()

    def add(self, batch: WatchBatch) -> None:
        if batch.revision >= self._next_revision:
            self._queue.append(batch)
            self._next_revision = batch.revision + 1
            self._news.set()
            if len(self._queue) >= MAX_UNTAKEN_BATCHES:
                self.stop_sharing(batch.revision)

    def add_progress(self, batch: WatchBatch) -> None:
        if self._wants_progress and not self._awaits_past:
            self._wants_progress = False
            self._queue.append(batch)
            self._news.set()

    def stop_sharing(self, revision: int = 0) -> None:
        """The shared watch has handed out all events up to `revision`, by default up to its own."""
        if self._shared is not None:
            self._next_revision = max(self._next_revision, (revision or self._shared.revision) + 1)
            self._shared.detach(self)
            self._shared = None
            self._news.set()

    async def next(self) -> WatchBatch | None:
        while self._awaits_past or (self._shared is not None and not self._queue):
            self._news.clear()
            await self._news.wait()
        if self._is_cancelled:
            return None
        if self._queue:
            return self._queue.popleft()
        if self._own is None:
            self._own = self._watch_from(self._next_revision)
            await self._own
            if self._wants_progress:
                self._own.request_progress()
        return await super().next()

    @property
    def waiting(self) -> deque[WatchBatch]:
        return self._queue if self._own is None else super().waiting

    def take(self) -> None:
        if self._own is None:
            self._queue.popleft()
        else:
            super().take()

    def request_progress(self) -> None:
        """The shared watch answers: a new watch would begin with history, which may be compacted."""
        self._wants_progress = True
        if self._shared is not None:
            self._shared.request_progress(self)
        elif self._own is not None:
            super().request_progress()

    def cancel(self) -> None:
        self._is_cancelled, self._awaits_past = True, False
        self._news.set()
        self._queue.clear()
        self.stop_sharing()
        super().cancel()


class SharedWatch:
    """A standing watch of one directory. Owned by SharedWatches."""

    def __init__(self, directory: bytes, client: assent.AsyncClient, contact: Contact) -> None:
        self.used_at = monotonic()  # when it last had a feed, or ended
        self._watch: AsyncWatch | None = None  # while it is established
        self._feeds: dict[bytes, dict[SharedFeed, None]] = {}  # by key
        self._asking: set[SharedFeed] = set()  # for progress
        self._credit_bytes = FIRST_CREDIT_BYTES
        self.running = asyncio.create_task(self._run(directory, client, contact))

    @property
    def serves(self) -> bool:
        return self._watch is not None

    @property
    def is_idle(self) -> bool:
        return not self._feeds and monotonic() - self.used_at > IDLE_SECONDS

    @property
    def revision(self) -> int:
        assert self._watch is not None, "it has a feed"
        return self._watch.revision

    def attach(self, feed: SharedFeed) -> None:
        self._feeds.setdefault(feed.key, {})[feed] = None
        self._credit_bytes = min(self._credit_bytes + WATCH_CREDIT_BYTES, MAX_CREDIT_BYTES)

    def request_progress(self, feed: SharedFeed) -> None:
        assert self._watch is not None, "it has a feed"
        self._asking.add(feed)
        self._watch.request_progress()

    def detach(self, feed: SharedFeed) -> None:
        self.used_at = monotonic()
        self._asking.discard(feed)
        del self._feeds[feed.key][feed]
        if not self._feeds[feed.key]:
            del self._feeds[feed.key]

    async def _run(self, directory: bytes, client: assent.AsyncClient, contact: Contact) -> None:
        """Whatever ends the shared watch, its feeds meet the same at a watch of their own, and report it."""
        try:
            with suppress(assent.AssentError, Refusal):
                async with (
                    contact.guard() as guard,
                    contact.tie(client.watch(directory, prefix=True), guard) as self._watch,
                ):
                    async for batch in self._watch:
                        self._hand_out(batch)
                        if self._credit_bytes < 0:
                            break
        finally:
            for feed in [feed for feeds in self._feeds.values() for feed in feeds]:
                feed.stop_sharing()
            self._watch, self.used_at = None, monotonic()

    def _hand_out(self, batch: WatchBatch) -> None:
        if not batch.events:
            while self._asking:
                self._asking.pop().add_progress(batch)
            return
        self._credit_bytes -= size_bytes_of(batch)
        for event in batch.events:  # a revision changes a key once
            if event.key in self._feeds:
                alone = WatchBatch(batch.revision, [event])
                for feed in list(self._feeds[event.key]):
                    feed.add(alone)


class SharedWatches:
    """Owned by the proxy, which calls sweep() now and then."""

    def __init__(self, client: assent.AsyncClient, contact: Contact) -> None:
        self._client = client
        self._contact = contact
        self._by_directory: dict[bytes, SharedWatch] = {}  # a watch that has ended bars its directory

    def serving(self, key: bytes) -> SharedWatch | None:
        """Returns a shared watch that has the events of this key. If there is none, the next watch may find
        one."""
        for directory in _directories(key):
            shared = self._by_directory.get(directory)
            if shared is None and len(self._by_directory) < MAX_SHARED_WATCHES:
                shared = self._by_directory[directory] = SharedWatch(directory, self._client, self._contact)
            if shared is not None and not shared.running.done():
                return shared if shared.serves else None
        return None

    def sweep(self) -> None:
        for directory, shared in list(self._by_directory.items()):
            if monotonic() - shared.used_at > BARRED_SECONDS if shared.running.done() else shared.is_idle:
                shared.running.cancel()
                del self._by_directory[directory]

    async def close(self) -> None:
        running = [shared.running for shared in self._by_directory.values()]
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


class Readers:
    """The directories that the cluster has let users read. Each counts until any user or right changes."""

    def __init__(self) -> None:
        self._users_revisions: dict[tuple[int, bytes], int] = {}  # by user and directory

    def note(self, user: int, key: bytes, range_end: bytes, users_revision: int) -> None:
        """Takes a linearizable read that succeeded, and began when the proxy knew of `users_revision`."""
        is_directory = key.endswith(b"/") and range_end == key[:-1] + b"0"  # the byte after the slash
        if is_directory and len(key) <= MAX_DIRECTORY_BYTES:
            if len(self._users_revisions) >= MAX_READERS:
                self._users_revisions.clear()
            self._users_revisions[user, key] = users_revision

    def may_read(self, user: int, key: bytes, users_revision: int) -> bool:
        """False means that the cluster has to be asked."""
        return self._users_revisions.get((user, key[: key.rfind(b"/") + 1])) == users_revision


def _directories(key: bytes) -> Iterator[bytes]:
    """Yields the top directory of a key, whose one stream serves many locks, and then the key's own."""
    for end in (key.find(b"/", 1), key.rfind(b"/", 1)):
        if end > 0:
            yield key[: end + 1]
