"""a notebook"""

import asyncio

from kvstore.client import AsyncClient, Client


async def first_cell() -> None:
    """A notebook runs its cells in one event loop that goes on between them."""
    global client, waiting
    client, waiting = Client(), AsyncClient()
    assert client.put("/notebook", "1").revision == (await waiting.get("/notebook")).mod_revision  # type: ignore[union-attr]


async def second_cell() -> None:
    await waiting.put("/notebook", "2")
    with client.lock("/notebook-lock"):
        assert client.get("/notebook").value == b"2"  # type: ignore[union-attr]
    client.close()
    await waiting.close()


loop = asyncio.new_event_loop()
for cell in (first_cell, second_cell):
    loop.run_until_complete(cell())
loop.close()
