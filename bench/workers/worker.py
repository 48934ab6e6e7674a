"""A worker: `asyncio|threads ENDPOINTS CONCURRENCY MOST_MS`. It prints when each job began."""

import asyncio
import random
import sys
import time

from assentd import AsyncClient, Client, Queue

side, endpoints = sys.argv[1:3]
concurrency, most_ms = map(int, sys.argv[3:])
began_ns: list[int] = []


def handle(_: object) -> None:
    began_ns.append(time.monotonic_ns())
    if most_ms:
        time.sleep(random.uniform(0, most_ms / 1000))


async def handle_awaited(_: object) -> None:
    began_ns.append(time.monotonic_ns())
    if most_ms:
        await asyncio.sleep(random.uniform(0, most_ms / 1000))


async def main() -> None:
    client = AsyncClient(endpoints)
    async with client, Queue(client, "/jobs").work(handle_awaited, concurrency=concurrency):
        await asyncio.to_thread(sys.stdin.read)


print("ready", flush=True)
input()
if side == "asyncio":
    asyncio.run(main())
else:
    with Client(endpoints) as blocking, Queue(blocking, "/jobs").work(handle, concurrency=concurrency):
        sys.stdin.read()
print(*began_ns)
