"""`python -m tests.lab.greedy NODES PROXIES`: a program with a bug, which takes all that it can get.

It floods nodes and proxies with writes and lists, takes leases and watches that it never gives back, and
reads no event. It changes no key, so the judge has no more revisions to read. It never ends by itself.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from itertools import count
from typing import Any

from kvstore.client import AssentError, AsyncClient, Compare, Operation
from kvstore.protocol import prefix_range
from tests.lab.etcd_client import EtcdFace

WRITERS, LISTERS = 200, 20  # through each protocol
LEASE_SECONDS = 5  # the end of a run waits for its leases


async def flood(request: Callable[[int], Awaitable[Any]]) -> None:
    """Repeats a request, whatever the answer. What it gets stays open."""
    for number in count():
        try:
            await request(number)
        except AssentError:
            await asyncio.sleep(0.01)


def requests_of(client: Any, kept: list[object]) -> list[Callable[[int], Awaitable[Any]]]:
    def write(_: int) -> Awaitable[Any]:
        never = Compare.mod_revision(b"/greedy", ">", 0)
        return client.txn().when(never).then(Operation.put(b"/greedy", bytes(2048))).commit()

    async def watch(number: int) -> None:
        key, end = prefix_range(b"/greedy/%d/" % number if number % 10 else b"/lab/")
        kept.append(await client.watch(key, end=end, start_revision=0))

    return [*[write] * WRITERS, *[lambda _: client.prefix(b"/lab/")] * LISTERS, watch]


async def main(nodes: str, proxies: str) -> None:
    own, etcd = AsyncClient(nodes), EtcdFace(proxies.split(","), requires_leader=False)
    kept: list[object] = []
    requests = [*requests_of(own, kept), *requests_of(etcd, kept), lambda _: own.grant_lease(LEASE_SECONDS)]
    await asyncio.gather(*map(flood, requests))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
