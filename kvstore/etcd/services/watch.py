"""The service Watch: any number of watches on one stream, each with a watch of the client and a task.

The client buffers unread events of a stream up to a limit, and then catches up from the history. Watches
of equal ranges share one subscription at the node, whatever stream they are on.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, suppress
from itertools import takewhile
from typing import Any, Final

from kvstore import client
from kvstore.etcd.counters import WATCHES
from kvstore.etcd.errors import COMPACTED, INVALID_ARGUMENT, LOG_IN_NOW, Refusal
from kvstore.etcd.feeds import Feed
from kvstore.etcd.identity import NO_DEADLINE
from kvstore.etcd.method import Caller, Method
from kvstore.etcd.proto.messages import FilterType, WatchCreateRequest, WatchRequest, WatchResponse
from kvstore.etcd.proxy import Proxy
from kvstore.etcd.services.watcher import (
    ALL_FROM_KEY,
    Outlet,
    Send,
    Watcher,
    cancel_reason,
    check_right,
    shared_feed,
)
from kvstore.etcd.watch_counts import Range

NO_WATCH: Final = -1  # the id in an answer that is about no watch, or about all of a stream
HOLD_SECONDS: Final = 2.0  # how long events may wait for the answer to a progress request


async def watch(proxy: Proxy, requests: AsyncIterator[WatchRequest], send: Send, caller: Caller) -> None:
    """When the client ends its side, its watches go on."""
    stream = None
    try:
        async with asyncio.TaskGroup() as tasks:
            stream = _Stream(Outlet(proxy, send, caller), tasks)
            async for request in requests:
                if request.create_request is not None:
                    await stream.create(request.create_request)
                elif request.cancel_request is not None:
                    await stream.cancel(request.cancel_request.watch_id)
                elif request.progress_request is not None:
                    stream.report_progress()
    finally:
        if stream is not None:
            stream.close()


class _Stream:
    """The watches of one stream, by their ids. Owned by watch()."""

    def __init__(self, outlet: Outlet, tasks: asyncio.TaskGroup) -> None:
        self._outlet = outlet
        self._proxy = outlet.proxy
        self._caller = outlet.caller
        self._tasks = tasks
        self._watches: dict[int, Watcher] = {}
        self._following: dict[int, asyncio.Task[None]] = {}
        self._counted: dict[int, tuple[str, Range]] = {}  # as the proxy's WatchCounts has each watch
        self._next_id = 0
        self._is_progress_asked = False
        self._reporting: asyncio.Task[None] | None = None
        self._judging: asyncio.Task[None] | None = None  # since the first watch

    async def create(self, request: WatchCreateRequest) -> None:
        """Creates a watch, and answers once it can miss no event. So answers are in request order."""
        proxy = self._proxy
        known_revision = proxy.revision
        try:
            await proxy.identify(self._caller, may_wait_long=True)
            users_revision = proxy.logins.revision
            number, feed, is_wider = await self._open(request)
        except (client.RequestFailed, Refusal, ValueError) as error:
            await self._outlet.send(
                WatchResponse(
                    header=proxy.header(),
                    watch_id=NO_WATCH,
                    created=True,
                    canceled=True,
                    cancel_reason=cancel_reason(error),
                )
            )
            return
        if request.start_revision:
            begins_after = request.start_revision - 1
            header = proxy.header()
        else:
            # The watch begins after all that this proxy has answered, even if the watch's node lags behind.
            begins_after = max(feed.revision, known_revision)
            header = proxy.header(begins_after)
        created = Watcher(self._outlet, number, feed, request, begins_after, users_revision)
        created.is_wider = is_wider
        self._watches[number] = created
        await self._outlet.send(WatchResponse(header=header, watch_id=number, created=True))
        self._following[number] = self._tasks.create_task(self._follow(created))
        if self._judging is None:
            self._judging = asyncio.create_task(self._judge_again(users_revision))

    async def _open(self, request: WatchCreateRequest) -> tuple[int, Feed, bool]:
        """Returns the id and the feed of a new watch, and whether that has more keys than were requested."""
        proxy, caller, is_wider = self._proxy, self._caller, False
        counted = caller.holder, (request.key, request.range_end, request.prev_kv)
        proxy.watch_counts.add(
            *counted, nodes=len(proxy.statuses) or 1, limit=proxy.logins.watch_limit(caller)
        )
        with ExitStack() as undo:
            undo.callback(proxy.watch_counts.remove, *counted)
            if caller.user:
                proxy.client.lowlevel.watches.on_users = proxy.logins.hear
            is_known = caller.user and proxy.readers.may_read(caller.user, request.key, proxy.logins.revision)
            if request.range_end or not is_known:
                await check_right(proxy, caller, request)
            if request.range_end not in (b"", ALL_FROM_KEY) and request.range_end <= request.key:
                raise client.WatchRangeEmpty("the range has no keys")  # before its id is looked at
            number = self._take_id(request.watch_id)
            feed = shared_feed(proxy, caller, request)
            if feed is None:
                watching, is_wider = await _begin(proxy, request, caller)
                feed = Feed(watching)
            undo.pop_all()
        self._counted[number] = counted
        return number, feed, is_wider

    async def _judge_again(self, users_revision: int) -> None:
        """Ends the watches that have lost their right, also if they have no events to send."""
        proxy = self._proxy
        while True:
            await proxy.logins.wait_for_change(users_revision)
            users_revision = proxy.logins.revision
            if self._caller.user == 0 and proxy.logins.must_log_in and self._watches:
                self._tasks.create_task(_refuse(LOG_IN_NOW))
                return
            for watch in list(self._watches.values()):
                await watch.judge()

    def _take_id(self, wanted: int) -> int:
        if wanted:
            if wanted in self._watches:
                raise Refusal(INVALID_ARGUMENT, "mvcc: duplicate watch ID provided on the WatchStream")
            return wanted
        while self._next_id in self._watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    async def _follow(self, watch: Watcher) -> None:
        self._proxy.traffic.row[WATCHES] += 1
        try:
            await watch.follow()
        finally:
            self._proxy.traffic.row[WATCHES] -= 1
            del self._watches[watch.number], self._following[watch.number]
            self._proxy.watch_counts.remove(*self._counted.pop(watch.number))

    async def cancel(self, number: int) -> None:
        """Returns when the watch has ended, so the next request may use its id again."""
        if number in self._watches:
            self._watches[number].cancel()
            await asyncio.wait([self._following[number]])

    def close(self) -> None:
        """Ends the watches that no task has begun to follow."""
        if self._judging is not None:
            self._judging.cancel()
        for watch in self._watches.values():
            watch.cancel()
        while self._counted:
            self._proxy.watch_counts.remove(*self._counted.popitem()[1])

    # -- progress ----------------------------------------------------------------------------------------

    def report_progress(self) -> None:
        """Answers soon. Requests that come together may get one answer."""
        self._is_progress_asked = True
        if self._reporting is None or self._reporting.done():
            self._reporting = self._tasks.create_task(self._report_progress())

    async def _report_progress(self) -> None:
        """Clients resume each watch of the stream right after the revision of the answer. So all events up to
        that revision come before the answer, and all later ones after it."""
        while self._is_progress_asked:
            self._is_progress_asked = False
            revision = await self._proxy.newest_revision()
            await self._catch_up(revision)
            future = max((each.begins_after for each in self._watches.values()), default=0)
            if future > self._proxy.revision:
                continue  # as in etcd, no answer: that watch would resume before its beginning
            revision = max([revision, *(each.taken for each in self._watches.values())])
            if not await self._report_exactly(revision):
                self._is_progress_asked = True

    async def _report_exactly(self, revision: int) -> bool:
        """Returns False, and sends nothing, if a watch is too slow or a new one came between."""
        outlet = self._outlet
        outlet.limit = revision
        outlet.released.clear()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(HOLD_SECONDS):
                    await self._catch_up(revision)
            async with outlet.turn:
                if any(each.is_behind(revision) or each.taken > revision for each in self._watches.values()):
                    return False
                await outlet.write(WatchResponse(header=self._proxy.header(revision), watch_id=NO_WATCH))
                return True
        finally:
            outlet.limit = float("inf")
            outlet.released.set()

    async def _catch_up(self, revision: int) -> None:
        behind = [each for each in self._watches.values() if each.is_behind(revision)]
        await asyncio.gather(*(each.catch_up(revision) for each in behind))


async def _refuse(refusal: tuple[int, str]) -> None:
    raise Refusal(*refusal)


async def _begin(proxy: Proxy, request: WatchCreateRequest, caller: Caller) -> tuple[client.AsyncWatch, bool]:
    """Returns an established watch, and whether its range is wider than the requested one.

    A node limits the number of ranges that are neither a key nor a prefix. The excess is watched by prefix.
    """
    if request.start_revision < 0:
        raise Refusal(*COMPACTED)
    key, end = request.key or b"\0", request.range_end
    wants_puts = FilterType.NOPUT not in request.filters
    options: dict[str, Any] = {
        "start_revision": request.start_revision,
        "progress": request.progress_notify,
        "previous": request.prev_kv,
        "puts": wants_puts,
        "deletes": FilterType.NODELETE not in request.filters or not wants_puts,
        "timeout_seconds": NO_DEADLINE,  # an error would end all watches of the stream
    }
    watching = proxy.contact.tie(proxy.client.watch(key, end=end, **options), caller.guard)
    try:
        with suppress(client.Compacted):  # follow() reports it, after the "created" response
            await watching
    except client.Overloaded:
        if not end:
            raise
        common = takewhile(lambda pair: pair[0] == pair[1], zip(key, end))
        prefix = b"" if end == ALL_FROM_KEY else bytes(byte for byte, _ in common)
        watching = proxy.contact.tie(proxy.client.watch(prefix, prefix=True, **options), caller.guard)
        with suppress(client.Compacted):
            await watching
        return watching, True
    return watching, False


METHODS: Final = (
    Method(
        "/etcdserverpb.Watch/Watch",
        "/v3/watch",
        WatchRequest,
        WatchResponse,
        converse=watch,
        is_open=True,  # each watch is refused by itself, and the others of its stream go on
    ),
)
