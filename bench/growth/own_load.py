"""The load through Assent's client, with the orders of growth.go. Another checkout's Python can run it."""

import asyncio
import json
import os
import sys
from collections.abc import Coroutine
from uuid import uuid4

import zmq

from assentd import AsyncClient, Operation, Queue

AT_ONCE = 50
LINE_WAITERS, LINE_TTL_SECONDS = 20, 3
LEAVING_WRITERS = 20


def fail(*reason: object) -> None:
    print("something was lost:", *reason, file=sys.stderr, flush=True)
    os._exit(1)


class Load:
    def __init__(self, kind: str, endpoint: str) -> None:
        self.kind, self.size, self.kept = kind, 0, list[object]()
        self.client, self.rival = (AsyncClient(endpoint, timeout_seconds=60) for _ in range(2))
        self.queue = Queue(self.client, "/queue")
        self.topics: zmq.Socket[bytes] = zmq.Context.instance().socket(zmq.SUB)
        self.done, self.release = asyncio.Semaphore(0), asyncio.Semaphore(0)
        self.waiters: list[asyncio.Task[None]] = []  # at the end of the line
        self.leases: list[int] = []  # each has a reader and a writer, in the order of the writers

    async def contend(self, client: AsyncClient, ttl_seconds: int = 10) -> None:
        while True:
            async with client.lock("/lock", ttl_seconds=ttl_seconds):
                self.done.release()
                await self.release.acquire()

    async def work(self) -> None:
        while True:
            async with self.queue.take():
                self.done.release()

    def keep(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        self.kept.append(task := asyncio.create_task(work))
        task.add_done_callback(fail)
        return task

    async def add(self, number: int) -> None:
        client = self.client
        if self.kind == "watches":
            self.kept.append(
                await client.watch(f"/w/{number}", on_batch=lambda _: self.done.release(), on_end=fail)
            )
        elif self.kind == "leases":
            self.kept.append(await client.lease(10, on_lost=fail))
        elif self.kind == "topics":  # of other programs, with keys that have little in common
            self.topics.subscribe(f"/services/{uuid4()}/config")
        elif self.kind == "readers":
            self.leases.append((await client.grant_lease(3600)).id)
        elif self.kind == "line":  # the places of other programs
            lease = await client.grant_lease(3600)
            await client.put(f"/lock/{lease.id:x}", "", lease=lease.id)
        else:
            self.keep(self.contend(client) if self.kind == "waiters" else self.work())

    async def has_all(self) -> bool:
        if self.kind == "topics":  # the node answers this topic after it has taken the others
            self.topics.subscribe(b"\0I" + os.urandom(8))
            await asyncio.to_thread(self.topics.recv_multipart)
        path = {"waiters": "/lock/", "workers": "/queue/takers/"}.get(self.kind)
        return path is None or (await self.client.prefix(path, count_only=True)).count >= self.size

    async def grow(self, size: int) -> None:
        is_first = self.size == 0
        if self.kind == "topics" and is_first:
            self.topics.sndhwm = 0
            self.topics.connect((await self.client.status()).watch_endpoint)
        while self.size < size:
            first, self.size = self.size, min(size, self.size + AT_ONCE)
            await asyncio.gather(*map(self.add, range(first, self.size)))
            while not await self.has_all():
                await asyncio.sleep(0.02)
        if self.kind == "readers":
            await self.client.delete_all("/lock/write/")
            for folder in "read", "write":
                for first in range(0, size, AT_ONCE):
                    await self.join(folder, self.leases[first : first + AT_ONCE])
        if self.kind in ("line", "readers"):
            await self.queue_up_anew()
        elif self.kind in ("waiters", "topics") and is_first:
            for client in (self.client, self.rival) if self.kind == "topics" else ():
                self.keep(self.contend(client))
            await self.done.acquire()

    async def join(self, folder: str, leases: list[int]) -> None:
        """Each has a revision of its own, as real contenders have."""
        await asyncio.gather(
            *(self.client.put(f"/lock/{folder}/{each:x}", "", lease=each) for each in leases)
        )

    async def let_writers_give_up(self) -> None:
        """The first ones leave, and join again at the end."""
        first, rest = self.leases[:LEAVING_WRITERS], self.leases[LEAVING_WRITERS:]
        await self.client.txn().then(*(Operation.delete(f"/lock/write/{each:x}") for each in first)).commit()
        await self.join("write", first)
        self.leases = rest + first

    async def queue_up_anew(self) -> None:
        for waiter in self.waiters:
            waiter.remove_done_callback(fail)
            waiter.cancel()
        self.waiters = [self.keep(self.contend(self.client, LINE_TTL_SECONDS)) for _ in range(LINE_WAITERS)]
        await asyncio.sleep(LINE_TTL_SECONDS)  # the first look reads the whole line

    async def operate(self) -> None:
        if self.kind in ("waiters", "topics"):
            await asyncio.sleep(0.03)  # so that the holder watches its key, and the last one waits again
            self.release.release()
        elif self.kind == "readers":
            await self.let_writers_give_up()
        else:
            await (self.queue.put("job") if self.kind == "workers" else self.client.put("/w/0", "value"))
        if self.kind not in ("leases", "line", "readers"):
            await self.done.acquire()


async def main(kind: str, endpoint: str) -> None:
    load = Load(kind, endpoint)
    await load.client.put("/ready", "")
    print("{}", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        order = json.loads(line)
        if "size" in order:
            await load.grow(order["size"])
        for _ in range(order.get("operations", 0)):
            await load.operate()
        print("{}", flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
