"""One of the processes of `bench.connection_storm`: many clients that connect at the same moment.

`python -m bench.connection_storm_clients ENDPOINTS COUNT` prints "ready" and waits for a line on standard
input. Then each client reads a key. When all have their answers, each puts a key of its own. The process
prints what came of it, and keeps all connections until standard input ends.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections import Counter
from collections.abc import Awaitable
from dataclasses import asdict, dataclass, field

from bench.harness import raise_descriptor_limit
from kvstore.client import AsyncClient
from kvstore.errors import AssentError

TIMEOUT_SECONDS = 120.0


@dataclass(slots=True)
class Served:
    """What a process of clients was answered, in seconds since all of them began to connect."""

    first_answers: list[float] = field(default_factory=list)
    puts: list[float] = field(default_factory=list)
    connections: int = 0  # that all clients together had opened when each had its first answer
    failures: dict[str, int] = field(default_factory=dict)  # by the error's class


async def connect_at_once(endpoints: str, count: int) -> None:
    loop = asyncio.get_running_loop()
    clients = [AsyncClient(endpoints, timeout_seconds=TIMEOUT_SECONDS) for _ in range(count)]
    print("ready", flush=True)
    await loop.run_in_executor(None, sys.stdin.readline)
    began = loop.time()
    served, failures = Served(), Counter[str]()

    async def note(answer: Awaitable[object], into: list[float]) -> None:
        try:
            await answer
        except AssentError as error:
            failures[type(error).__name__] += 1
        else:
            into.append(loop.time() - began)

    await asyncio.gather(*(note(client.get("/crowd"), served.first_answers) for client in clients))
    served.connections = sum(client.counters["connections_opened"] for client in clients)
    puts = (client.put(f"/crowd/{os.getpid()}/{number}", "x") for number, client in enumerate(clients))
    await asyncio.gather(*(note(put, served.puts) for put in puts))
    served.failures = dict(failures)
    print(json.dumps(asdict(served)), flush=True)
    await loop.run_in_executor(None, sys.stdin.read)


if __name__ == "__main__":
    raise_descriptor_limit()
    asyncio.run(connect_at_once(sys.argv[1], int(sys.argv[2])))
