"""Watches and leases of a client of etcd, which go on at another proxy when their stream breaks.

Knows `etcd_channel.py`, and has the attributes of the library's watches and leases that the workers use. As
in etcd's Go client, a watch resumes behind the last event or progress notification, but "no leader" ends it.
"""

import asyncio
import time
from contextlib import suppress
from itertools import groupby
from typing import Final

from kvstore.client import Event, KeyValue, WatchBatch
from kvstore.errors import DeadlineExceeded, NoLeader, OutcomeUnknown, Overloaded
from kvstore.etcd.proto import messages as etcd
from kvstore.protocol import EVENT_DELETE, EVENT_PUT
from tests.lab.etcd_channel import AGAIN_SECONDS, Channel, StrangeAnswer, Stream
from tests.lab.faces import TIMEOUT_SECONDS

WATCH: Final = "/etcdserverpb.Watch/Watch"
LEASE: Final = "/etcdserverpb.Lease/Lease"
PROGRESS_SECONDS: Final = 0.5  # an idle watch asks for progress, as the API server of Kubernetes does


def record_of(found: etcd.KeyValue) -> KeyValue:
    return KeyValue(*(getattr(found, name) for name in KeyValue._fields))


def _event_of(event: etcd.Event) -> Event:
    kind = EVENT_DELETE if event.type == etcd.EventType.DELETE else EVENT_PUT
    return Event(kind, *record_of(event.kv), event.prev_kv and record_of(event.prev_kv))


class EtcdWatch:
    """One watch, on a stream of its own. Owned by a worker."""

    def __init__(self, channel: Channel, request: etcd.WatchCreateRequest) -> None:
        self.revision = request.start_revision - 1  # up to which the worker has taken all
        self._channel = channel
        self._request = request  # with the revision at which the next stream begins
        self._news: asyncio.Queue[WatchBatch | Exception | None] = asyncio.Queue()  # None: it is created
        self._stream: Stream | None = None  # once the watch is created there
        self._asked_at = time.monotonic()
        self._task = asyncio.create_task(self._follow())

    async def begin(self) -> EtcdWatch:
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await self._take()
        except TimeoutError:
            self.cancel()
            raise DeadlineExceeded("no proxy has created the watch") from None
        return self

    async def next(self, seconds: float) -> WatchBatch | None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                return await self._take()
        if self._stream is not None and time.monotonic() - self._asked_at > PROGRESS_SECONDS:
            self._asked_at = time.monotonic()
            self._stream.send(etcd.WatchRequest(progress_request=etcd.WatchProgressRequest()))
        return None

    async def __anext__(self) -> WatchBatch:
        """Returns the next batch that has events."""
        while not ((batch := await self._take()) and batch.events):
            pass
        return batch

    async def _take(self) -> WatchBatch | None:
        news = await self._news.get()
        if isinstance(news, Exception):
            raise news
        if news is not None:
            self.revision = max(self.revision, news.revision)
        return news

    def cancel(self) -> None:
        self._task.cancel()

    async def _follow(self) -> None:
        while True:
            try:
                with self._channel.stream(WATCH, etcd.WatchResponse) as stream:
                    stream.send(etcd.WatchRequest(create_request=self._request))
                    while True:
                        self._hear(stream, await stream.receive())
            except OutcomeUnknown:
                self._stream = None
                await asyncio.sleep(AGAIN_SECONDS)
            except Exception as error:  # the worker writes it down
                self._news.put_nowait(error)
                return

    def _hear(self, stream: Stream, response: etcd.WatchResponse) -> None:
        if response.canceled:
            raise StrangeAnswer(f"the watch was cancelled: {response}")
        revision = response.header.revision
        if response.created:
            self._stream = stream
            self._news.put_nowait(None)
            if self._request.start_revision:
                return
            self.revision = revision
        elif not response.events:
            self._news.put_nowait(WatchBatch(revision, []))
        for revision, events in groupby(map(_event_of, response.events), lambda event: event.mod_revision):
            self._news.put_nowait(WatchBatch(revision, list(events)))
        self._request.start_revision = revision + 1


class EtcdLease:
    """A lease that is renewed after each third of its time. Owned by a worker.

    Its client is sure of it for its time from when it sent the last request that was answered.
    """

    def __init__(self, channel: Channel, granted: etcd.LeaseGrantResponse, asked_at: float) -> None:
        self.id = granted.ID
        self.lost = asyncio.Event()
        self._channel = channel
        self._ttl_seconds = granted.TTL
        self._until = asked_at + granted.TTL
        self._error: Exception | None = None  # that no fault explains
        self._task = asyncio.create_task(self._keep())

    @classmethod
    async def grant(cls, channel: Channel, ttl_seconds: int) -> EtcdLease:
        asked_at, request = time.monotonic(), etcd.LeaseGrantRequest(TTL=ttl_seconds)
        granted = await channel.call(f"{LEASE}Grant", request, etcd.LeaseGrantResponse, may_repeat=True)
        return cls(channel, granted, asked_at)

    def remaining(self) -> float:
        if self._error is not None:
            raise self._error
        return max(0.0, self._until - time.monotonic())

    def release(self) -> None:
        self._task.cancel()

    async def revoke(self) -> None:
        self.release()
        request = etcd.LeaseRevokeRequest(ID=self.id)
        await self._channel.call(f"{LEASE}Revoke", request, etcd.LeaseRevokeResponse, may_repeat=True)

    async def _keep(self) -> None:
        while not self.lost.is_set():
            try:
                with self._channel.stream(f"{LEASE}KeepAlive", etcd.LeaseKeepAliveResponse) as stream:
                    await self._renew(stream)
            except OutcomeUnknown, NoLeader, Overloaded:
                await asyncio.sleep(AGAIN_SECONDS)
            except Exception as error:
                self._error = error
                return

    async def _renew(self, stream: Stream) -> None:
        while True:
            sent_at = time.monotonic()
            stream.send(etcd.LeaseKeepAliveRequest(ID=self.id))
            renewed = await stream.receive()
            if renewed.TTL <= 0:
                self.lost.set()
                return
            self._until = sent_at + renewed.TTL
            await asyncio.sleep(self._ttl_seconds / 3)
