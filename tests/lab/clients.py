"""`python -m tests.lab.clients PLAN.json`: one process of clients, which write down all that they see.

Knows the files by which the lab and its clients talk, and nothing of nodes or faults. The lab's orders say
when a round begins, when to write no more, and up to which revision watches have to hear. A client process
answers with a file of its own. It never ends by itself: the lab ends it.
"""

import asyncio
import gc
import os
import socket
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random

from tests.harness.balancer import Balancer
from tests.lab.etcd_client import EtcdFace
from tests.lab.faces import AsyncFace, BlockingFace, Face
from tests.lab.files import read_whole, write_whole
from tests.lab.json_client import JsonFace, JsonWriter
from tests.lab.processes import LIFE
from tests.lab.records import Notebook
from tests.lab.sentinel import Sentinel
from tests.lab.workers import Follower, Holder, Lessee, Room, Worker, Writer

POLL_SECONDS = 0.05
ETCD_CLIENTS = 2  # of each process, behind those of Assent's own protocol
OPEN_SHARE = 0.02  # of the attempts of clients that reach one address, so that they also go back
WRITE, SETTLE, LISTEN = "write", "settle", "listen"  # the phases of a round
WRITTEN, HEARD = "written", "heard"  # what a client process answers


@dataclass(frozen=True, slots=True)
class Plan:
    """What a client process is told when it starts."""

    name: str
    seed: int
    endpoints: list[list[str]]  # of each of its clients
    proxies: dict[str, str]  # their addresses, by host
    directory: str  # where all histories are
    orders: str
    answer: str
    pause_seconds: float  # between the operations of a worker, on average
    # Of two further clients, which reach nothing else: one reaches the first of these, and one a balancer.
    nodes: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Orders:
    """What all clients are to do now."""

    round: int = 0
    phase: str = LISTEN
    base: str = ""  # the path of all keys of the round
    first_revision: int = 0  # the first one of the round
    last_revision: int = 0  # in the phase LISTEN: what watches have to hear of

    def give(self, path: Path) -> None:
        write_whole(path, asdict(self))


class ClientProcess:
    """Owns the clients of this process. They live longer than a round, so that what they lose adds up."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._name = f"{plan.name}.{os.environ[LIFE]}"  # no other life writes the same values
        self._random = Random(f"{plan.seed} {self._name}")
        self._orders = Orders()
        self._last_round = 0
        self._pool = ThreadPoolExecutor(max_workers=32)
        self._faces: list[Face] = []
        self._endpoints = list(plan.endpoints)
        if plan.nodes:
            self._endpoints += [plan.nodes[:1], [Balancer(plan.nodes).endpoint]]
        self._refusing = socket.socket()
        self._refusing.bind(("127.0.0.1", 0))
        self._silent = socket.create_server(("127.0.0.1", 0), backlog=0)

    async def run(self) -> None:
        self._faces = [self._new_face(number) for number in range(len(self._endpoints) + ETCD_CLIENTS)]
        while True:
            await self._until(lambda orders: orders.round > self._last_round)
            self._last_round = self._orders.round
            await self._play(self._orders)
            await self._renew_one()

    def _new_face(self, number: int) -> Face:
        """Every second one blocks. Of the clients of etcd, every second one requires a leader."""
        if number >= len(self._endpoints):
            return EtcdFace(list(self._plan.proxies.values()), requires_leader=number % 2 == 0)
        endpoints = self._endpoints[number]
        if number < len(self._plan.endpoints):
            return AsyncFace(endpoints) if number % 2 else BlockingFace(endpoints, self._pool)
        if self._random.random() < 0.5:
            return AsyncFace(endpoints, self._astray)
        return BlockingFace(endpoints, self._pool, self._astray)

    def _astray(self, endpoint: str) -> str:
        """An advertised endpoint refuses, is silent, or has no address. Now and then it is open."""
        ports = [each.getsockname()[1] for each in (self._refusing, self._silent)]
        closed = [*(f"tcp://127.0.0.1:{port}" for port in ports), "tcp://node.invalid:1"]
        return endpoint if self._random.random() < OPEN_SHARE else self._random.choice(closed)

    async def _renew_one(self) -> None:
        """Most clients go on in the next round, and one begins anew."""
        number = self._random.randrange(len(self._faces))
        await self._faces[number].close()
        self._faces[number] = self._new_face(number)

    async def _until(self, is_met: Callable[[Orders], bool]) -> None:
        """Waits for orders."""
        path = Path(self._plan.orders)
        while not is_met(self._orders):
            await asyncio.sleep(POLL_SECONDS)
            self._orders = Orders(**read_whole(path))

    async def _play(self, orders: Orders) -> None:
        """One round."""
        plan = self._plan
        path = Path(plan.directory) / f"{orders.round:04}-{self._name}.history"
        notebook = Notebook(path)
        room = Room(notebook, orders.base.encode(), orders.first_revision, plan.pause_seconds)
        workers, followers = self._workers(room)
        plain = JsonFace(plan.nodes or plan.endpoints[0], Random(self._random.random()))
        workers += [
            JsonWriter(plain, room, f"{self._name}.j.{n}", Random(self._random.random())) for n in range(3)
        ]
        writers = [*workers, *(Sentinel(host, proxy, room) for host, proxy in plan.proxies.items())]
        tasks = [asyncio.create_task(self._watched(worker, notebook)) for worker in (*writers, *followers)]
        await self._until(lambda now: now.phase != WRITE)
        room.is_writing = False
        await asyncio.gather(*tasks[: len(writers)])
        plain.close()
        self._answer(WRITTEN)
        await self._until(lambda now: now.phase == LISTEN)
        room.last_revision = self._orders.last_revision
        await asyncio.gather(*tasks)
        notebook.close()
        gc.collect()  # until then, grpcio keeps the connections of closed channels, which looks like a leak
        self._answer(HEARD)

    def _workers(self, room: Room) -> tuple[list[Worker], list[Worker]]:
        """Those that write, and those that follow."""
        writers: list[Worker] = []
        followers: list[Worker] = []
        for number, face in enumerate(self._faces):
            name = f"{self._name}.{number}"
            kinds = [Writer, Writer, (Holder, Lessee)[number // 2 % 2]]
            if face.is_etcd:
                kinds = [Writer, Holder, Lessee]
            writers += [
                kind(face, room, f"{name}.{place}", Random(self._random.random()))
                for place, kind in enumerate(kinds)
            ]
            followers.append(Follower(face, room, f"{name}.w", Random(self._random.random())))
        return writers, followers

    async def _watched(self, worker: Worker | Sentinel, notebook: Notebook) -> None:
        """An error that is none of the library's own is a defect, and is judged as one."""
        try:
            await worker.run()
        except Exception:
            notebook.begin("defect", what=f"{worker.name}: {traceback.format_exc()}")

    def _answer(self, what: str) -> None:
        write_whole(Path(self._plan.answer), {"round": self._orders.round, "done": what})


def main() -> None:
    asyncio.run(ClientProcess(Plan(**read_whole(Path(sys.argv[1])))).run())


if __name__ == "__main__":
    main()
