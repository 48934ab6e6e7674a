"""A program may stop its event loop as soon as it has closed the client."""

import asyncio

from kvstore.client import AsyncClient
from kvstore.client.aio import locks


def test_a_lock_starts_no_task_after_its_client_is_closed(cluster, monkeypatch):
    due = []
    monkeypatch.setattr(locks._SharedHold, "_guard_later", lambda shared, *_: due.append(shared._start_task))

    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            hold = await client.lock("/lock").acquire()
        before = asyncio.all_tasks()
        due.pop()()
        assert asyncio.all_tasks() == before and hold.lost.is_set()

    asyncio.run(main())
