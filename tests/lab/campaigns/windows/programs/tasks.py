"""Tasks count with one AsyncClient on the loop that the argument names. It then moves to both other loops."""

import asyncio
import sys
import threading
import time

from assentd import AsyncClient

client = AsyncClient(timeout_seconds=60)


async def add_one():
    async with client.lock("/lock"):
        found = await client.get("/count")
        await client.put("/count", str(int(found.value) + 1 if found else 1))


async def count(times):
    await asyncio.gather(*(add_one() for _ in range(times)))


async def wait_for(key):
    while not await client.get(key):
        await asyncio.sleep(0.01)


async def main():
    watch = client.watch("/count", start_revision=(await client.put("/begun", "")).revision)
    await asyncio.gather(count(15), *(client.put(f"/many/{number}", "") for number in range(500)))
    if sys.argv[1] == "ProactorEventLoop":  # only this loop has subprocesses
        child = await asyncio.create_subprocess_shell("exit 3")
        assert await child.wait() == 3
    print("halfway")
    await wait_for("/go")
    await count(9)
    await wait_for("/killed")
    await count(4)
    seen = []
    while len(seen) < 28:
        seen += [int(event.value) for event in (await anext(watch)).events]
    assert seen == list(range(1, 29)), seen
    used_seconds = time.process_time()
    await asyncio.sleep(0.5)
    assert time.process_time() - used_seconds < 0.15, "an idle client is busy"


for work, loop in (main, sys.argv[1]), (add_one, "SelectorEventLoop"), (add_one, "ProactorEventLoop"):
    with asyncio.Runner(loop_factory=getattr(asyncio, loop)) as runner:
        runner.run(work())
asyncio.run(client.close())
for thread in set(threading.enumerate()) - {threading.current_thread()}:
    thread.join(30)
    assert not thread.is_alive(), f"{thread} is left"
print("has seen all")
