"""Waits in each way until Ctrl-C, and uses the client afterwards. Another client holds the lock /held."""

import asyncio
import signal
from concurrent.futures import ThreadPoolExecutor

from assentd import AsyncClient, Client, Queue, Schedule


def wait_in(loop):
    async def wait():
        async with AsyncClient() as other, other.lock("/held"):
            pass

    with asyncio.Runner(loop_factory=loop) as runner:
        runner.run(wait())


signal.signal(signal.SIGINT, signal.default_int_handler)
with Client(timeout_seconds=60) as client, ThreadPoolExecutor(1) as thread:
    shared = client.lock("/shared", reentrant=False)
    thread.submit(shared.acquire).result()
    yearly = Schedule(client, "yearly", "0 0 1 1 *")
    yearly.start(print)
    waits = {
        "watch": client.watch("/quiet").next,
        "lock": client.lock("/held").acquire,
        "thread": shared.acquire,
        "queue": Queue(client, "/jobs").take,
        "schedule": yearly.wait,
        "proactor": lambda: wait_in(asyncio.ProactorEventLoop),
        "selector": lambda: wait_in(asyncio.SelectorEventLoop),
    }
    for name, wait in waits.items():
        try:
            print("waits for", name)
            wait()
        except KeyboardInterrupt:
            print("has left", name)
        client.put("/after", name)
    thread.submit(shared.release).result()
