"""uvloop"""

import uvloop

from kvstore.client import AsyncClient


async def main() -> None:
    async with AsyncClient() as client, client.lock("/uvloop"):
        watch = await client.watch("/uvloop-key")
        await client.put("/uvloop-key", "1")
        assert (await anext(watch)).events[0].value == b"1"


for _ in range(2):
    uvloop.run(main())
