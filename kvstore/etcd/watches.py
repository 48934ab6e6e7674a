"""The service Watch: any number of watches on one stream, each with a watch of the client and a task.

The client buffers unread events of a stream up to a limit, and then catches up from the history. Watches
of equal ranges share one subscription at the node, whatever stream they are on.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import takewhile
from time import monotonic
from typing import Any, Final

from kvstore import client
from kvstore.client import calls
from kvstore.etcd.caller_identity import NO_DEADLINE
from kvstore.etcd.fast_encoders import events_response
from kvstore.etcd.grpc_errors import (
    COMPACTED,
    DENIED,
    INVALID_ARGUMENT,
    INVALID_TOKEN,
    NO_NAME,
    UNAVAILABLE,
    Refusal,
    refusal_of,
)
from kvstore.etcd.messages import (
    FilterType,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from kvstore.etcd.method import Caller, Method
from kvstore.etcd.shared_client_and_header import Front

ALL_FROM_KEY: Final = b"\0"  # as the end of a range: no upper bound
NO_WATCH: Final = -1  # the id in an answer that is about no watch, or about all of a stream
PROGRESS_SECONDS: Final = 5.0  # between two progress notifications of an idle watch
LAG_SECONDS: Final = 0.01  # until a node is asked again that does not have a revision yet
FRAGMENT_BYTES: Final = 3 << 19  # of keys and values, for a client that wants large answers in pieces
# For these refusals, the cancel reason of a watch includes the status code.
_CODE_NAMES: Final = {
    DENIED: "PermissionDenied",
    INVALID_TOKEN: "Unauthenticated",
    NO_NAME: "InvalidArgument",
}
# Ends a stream. Clients that know a password log in, and go on where they were.
LOG_IN_NOW: Final = UNAVAILABLE, "etcdserver: clients have to log in from now on"

Send = Callable[[WatchResponse | bytes], Awaitable[None]]


async def watch(front: Front, requests: AsyncIterator[WatchRequest], send: Send, caller: Caller) -> None:
    """When the client ends its side, its watches go on."""
    stream = None
    try:
        async with asyncio.TaskGroup() as tasks:
            stream = _Stream(front, send, tasks, caller)
            async for request in requests:
                if request.create_request is not None:
                    await stream.create(request.create_request)
                elif request.cancel_request is not None:
                    stream.cancel(request.cancel_request.watch_id)
                elif request.progress_request is not None:
                    stream.report_progress()
    finally:
        if stream is not None:
            stream.close()


class _Stream:
    """The watches of one stream, by their ids. Owned by watch()."""

    def __init__(self, front: Front, send: Send, tasks: asyncio.TaskGroup, caller: Caller) -> None:
        self._front = front
        self._caller = caller
        self._send = send
        self._tasks = tasks
        self._watches: dict[int, _Watch] = {}
        self._next_id = 0
        self._is_progress_asked = False
        self._reporting: asyncio.Task[None] | None = None
        self._judging: asyncio.Task[None] | None = None  # since the first watch

    async def create(self, request: WatchCreateRequest) -> None:
        """Creates a watch, and answers once it can miss no event. So answers are in request order."""
        front = self._front
        known_revision = front.revision
        try:
            await front.identify(self._caller, may_wait_long=True)
            users_revision = front.logins.revision
            await _check_right(front, self._caller, request)
            number = self._take_id(request.watch_id)
            watching, is_wider = await _begin(front, request, self._caller)
        except (client.RequestFailed, Refusal, ValueError) as error:
            await self._send(
                WatchResponse(
                    header=front.header(),
                    watch_id=NO_WATCH,
                    created=True,
                    canceled=True,
                    cancel_reason=_reason(error),
                )
            )
            return
        if request.start_revision:
            begins_after = request.start_revision - 1
            header = front.header()
        else:
            # The watch begins after all that this front has answered, even if the watch's node lags behind.
            begins_after = max(watching.revision, known_revision)
            header = front.header(begins_after)
        created = self._watches[number] = _Watch(number, watching, request, begins_after)
        created.is_wider = is_wider
        await self._send(WatchResponse(header=header, watch_id=number, created=True))
        self._tasks.create_task(self._follow(created))
        if self._judging is None:
            self._judging = asyncio.create_task(self._judge_again(users_revision))

    async def _judge_again(self, users_revision: int) -> None:
        """Ends watches whose user may no longer read their range. They were checked at `users_revision`."""
        front = self._front
        while True:
            await front.logins.wait_for_change(users_revision)
            users_revision = front.logins.revision
            if self._caller.user == 0 and front.logins.must_log_in and self._watches:
                self._tasks.create_task(_refuse(LOG_IN_NOW))
                return
            for watch in list(self._watches.values()):
                try:
                    await _check_right(front, self._caller, watch.request)
                except client.PermissionDenied as error:
                    watch.cancel(_reason(error))

    def _take_id(self, wanted: int) -> int:
        if wanted:
            if wanted in self._watches:
                raise Refusal(INVALID_ARGUMENT, "mvcc: duplicate watch ID provided on the WatchStream")
            return wanted
        while self._next_id in self._watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    async def _follow(self, watch: _Watch) -> None:
        try:
            await watch.follow(self._front, self._send)
        finally:
            del self._watches[watch.number]

    def cancel(self, number: int) -> None:
        if number in self._watches:
            self._watches[number].cancel()

    def close(self) -> None:
        """Ends the watches that no task has begun to follow."""
        if self._judging is not None:
            self._judging.cancel()
        for watch in self._watches.values():
            watch.cancel()

    def report_progress(self) -> None:
        """Answers soon. Requests that come together may get one answer."""
        self._is_progress_asked = True
        if self._reporting is None or self._reporting.done():
            self._reporting = self._tasks.create_task(self._report_progress())

    async def _report_progress(self) -> None:
        """Before each answer, all events up to its revision have been sent on all watches of the stream."""
        while self._is_progress_asked:
            self._is_progress_asked = False
            revision = await self._front.newest_revision()
            for watch in list(self._watches.values()):
                await watch.reach(revision)
            await self._send(WatchResponse(header=self._front.header(revision), watch_id=NO_WATCH))


async def _refuse(refusal: tuple[int, str]) -> None:
    raise Refusal(*refusal)


async def _check_right(front: Front, caller: Caller, request: WatchCreateRequest) -> None:
    """Lets the cluster check that the caller may read the range. Raises PermissionDenied."""
    if caller.user == 0:
        return
    span = request.key or b"\0", request.range_end
    call = calls.range_call(span, "linearizable", limit=1, keys_only=True, uncounted=True)
    await front.client_of(caller)._ask(call, NO_DEADLINE)


def _reason(error: BaseException) -> str:
    """Returns the cancel reason. Clients compare this text, and log in again if their token is invalid."""
    refusal = refusal_of(error)
    name = _CODE_NAMES.get((refusal.code, refusal.text))
    return refusal.text if name is None else f"rpc error: code = {name} desc = {refusal.text}"


async def _begin(front: Front, request: WatchCreateRequest, caller: Caller) -> tuple[client.AsyncWatch, bool]:
    """Returns an established watch, and whether its range is wider than the requested one.

    A node limits the number of ranges that are neither a key nor a prefix. The excess is watched by prefix.
    """
    if request.start_revision < 0:
        raise Refusal(*COMPACTED)
    key, end = request.key or b"\0", request.range_end
    options: dict[str, Any] = {
        "start_revision": request.start_revision,
        "progress": request.progress_notify,
        "previous": request.prev_kv,
        "puts": FilterType.NOPUT not in request.filters,
        "deletes": FilterType.NODELETE not in request.filters,
        "timeout_seconds": NO_DEADLINE,  # an error would end all watches of the stream
    }
    watching = front.contact.tie(front.client.watch(key, end=end, **options), caller)
    try:
        with suppress(client.Compacted):  # follow() reports it, after the "created" response
            await watching
    except client.Overloaded:
        if not end:
            raise
        common = takewhile(lambda pair: pair[0] == pair[1], zip(key, end))
        prefix = b"" if end == ALL_FROM_KEY else bytes(byte for byte, _ in common)
        return await front.contact.tie(front.client.watch(prefix, prefix=True, **options), caller), True
    return watching, False


class _Watch:
    """One watch. Only its follow() sends its responses, so that they stay in order."""

    def __init__(
        self, number: int, watching: client.AsyncWatch, request: WatchCreateRequest, begins_after: int
    ) -> None:
        self.number = number
        self._watching = watching
        self.is_wider = False  # it receives events for more keys than were requested
        self.request = request
        self._wants_progress = request.progress_notify
        self._revision = begins_after  # the client has all events up to here
        self._has_moved = asyncio.Event()
        self._has_ended = False
        self._cancel_reason = ""  # sent to the client
        self._told_at = monotonic()
        self._is_sending = False  # events of a revision, perhaps in fragments
        self._reminder: asyncio.TimerHandle | None = None
        self._telling: asyncio.Future[None] | None = None

    async def follow(self, front: Front, send: Send) -> None:
        """Sends all events until the watch is cancelled or cannot go on."""
        tell_progress = partial(self._tell_progress, front, send)
        try:
            async for batch in self._watching:
                if self.is_wider:
                    batch = self._requested(batch)
                if batch.events and batch.revision > self._revision:
                    self._is_sending = True
                    for response in self._responses(front, batch):
                        await send(response)
                    self._is_sending = False
                    self._told_at = monotonic()
                elif self._wants_progress and not batch.events and self._is_progress_due(tell_progress):
                    await send(WatchResponse(header=front.header(batch.revision), watch_id=self.number))
                    self._told_at = monotonic()
                self._revision = max(self._revision, batch.revision)
                self._has_moved.set()
            await send(self._end(front, self._cancel_reason))
        except client.Compacted as error:
            await send(
                WatchResponse(
                    header=front.header(),
                    watch_id=self.number,
                    canceled=True,
                    compact_revision=error.compact_revision,
                )
            )
        except client.PermissionDenied as error:  # the user in this front's key file has lost the right
            await send(self._end(front, _reason(error)))
        finally:
            self._watching.cancel()
            self._has_ended = True
            self._has_moved.set()
            for pending in (self._reminder, self._telling):
                if pending is not None:
                    pending.cancel()

    def _end(self, front: Front, reason: str) -> WatchResponse:
        return WatchResponse(header=front.header(), watch_id=self.number, canceled=True, cancel_reason=reason)

    def _requested(self, batch: client.WatchBatch) -> client.WatchBatch:
        key, end = self.request.key, self.request.range_end
        is_open = end == ALL_FROM_KEY
        events = [event for event in batch.events if key <= event.key and (is_open or event.key < end)]
        return client.WatchBatch(batch.revision, events)

    def _responses(self, front: Front, batch: client.WatchBatch) -> Iterator[bytes]:
        header = front.encoded_header(batch.revision)
        events = front.event_writer.events(batch)
        if self.request.fragment:
            first, size_bytes = 0, 0
            for position, event in enumerate(events):
                if size_bytes and size_bytes + len(event) > FRAGMENT_BYTES:
                    yield events_response(header, self.number, events[first:position], is_cut=True)
                    first, size_bytes = position, 0
                size_bytes += len(event)
            events = events[first:]
        yield events_response(header, self.number, events, is_cut=False)

    def _is_progress_due(self, tell: Callable[[], None]) -> bool:
        """Returns whether progress is due. If not, schedules `tell`, since no further batch may come."""
        wait_seconds = self._told_at + PROGRESS_SECONDS - monotonic()
        if wait_seconds <= 0:
            return True
        if self._reminder is None:
            self._reminder = asyncio.get_running_loop().call_later(wait_seconds, tell)
        return False

    def _tell_progress(self, front: Front, send: Send) -> None:
        """Sends a due progress notification. Asks no node: thousands of watches may be due together."""
        self._reminder = None
        if not self._is_sending and self._is_progress_due(partial(self._tell_progress, front, send)):
            self._told_at = monotonic()
            response = WatchResponse(header=front.header(self._revision), watch_id=self.number)
            self._telling = asyncio.ensure_future(send(response))

    async def reach(self, revision: int) -> None:
        """Returns when all events up to this revision were sent, or the watch has ended."""
        while self._revision < revision and not self._has_ended:
            self._has_moved.clear()
            self._watching.request_progress()
            await self._has_moved.wait()
            if self._revision < revision:
                await asyncio.sleep(LAG_SECONDS)

    def cancel(self, reason: str = "") -> None:
        self._cancel_reason = reason
        self._watching.cancel()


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
