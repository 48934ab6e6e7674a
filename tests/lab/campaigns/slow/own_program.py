"""`python -m tests.lab.campaigns.slow.own_program PLAN.json`: a program with `Client` or `AsyncClient`, or
many.

The lab's workers write, watch and contend for locks. The workers here add what is held from start to end.
"""

import asyncio
import math
import os
import signal
import socket
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random
from typing import Any

import psutil

from kvstore.recipes import Queue
from tests.lab.campaigns.slow.judge import CROWD, SETTLED
from tests.lab.campaigns.slow.plan import BASE, LOOK_SECONDS, Plan, log_if_late
from tests.lab.faces import AsyncFace, BlockingFace, Face
from tests.lab.workers import Follower, Holder, Owner, Room, Worker, Writer

CLAIM_SECONDS = 1.0
BETWEEN_WATCHES_SECONDS = 0.5


class Keeper(Owner):
    """Keeps what it takes until the trial ends. After a loss, it takes another."""

    @property
    def _ttl_seconds(self) -> float:
        return self._room.ttls_seconds[0]

    def _note_hold(self, kind: str, name: bytes, token: int, called: float) -> int:
        fields = {"kind": kind, "name": name, "token": token, "called": called}
        return self._room.notebook.begin("hold", acquired=time.monotonic(), **fields)

    async def _keep(self, number: int, owned: Any, seconds: float = math.inf) -> bool:
        """Returns whether it is still held."""
        until = time.monotonic() + seconds
        while self._claim(number, owned):
            if not self._room.is_writing or time.monotonic() > until:
                self._room.notebook.add(number, "given_up", at=time.monotonic())
                return True
            await asyncio.sleep(CLAIM_SECONDS)
        return False


class LeaseKeeper(Keeper):
    async def _step(self) -> None:
        called, value = time.monotonic(), self._new_value()
        key = b"%s/leased/%s" % (self._room.base, value)
        if (lease := await self._ask("lease", key, lambda client: client.lease(self._ttl_seconds))) is None:
            return
        put = await self._ask("register", key, lambda client: client.put(key, value, lease=lease))
        if put is not None:
            await self._keep(self._note_hold("lease", key, lease.id, called), lease)
        lease.release()


class LockKeeper(Keeper):
    async def _step(self) -> None:
        called, name = time.monotonic(), b"%s/lock/%s" % (self._room.base, self._new_value())
        made: list[Any] = []

        def acquire(client: Any) -> Any:
            made.append(client.lock(name, ttl_seconds=self._ttl_seconds))
            return made[0].acquire()

        if await self._ask("free lock", name, acquire) is not None:
            [lock] = made
            if await self._keep(self._note_hold("lock", name, lock.token, called), lock):
                await self._ask("unlock", name, lambda _: lock.release())


class JobKeeper(Keeper):
    """Has one long job, from a queue of its own."""

    job_seconds = math.inf

    def _queue_name(self) -> bytes:
        return b"/jobs/%s" % self._new_value()

    async def _step(self) -> None:
        called, name = time.monotonic(), self._queue_name()

        def queue(client: Any) -> Any:
            return Queue(client, name, ttl_seconds=self._ttl_seconds)

        if await self._ask("add job", name, lambda client: queue(client).put("work")) is None:
            return
        if (job := await self._ask("take", name, lambda client: queue(client).take())) is not None:
            number = self._note_hold("job", b"%s/%s" % (name, job.id.encode()), job.token, called)
            if await self._keep(number, job, self.job_seconds):
                await self._ask("finish job", name, lambda _: job.done())


class JobWorker(JobKeeper):
    """Adds short jobs to a queue that all programs share, and takes as many."""

    job_seconds = 0.5

    def _queue_name(self) -> bytes:
        return b"/jobs/shared"


class Member(Keeper):
    """One of a crowd: it follows its settings, and registers under a lease. Its key lies outside the base."""

    _watch: Any = None

    async def _step(self) -> None:
        called, key = time.monotonic(), b"/crowd/members/%s" % self.name.encode()
        if (lease := await self._ask("lease", key, lambda client: client.lease(self._ttl_seconds))) is None:
            return
        put = await self._ask("register", key, lambda client: client.put(key, "here", lease=lease))
        if put is not None and self._watch is None:
            self._watch = await self._ask(
                "watch", key, lambda client: client.watch("/crowd/all/", prefix=True)
            )
        if put is not None and self._watch is not None:
            await self._keep(self._note_hold("lease", key, lease.id, called), lease)
        lease.release()


class Watcher(Follower):
    async def _pause(self) -> None:
        """Is short, because the judge counts the time between two watches as a delay of their events."""
        await asyncio.sleep(self._random.uniform(0, BETWEEN_WATCHES_SECONDS))


def break_connections() -> None:
    """Ends each TCP connection of this process, as a firewall or a load balancer does that restarts."""
    for connection in psutil.Process().net_connections("tcp"):
        with suppress(OSError), socket.socket(fileno=os.dup(connection.fd)) as opened:
            opened.shutdown(socket.SHUT_RDWR)


async def work(worker: Worker, room: Room) -> None:
    try:
        await worker.run()
    except Exception:
        room.notebook.begin("defect", what=f"{worker.name}: {traceback.format_exc()}")


async def watch_own_loop() -> None:
    while True:
        due = time.monotonic() + LOOK_SECONDS
        await asyncio.sleep(LOOK_SECONDS)
        log_if_late(due)


async def main(plan: Plan) -> None:
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, break_connections)
    watching = asyncio.create_task(watch_own_loop())
    patience, pool = plan.patience_seconds, ThreadPoolExecutor(32)
    room = Room(plan.notebook(), BASE.encode(), plan.first_revision, plan.pause_seconds, [patience], math.inf)
    usual = [Writer, Holder, LeaseKeeper, LockKeeper, JobKeeper, JobWorker, Watcher, Watcher]
    kinds: list[Any] = {CROWD: [Member], SETTLED: [LockKeeper]}.get(plan.kind, usual)
    writers: list[asyncio.Task[None]] = []
    followers: list[asyncio.Task[None]] = []
    for client in range(plan.clients):
        face: Face
        if plan.kind == "blocking":
            face = BlockingFace(plan.endpoints, pool, timeout_seconds=patience)
        else:
            face = AsyncFace(plan.endpoints, timeout_seconds=patience)
        for number, kind in enumerate(kinds, client * len(kinds)):
            name = f"{plan.name}.{number}"
            worker = kind(face, room, name, Random(f"{plan.seed} {name}"))
            (followers if kind is Watcher else writers).append(asyncio.create_task(work(worker, room)))
        await asyncio.sleep(0)
    await asyncio.to_thread(plan.wait_for_order, "stop")
    room.is_writing = False
    await asyncio.gather(*writers)
    plan.answer("written")
    room.last_revision = await asyncio.to_thread(plan.wait_for_order, "last_revision")
    await asyncio.gather(*followers)
    plan.answer("heard")
    await watching


if __name__ == "__main__":
    asyncio.run(main(Plan.given()))
