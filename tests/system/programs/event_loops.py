"""several `asyncio.run()`, or a loop for each test as with pytest-asyncio"""

import asyncio
import threading

from kvstore.client import AsyncClient

client = AsyncClient()


async def test(number: int) -> None:
    async with client.lock("/loops"):
        watch = client.watch("/loop")
        await client.put("/loop", str(number))
        assert (await anext(watch)).events[0].value == str(number).encode()
        watch.cancel()


async def use_in_two_loops() -> None:
    await client.put("/loop", "first")
    refusals: list[str] = []

    def use_in_another() -> None:
        try:
            asyncio.run(test(0))
        except RuntimeError as refusal:
            refusals.append(str(refusal))

    thread = threading.Thread(target=use_in_another)
    thread.start()
    await asyncio.to_thread(thread.join)
    assert "make a client for each" in refusals[0]


for number in range(3):
    with asyncio.Runner() as runner:
        runner.run(test(number))
asyncio.run(use_in_two_loops())
asyncio.run(client.close())
