"""The operation `lock` from bare sockets: its cost beside the Python client's lock, and idle waiters."""

import asyncio
import json
import time
import uuid
from contextlib import ExitStack
from dataclasses import dataclass

from bench.harness import data_directory
from bench.json_puts.nodes import Figures, Requests, ask, connect, receive, run_callers
from bench.json_puts.rates import Meter
from kvstore.client import AsyncClient
from tests.harness.process_cluster import ProcessCluster

TTL_SECONDS = 600  # no lease needs a renewal during a measurement
SOCKETS, WAITERS_PER_SOCKET = 20, 500


def hold(name: str, **fields: object) -> Requests:
    lease = (yield {"op": "grant_lease", "ttl": TTL_SECONDS})["lease"]
    yield {"op": "lock", "name": name, "lease": lease, "wait": 20, **fields}
    yield {"op": "revoke_lease", "lease": lease}


@dataclass(frozen=True)
class Contest:
    """Each caller takes its lock again and again, and leaves at once."""

    locks: int
    callers_per_lock: int
    seconds: float

    def _names(self) -> list[str]:
        return [f"/{uuid.uuid4()}" for _ in range(self.locks)] * self.callers_per_lock

    def from_python(self, cluster: ProcessCluster) -> Figures:
        async def contend(client: AsyncClient, name: str, until: float) -> int:
            count = 0
            while not count or time.monotonic() < until:
                async with client.lock(name, ttl_seconds=TTL_SECONDS):
                    count += 1
            return count

        async def measure() -> Figures:
            async with AsyncClient(cluster.endpoints) as client:
                await client.put("/warm", "")  # finds the leader, and opens the session
                meter = Meter(cluster)
                callers = (contend(client, name, meter.began + self.seconds) for name in self._names())
                return meter.figures(sum(await asyncio.gather(*callers)))

        return asyncio.run(measure())

    def in_json(self, cluster: ProcessCluster) -> Figures:
        count = 0

        def contend(name: str) -> Requests:
            nonlocal count
            while not count or time.monotonic() < meter.began + self.seconds:
                yield from hold(name)
                count += 1

        with connect(cluster.client_endpoints[cluster.wait_for_leader()]) as socket:
            ask(socket, "get", key="/warm")
            meter = Meter(cluster)
            run_callers(socket, [*map(contend, self._names())])
            return meter.figures(count)


def idle_waiters(_: ProcessCluster) -> Figures:
    """Starts a cluster of its own, because used nodes would put the waiters into memory that they had freed.

    The memory includes the contenders' keys, but not their leases. A refused contender asks again.
    """
    with data_directory(None) as directory, ProcessCluster(directory) as cluster, ExitStack() as stack:
        leader = cluster.wait_for_leader()
        sockets = [stack.enter_context(connect(cluster.client_endpoints[leader])) for _ in range(SOCKETS)]
        grant, lock = {"op": "grant_lease", "ttl": TTL_SECONDS}, {"op": "lock", "name": "/l", "wait": 60}
        ask(sockets[0], "lock", name="/l", lease=ask(sockets[0], "grant_lease", ttl=TTL_SECONDS)["lease"])
        leases = []
        for socket in sockets:
            for _number in range(WAITERS_PER_SOCKET):
                socket.send_json(grant)
            leases.append([receive(socket)["lease"] for _ in range(WAITERS_PER_SOCKET)])
        probe = stack.enter_context(connect(cluster.client_endpoints[leader]))
        revision_of_all = ask(probe, "get", key="/l")["revision"] + SOCKETS * WAITERS_PER_SOCKET
        term, used_bytes = max(cluster.terms().values()), cluster.resident_bytes(leader)
        began, repeated = time.monotonic(), 0
        for socket, own in zip(sockets, leases, strict=True):
            for lease in own:
                socket.send_json(lock | {"lease": lease, "id": lease})

        def have_all_joined() -> bool:
            nonlocal repeated
            for socket in sockets:
                while socket.poll(0):
                    answer = json.loads(socket.recv())
                    assert not answer["ok"], "a waiter got a lock that is held"
                    socket.send_json(lock | {"lease": answer["id"], "id": answer["id"]})
                    repeated += 1
            probe.send_json({"op": "get", "key": "/l"})
            return bool(json.loads(probe.recv()).get("revision", 0) >= revision_of_all)

        cluster.wait_for("all keys", have_all_joined, 60)
        seconds = time.monotonic() - began
        for _number in range(20):  # the last waiters read, and refused ones return
            time.sleep(0.1)
            have_all_joined()
        return {
            "MiB more": (cluster.resident_bytes(leader) - used_bytes) / 2**20,
            "elections": max(cluster.terms().values()) - term,
            "s to join": seconds,
            "requests repeated": repeated,
        }
