"""Bursts of puts or gets, from the Python client or from one DEALER that sends JSON."""

import asyncio
import json
import time
from dataclasses import dataclass
from typing import Any

from bench.json_puts.nodes import Figures, ask, connect, processor_seconds, receive
from kvstore.client import AsyncClient
from tests.harness.process_cluster import ProcessCluster

KEYS = [f"/key/{number}" for number in range(64)]
VALUE = "v" * 100


def fill(cluster: ProcessCluster) -> None:
    """Gives the gets something to read."""
    with connect(cluster.client_endpoints[cluster.wait_for_leader()]) as socket:
        for key in KEYS:
            ask(socket, "put", key=key, value=VALUE)


class Meter:
    def __init__(self, cluster: ProcessCluster) -> None:
        self._cluster, self._used_seconds = cluster, processor_seconds(cluster)
        self.began = time.monotonic()

    def figures(self, count: int) -> Figures:
        rate = count / (time.monotonic() - self.began)
        return {"µs": 1e6 * (processor_seconds(self._cluster) - self._used_seconds) / count, "a second": rate}


@dataclass(frozen=True)
class Burst:
    op: str
    in_flight: int
    seconds: float

    def from_python(self, cluster: ProcessCluster) -> Figures:
        async def work(client: AsyncClient, first: int, until: float) -> int:
            count = 0
            while not count or time.monotonic() < until:
                key = KEYS[(first + count) % len(KEYS)]
                await (client.put(key, VALUE) if self.op == "put" else client.get(key))
                count += 1
            return count

        async def measure() -> Figures:
            async with AsyncClient(cluster.endpoints) as client:
                await client.put(KEYS[0], VALUE)  # finds the leader, and opens the session
                meter = Meter(cluster)
                workers = (work(client, first, meter.began + self.seconds) for first in range(self.in_flight))
                return meter.figures(sum(await asyncio.gather(*workers)))

        return asyncio.run(measure())

    def in_json(self, cluster: ProcessCluster, *, at_leader: bool, has_session: bool) -> Figures:
        leader = cluster.wait_for_leader()
        node = next(name for name in cluster.names if (name == leader) == at_leader)
        with connect(cluster.client_endpoints[node]) as socket:
            ask(socket, "get", key=KEYS[0])
            session = ask(socket, "open_session")["session"] if has_session else None
            unanswered: dict[int, None] = {}  # in the order of sending
            count, meter = 0, Meter(cluster)
            while (is_on := not count or time.monotonic() < meter.began + self.seconds) or unanswered:
                if not is_on or len(unanswered) == self.in_flight:
                    del unanswered[receive(socket)["id"]]
                    continue
                count += 1
                unanswered[count] = None
                request: dict[str, Any] = {"op": self.op, "key": KEYS[count % len(KEYS)], "id": count}
                if self.op == "put":
                    request["value"] = VALUE
                if session:
                    request.update(session=session, sequence=count, oldest_open=next(iter(unanswered)))
                socket.send(json.dumps(request).encode())
            return meter.figures(count)
