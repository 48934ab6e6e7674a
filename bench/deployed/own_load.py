"""The load through Assent's `AsyncClient`. Its argument, input and output are those of load.go.

It imports only `kvstore.client`, so that the Python of another checkout can run it with that client.
"""

import asyncio
import json
import os
import resource
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

from kvstore.client import AssentError, AsyncClient, Compare, Operation

PATIENCE_SECONDS = 90.0
KEYS_IN_FILL = 64  # of one transaction


class WrongAnswer(Exception):
    """The cluster has answered, but not what it should."""


class Load:
    def __init__(self, job: SimpleNamespace) -> None:
        self.job = job
        self.value = os.urandom(job.value_bytes)
        self.keys = [f"{job.prefix}default/object-{number:06}" for number in range(job.keys)]
        self.revisions: list[int] = []  # of each key
        self.clients = [self.connect(number) for number in range(job.connections)]
        self.took_ms: list[float] = []
        self.errors: list[str] = []
        self.stopping = asyncio.Event()

    def connect(self, number: int) -> AsyncClient:
        """With `near`, the clients take turns among these nodes for their reads."""
        near, options = self.job.near, dict[str, Any]()
        if near:
            near, options = [near[number % len(near)]], {"reads": "near"}
        endpoints = [*near, *self.job.endpoints]
        return AsyncClient(endpoints, keys=self.job.key_file, timeout_seconds=PATIENCE_SECONDS, **options)

    async def fill(self) -> None:
        for first in range(0, len(self.keys), KEYS_IN_FILL):
            puts = [Operation.put(key, self.value) for key in self.keys[first : first + KEYS_IN_FILL]]
            done = await self.clients[0].txn().then(*puts).commit()
            self.revisions += [done.revision] * len(puts)
        await asyncio.gather(*(client.get(self.job.prefix) for client in self.clients))

    async def put(self, client: AsyncClient, number: int) -> None:
        await client.put(self.keys[number], self.value)

    async def get(self, client: AsyncClient, number: int) -> None:
        found = await client.get(self.keys[number])
        if found is None or found.value != self.value:
            raise WrongAnswer("a read lacks its value")

    async def update(self, client: AsyncClient, number: int) -> None:
        key = self.keys[number]
        change = client.txn().when(Compare.mod_revision(key, "=", self.revisions[number]))
        done = await change.then(Operation.put(key, self.value)).otherwise(Operation.get(key)).commit()
        if not done.succeeded:
            raise WrongAnswer("a compare failed")
        self.revisions[number] = done.revision

    async def read_list(self, client: AsyncClient, _: int) -> None:
        items = (await client.prefix(self.job.prefix, limit=self.job.limit)).items
        if len(items) != self.job.limit or items[-1].value != self.value:
            raise WrongAnswer("a list lacks keys or values")

    def _operation(self, caller: int) -> Callable[[int], Awaitable[None]]:
        client = self.clients[caller % len(self.clients)]
        if self.job.work != "lock":
            works = {"put": self.put, "get": self.get, "update": self.update, "list": self.read_list}
            return partial(works[self.job.work], client)
        lock = client.lock(f"{self.job.prefix}lock-{caller // self.job.contenders}")

        async def lock_and_unlock(_: int) -> None:
            async with lock:
                pass

        return lock_and_unlock

    async def call(self, caller: int) -> None:
        operate, number = self._operation(caller), caller
        while not self.stopping.is_set():
            asked = time.perf_counter()
            try:
                await operate(number)
                self.took_ms.append((time.perf_counter() - asked) * 1000)
            except (AssentError, WrongAnswer) as error:
                self.errors.append(str(error))
                await asyncio.sleep(0.05)
            number += self.job.callers
            if number >= len(self.keys):
                number = caller

    async def report(self) -> None:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while len(self.took_ms) < self.job.callers:
                await asyncio.sleep(0.01)
        print("{}", flush=True)
        since = time.perf_counter()
        while await asyncio.to_thread(sys.stdin.readline):
            now = time.perf_counter()
            window = {"seconds": now - since, "took_ms": self.took_ms, "events": 0}
            errors = {"errors": len(self.errors), "error": "".join(self.errors[-1:])}
            print(json.dumps(window | errors), flush=True)
            since, self.took_ms, self.errors = now, [], []
        self.stopping.set()


async def main(job: str) -> None:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most_files, 1 << 16), most_files))  # for many clients
    load = Load(SimpleNamespace(**json.loads(job)))
    await load.fill()
    await asyncio.gather(load.report(), *map(load.call, range(load.job.callers)))
    await asyncio.gather(*(client.close() for client in load.clients))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
