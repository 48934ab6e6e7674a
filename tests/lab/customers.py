"""`python -m tests.lab.customers PLAN.json`: clients with habits, which tell when they were served.

Knows the library's two clients and etcd's API, and nothing of faults. The lab ends this process.
"""

import asyncio
import sys
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from kvstore.errors import AssentError
from tests.harness.ailments import PATIENT_SECONDS, PAUSE_SECONDS, Habits, has_kept_up
from tests.lab.etcd_client import EtcdFace
from tests.lab.faces import AsyncFace, BlockingFace, Face
from tests.lab.files import read_whole, write_whole

FED_BYTES = 50_000
REMEMBERED = 200
CALLS = {
    "feed": lambda client: client.put("/fed", bytes(FED_BYTES)),
    "put": lambda client: client.put("/small", ""),
    "etcd put": lambda client: client.put(b"/small", b""),
    "get": lambda client: client.get("/small"),
    "local get": lambda client: client.get("/small", consistency="local"),
}


async def call(face: Face, work: str, attempts: deque, fed: deque) -> None:
    while True:
        try:
            result = await face.ask(CALLS[work])
        except AssentError:
            attempts.append((time.monotonic(), False))
        else:
            attempts.append((time.monotonic(), True))
            if work == "feed":
                fed.append((time.monotonic(), result.revision))
        await asyncio.sleep(PAUSE_SECONDS)


async def follow(face: Face, attempts: deque, fed: deque) -> None:
    watch, revision = await face.ask(lambda client: client.watch("/fed", timeout_seconds=PATIENT_SECONDS)), 0
    while True:
        if batch := await face.next_batch(watch, PAUSE_SECONDS):
            revision = batch.revision
        if not attempts or time.monotonic() - attempts[-1][0] >= PAUSE_SECONDS:
            attempts.append((now := time.monotonic(), has_kept_up(revision, fed, now)))


async def serve(plan: dict[str, Any]) -> None:
    pool, fed, told = ThreadPoolExecutor(len(plan["clients"])), deque(maxlen=REMEMBERED), []
    async with asyncio.TaskGroup() as tasks:
        for fields, blocks in plan["clients"]:
            habits, attempts = Habits(*fields), deque(maxlen=REMEMBERED)
            endpoints = [plan["endpoints"][name] for name in habits.nodes]
            options = {"timeout_seconds": habits.deadline_seconds, "reads": habits.reads}
            if habits.work == "etcd put":
                face = EtcdFace([plan["proxy"]], requires_leader=False)
            else:
                face = BlockingFace(endpoints, pool, **options) if blocks else AsyncFace(endpoints, **options)
            told.append((habits, attempts))
            is_watch = habits.work == "watch"
            tasks.create_task(
                follow(face, attempts, fed) if is_watch else call(face, habits.work, attempts, fed)
            )
        while True:
            await asyncio.sleep(0.5)
            write_whole(Path(plan["answer"]), {"clients": [(habits, list(each)) for habits, each in told]})


if __name__ == "__main__":
    asyncio.run(serve(read_whole(Path(sys.argv[1]))))
