"""One watch of a client of etcd: turns the batches of Assent's watch into responses.

Knows its stream only as an Outlet. Before it sends events, it makes sure that its user may still see them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from itertools import chain
from operator import attrgetter
from time import monotonic
from typing import Any, Final

from kvstore import client
from kvstore.base.codes import MAX_KEY_BYTES
from kvstore.client import WatchBatch
from kvstore.client.engine.watching.watch import size_bytes_of
from kvstore.client.ops import kv
from kvstore.client.ops.call import Call
from kvstore.etcd.errors import DENIED, INVALID_TOKEN, NO_NAME, Refusal, refusal_of
from kvstore.etcd.feeds import Feed, SharedFeed
from kvstore.etcd.identity import NO_DEADLINE
from kvstore.etcd.method import Caller
from kvstore.etcd.pauses import Pause
from kvstore.etcd.proto.encoders import events_response
from kvstore.etcd.proto.messages import FilterType, WatchCreateRequest, WatchResponse
from kvstore.etcd.proxy import Proxy

ALL_FROM_KEY: Final = b"\0"  # as the end of a range: no upper bound
PROGRESS_SECONDS: Final = 5.0  # between two progress notifications of an idle watch
LAG_SECONDS: Final = 0.01  # until a node is asked again that does not have a revision yet
FRAGMENT_BYTES: Final = 3 << 19  # of a fragment, and of a response with several revisions
# Of a response of a watch that has fallen behind. Watches of one range then stay so close together that each
# event is encoded only once.
TURN_BYTES: Final = 256 << 10
MAX_REVISIONS: Final = 1000  # in one response, as in etcd
MANY_WAITING: Final = 4  # revisions; fewer are sent in a response each, as etcd does while a watch keeps up
# A message costs far more than a small event in it. So each watch of a crowd pauses after a small message,
# and sends what has come meanwhile together. A change after a quiet time still leaves at once.
CROWD: Final = 32  # watches of one range at this proxy; fewer never pause
PAUSE_SECONDS_PER_WATCH: Final = 0.001
MAX_PAUSE_SECONDS: Final = 0.25
MAX_BUSY_PAUSE_SECONDS: Final = 1.0  # after a message with MANY_WAITING revisions
# After a message with several revisions, a large crowd also pauses for a multiple of its fan-out's duration.
LARGE_CROWD: Final = 250
PAUSE_PER_FAN_OUT: Final = 5
SMALL_BYTES: Final = 16 << 10
PAST_BYTES: Final = 64 << 10  # a watch with a longer past is not for a shared watch
PREVIOUS_AT_ONCE: Final = 32  # former records that a watch reads side by side
# For these refusals, the cancel reason of a watch includes the status code.
_CODE_NAMES: Final = {
    DENIED: "PermissionDenied",
    INVALID_TOKEN: "Unauthenticated",
    NO_NAME: "InvalidArgument",
}

Send = Callable[[WatchResponse | bytes], Awaitable[None]]
_events_of = attrgetter("events")


class Outlet:
    """What the watches of one stream share."""

    def __init__(self, proxy: Proxy, send: Send, caller: Caller) -> None:
        self.proxy = proxy
        self.caller = caller
        self._send = send
        self._writes = 0  # that wait for the client to read
        self._written = asyncio.Event()
        self._queue = asyncio.Lock()  # of the watches that have events to send
        self._queued = 0
        # Held over all fragments of a response: clients have one buffer, and drop what comes between.
        self.turn = asyncio.Lock()
        self.limit: float = float("inf")  # watches hold back later revisions, until `released` is set
        self.released = asyncio.Event()

    async def write(self, response: WatchResponse | bytes) -> None:
        """Not while another one holds `turn`."""
        self._writes += 1
        try:
            await self._send(response)
        finally:
            self._writes -= 1
            self._written.set()

    @property
    def is_contended(self) -> bool:
        return bool(self._writes or self._queued)

    async def await_room(self) -> None:
        """Waits until no response waits for the client, so that one that does not read costs one response.

        The watches go on in the order in which they came. Otherwise one could keep the stream for itself."""
        self._queued += 1
        try:
            async with self._queue:
                while self._writes:
                    self._written.clear()
                    await self._written.wait()
        finally:
            self._queued -= 1

    async def send(self, response: WatchResponse) -> None:
        async with self.turn:
            await self.write(response)


async def check_right(proxy: Proxy, caller: Caller, request: WatchCreateRequest) -> None:
    """Lets the cluster check that the caller may read the range. Raises PermissionDenied."""
    if caller.user == 0:
        return
    span = request.key or b"\0", request.range_end
    call = kv.range_call(span, "linearizable", limit=1, keys_only=True, uncounted=True)
    await _ask(proxy.client_of(caller), call)


def shared_feed(proxy: Proxy, caller: Caller, request: WatchCreateRequest) -> Feed | None:
    """Returns a feed from a shared watch if the request is for the plain events of one key, and a shared
    watch has them."""
    key, start_revision = request.key, request.start_revision
    is_plain = not (request.range_end or request.prev_kv or request.progress_notify or request.filters)
    if not (is_plain and start_revision > 0) or proxy.logins.needs_login is False:  # it may lack the right
        return None
    if len(key) > MAX_KEY_BYTES or (shared := proxy.shared_watches.serving(key)) is None:
        return None

    def watch_from(revision: int) -> client.AsyncWatch:
        watching = proxy.client.watch(key, start_revision=revision, timeout_seconds=NO_DEADLINE)
        watching._watch.is_continuation = True
        return proxy.contact.tie(watching, caller.guard)

    past = proxy.shares.of(caller).ask(kv.history_call(key, b"", start_revision, PAST_BYTES), None)
    return SharedFeed(shared, key, start_revision, past, watch_from)


def _ask(asking: client.AsyncClient, call: Call) -> Awaitable[Any]:
    """Waits through an outage or an overload, since an error would end all watches of the stream."""
    call.is_internal = True
    return asking.lowlevel.ask(call, NO_DEADLINE)


def cancel_reason(error: BaseException) -> str:
    """Clients compare this text, and log in again if their token is invalid."""
    refusal = refusal_of(error)
    name = _CODE_NAMES.get((refusal.code, refusal.text))
    return refusal.text if name is None else f"rpc error: code = {name} desc = {refusal.text}"


class Watcher:
    """Owned by its stream, which runs follow()."""

    def __init__(
        self,
        outlet: Outlet,
        number: int,
        feed: Feed,
        request: WatchCreateRequest,
        begins_after: int,
        users_revision: int,
    ) -> None:
        """The caller's right to the range was checked at `users_revision`, or later."""
        self.number = number
        self.is_wider = False  # it receives events for more keys than were requested
        self.begins_after = begins_after
        self.taken = begins_after  # no response has a higher revision
        self.revision = begins_after  # all events up to here were sent
        self._outlet = outlet
        self._proxy = outlet.proxy
        self._feed = feed
        self._request = request
        self._users_revision = users_revision
        self._wants_nothing = {FilterType.NOPUT, FilterType.NODELETE} <= {*request.filters}
        self._has_moved = asyncio.Event()
        self._cancel_reason: str | None = None  # set once it is cancelled
        self._has_ended = False
        self._range = request.key, request.range_end, request.prev_kv
        self._pause: Pause | None = None  # after the last message
        self._waiter: asyncio.Future[None] | None = None  # for its end
        self._told_at = monotonic()
        self._reminder: asyncio.TimerHandle | None = None
        self._telling: asyncio.Future[None] | None = None

    async def follow(self) -> None:
        """Sends all events until the watch is cancelled or cannot go on."""
        end = WatchResponse(watch_id=self.number, canceled=True)
        try:
            while (batch := await self._feed.next()) is not None:
                await self._pass_on(batch)
            end.cancel_reason = self._cancel_reason or ""
        except client.Compacted as error:
            end.compact_revision = error.compact_revision
        except client.ClusterMismatch:
            end.compact_revision = await self._proxy.successor_revision()
        except client.PermissionDenied as error:  # the user in this proxy's key file has lost the right
            end.cancel_reason = cancel_reason(error)
        finally:
            self._feed.cancel()
            for pending in (self._reminder, self._telling):
                if pending is not None:
                    pending.cancel()
        end.header = self._proxy.header()
        await self._outlet.send(end)
        self._has_ended = True  # only now may progress go past what this watch has not sent
        self._has_moved.set()

    def cancel(self, reason: str = "") -> None:
        if self._cancel_reason is None:
            self._cancel_reason = reason
        self._end_pause()
        self._feed.cancel()

    async def judge(self) -> None:
        """Cancels the watch if its user may no longer read the range, or has got another password."""
        logins, caller = self._proxy.logins, self._outlet.caller
        while self._users_revision != logins.revision and self._cancel_reason is None:
            users_revision = logins.revision
            try:
                await check_right(self._proxy, caller, self._request)
                await logins.check_password(caller)
                self._users_revision = users_revision
            except (client.PermissionDenied, Refusal) as error:
                self.cancel(cancel_reason(error))

    # -- events ------------------------------------------------------------------------------------------

    async def _pass_on(self, batch: WatchBatch) -> None:
        outlet = self._outlet
        has_paused = False
        if batch.events:
            if self._pause is not None and not self._pause.is_over:
                has_paused, self._waiter = True, self._pause.waiter(self._feed)
                await self._waiter
                self._pause = None
            if outlet.is_contended:
                await outlet.await_room()
        while batch.revision > outlet.limit:
            self._reach(batch.revision - 1)
            await outlet.released.wait()
        if batch.revision < self.taken or (batch.revision == self.taken and batch.events):
            self._has_moved.set()
            return  # from before the watch's beginning, at a node that lags
        batches = self._with_waiting(batch, has_paused) if self._feed.waiting and batch.events else [batch]
        revision = self.taken = batches[-1].revision
        if self.is_wider or self._wants_nothing:
            batches = [*map(self._requested, batches)]
        if any(map(_events_of, batches)):
            await self._send_events(batches)
            self._reach(revision)
        else:
            self._reach(revision)
            if self._request.progress_notify:
                self._tell_progress()

    def _begin_pause(self, crowd: int, revisions: int) -> None:
        most_seconds = MAX_PAUSE_SECONDS if revisions < MANY_WAITING else MAX_BUSY_PAUSE_SECONDS
        stretch = PAUSE_PER_FAN_OUT if crowd >= LARGE_CROWD and revisions > 1 else 0
        self._pause = self._proxy.pauses.join(min(crowd * PAUSE_SECONDS_PER_WATCH, most_seconds), stretch)

    def _end_pause(self) -> None:
        self._pause = None
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def _with_waiting(self, batch: WatchBatch, has_paused: bool) -> list[WatchBatch]:
        """Adds the revisions that go into the same response: those of the past, as in etcd, or all that wait
        if the watch is behind."""
        feed, batches, size_bytes = self._feed, [batch], size_bytes_of(batch)
        queue, last = feed.waiting, self._outlet.limit
        if len(queue) < MANY_WAITING and not has_paused:
            last = min(feed.past_revision, last)
        if len(queue) < MAX_REVISIONS and queue[-1].revision <= last and all(map(_events_of, queue)):
            batches += feed.take_all(TURN_BYTES - size_bytes)
        while queue and queue[0].events and queue[0].revision <= last and len(batches) < MAX_REVISIONS:
            size_bytes += size_bytes_of(queue[0])
            is_past = queue[0].revision <= feed.past_revision or feed.is_rewound
            if size_bytes > (FRAGMENT_BYTES if is_past else TURN_BYTES):
                break
            batches.append(queue[0])
            feed.take()
        self._proxy.client.lowlevel.pump_soon()  # a watch that was full asks for more
        return batches

    def _requested(self, batch: WatchBatch) -> WatchBatch:
        key, end = self._request.key, self._request.range_end
        is_open = end == ALL_FROM_KEY
        events = [] if self._wants_nothing else batch.events
        return WatchBatch(
            batch.revision, [event for event in events if key <= event.key and (is_open or event.key < end)]
        )

    async def _send_events(self, batches: list[WatchBatch]) -> None:
        outlet, logins, revision = self._outlet, self._proxy.logins, batches[-1].revision
        if self._request.prev_kv and any(map(_lacks_previous, chain(*map(_events_of, batches)))):
            batches = [await self._with_previous(WatchBatch(revision, [*chain(*map(_events_of, batches))]))]
        if not logins.is_confirmed(outlet.caller, revision):
            await logins.confirm(outlet.caller, revision)
        if outlet.caller.user and (
            logins.store_revision < revision or logins.revision != self._users_revision
        ):
            await logins.learn_up_to(revision)
            await self.judge()
        header, size_bytes = self._proxy.encoded_header(revision), 0
        if self._request.fragment or outlet.turn.locked():
            events = [*chain(*map(self._proxy.event_writer.events, batches))]
            size_bytes = sum(map(len, events))
            async with outlet.turn:
                for response in self._responses(header, events) if self._cancel_reason is None else ():
                    await outlet.write(response)
        elif self._cancel_reason is None:  # one message needs no lock, and this is the hot path
            response = self._proxy.event_writer.response(header, self.number, batches)
            size_bytes = len(response) - len(header)
            await outlet.write(response)
        self._told_at = monotonic()
        crowd = self._proxy.watch_counts.crowds[self._range]
        if crowd >= CROWD and not self._feed.waiting and size_bytes < SMALL_BYTES:
            self._begin_pause(crowd, len(batches))

    async def _with_previous(self, batch: WatchBatch) -> WatchBatch:
        """Reads the former records that a node has left out because there were too many."""
        events = list(batch.events)

        async def complete(position: int) -> None:
            event = events[position]
            call = kv.range_call(kv.one_key(event.key), "linearizable", revision=event.mod_revision - 1)
            with suppress(client.Compacted):  # then etcd leaves it out, too
                for previous in (await _ask(self._proxy.client, call)).items:
                    events[position] = event._replace(previous=previous)

        lacking = [position for position, event in enumerate(events) if _lacks_previous(event)]
        for first in range(0, len(lacking), PREVIOUS_AT_ONCE):
            await asyncio.gather(*map(complete, lacking[first : first + PREVIOUS_AT_ONCE]))
        return WatchBatch(batch.revision, events)

    def _responses(self, header: bytes, events: list[bytes]) -> Iterator[bytes]:
        if self._request.fragment:
            first, size_bytes = 0, 0
            for position, event in enumerate(events):
                if size_bytes and size_bytes + len(event) > FRAGMENT_BYTES:
                    yield events_response(header, self.number, events[first:position], is_cut=True)
                    first, size_bytes = position, 0
                size_bytes += len(event)
            events = events[first:]
        yield events_response(header, self.number, events, is_cut=False)

    # -- progress ----------------------------------------------------------------------------------------

    def _reach(self, revision: int) -> None:
        if revision > self.revision and self._cancel_reason is None:  # a cancelled watch drops events
            self.revision = revision
        self._has_moved.set()

    def is_behind(self, revision: int) -> bool:
        return self.revision < revision and not self._has_ended

    async def catch_up(self, revision: int) -> None:
        """Returns when all events up to this revision were sent, or the watch has ended."""
        while self.is_behind(revision):
            self._has_moved.clear()
            self._end_pause()
            self._feed.request_progress()
            await self._has_moved.wait()
            if self.is_behind(revision):
                await asyncio.sleep(LAG_SECONDS)

    def _tell_progress(self) -> None:
        """Sends a progress notification now, or when it is due, since no further batch may come.

        Asks no node: thousands of watches may be due together."""
        wait_seconds = self._told_at + PROGRESS_SECONDS - monotonic()
        if wait_seconds <= 0:
            if self._telling is None or self._telling.done():
                self._telling = asyncio.ensure_future(self._send_progress())
        elif self._reminder is None:
            self._reminder = asyncio.get_running_loop().call_later(wait_seconds, self._remind)

    def _remind(self) -> None:
        self._reminder = None
        self._tell_progress()

    async def _send_progress(self) -> None:
        async with self._outlet.turn:
            if self.taken <= self.revision:  # otherwise events are on their way
                self._told_at = monotonic()
                await self._outlet.write(
                    WatchResponse(header=self._proxy.header(self.taken), watch_id=self.number)
                )


def _lacks_previous(event: client.Event) -> bool:
    return event.previous is None and not event.is_create
