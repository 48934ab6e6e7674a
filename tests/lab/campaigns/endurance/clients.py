"""`python -m tests.lab.campaigns.endurance.clients PLAN.json`: a process of busy clients, or one of idle
clients.

Each use of the product has a thread and a client of its own. It is a generator, which yields when it has made
its calls, and is resumed after a pause. The process never ends by itself.
"""

import asyncio
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Final

import zmq

from kvstore.client import AssentError, AsyncClient, Client, Compacted, QuotaExceeded
from kvstore.client.engine.wire import sockets
from kvstore.recipes import Cache, Counter, Queue, QueueEmpty, RateLimit, Schedule, Semaphore
from tests.lab.campaigns.endurance.journal import DONE, OWED, Journal
from tests.lab.campaigns.endurance.outsiders import USER, Browser, EtcdClient
from tests.lab.campaigns.endurance.times import CALL_SECONDS, LEASE_SECONDS, Times
from tests.lab.files import read_whole
from tests.lab.processes import CLIENT_PORT

KEYS: Final = f"{USER}.key"
KEPT_PATH: Final = "/app/kept"
QUOTA_PATH: Final = "/app/small"
QUOTA_BYTES: Final = 64 << 10
BEAT: Final = "/app/beat"  # busy clients write it all the time
BUSY_PAUSE_SECONDS: Final = 2.0
DUE_SECONDS: Final = 3


@dataclass(frozen=True, slots=True)
class Plan:
    name: str
    addresses: list[str]  # of the nodes, or of their load balancer
    journal: str
    minutes: float
    is_idle: bool
    is_planted: bool
    is_far: bool  # it reaches only the load balancer, which has the client port and no other

    @property
    def uses(self) -> list[Use]:
        return [use for use in (IDLE if self.is_idle else BUSY) if not (self.is_far and use in (etcd, web))]

    @property
    def callers(self) -> list[str]:
        return [f"{self.name}/{use.__name__}" for use in self.uses]


Use = Callable[[Plan, Journal], Iterator[None]]


def connect() -> Client:
    return Client(keys=KEYS, timeout_seconds=CALL_SECONDS)


def meet_all(client: Client, plan: Plan) -> None:
    """Connects to each node that runs, so that the client loses a connection whichever node fails next."""
    for address in plan.addresses:
        with suppress(AssentError):
            client.status(f"tcp://{address}:{CLIENT_PORT}", timeout_seconds=2)


def keys(plan: Plan, journal: Journal) -> Iterator[None]:
    client, key = connect(), f"/app/keys/{plan.name}"
    for number in count():
        with journal.call("put and get"):
            client.put(key, str(number))
            assert client.get(key).value == b"%d" % number
            if plan.is_idle:
                meet_all(client, plan)
            else:
                client.put(BEAT, os.urandom(250).hex())
        yield


def closing(plan: Plan, journal: Journal) -> Iterator[None]:
    while True:
        client = connect()
        with journal.call("the first put"):
            client.put(f"/app/closing/{plan.name}", "")
            meet_all(client, plan)
        yield
        with journal.call("close()"):
            client.close()


def watching(plan: Plan, journal: Journal) -> Iterator[None]:
    """Nobody reads the watch during a pause. Then it must give each version of the key once."""
    client, watch, version = connect(), None, 0
    while True:
        with journal.call("reading a watch"):
            watch = watch or client.watch(BEAT)
            revision = client.put(BEAT, "").revision
            try:
                while watch.revision < revision:
                    batch = watch.next(CALL_SECONDS)
                    assert batch is not None, f"the watch stays at {watch.revision}, before {revision}"
                    for event in batch.events:
                        former, version = version, event.version
                        assert former in (0, version - 1), f"version {version} came after {former}"
            except Compacted:  # the pause was longer than the history
                watch, version = None, 0
            if plan.is_idle:
                meet_all(client, plan)
        yield


def stopped_loop(plan: Plan, journal: Journal) -> Iterator[None]:
    """A client for asyncio whose loop stands still during a pause."""
    loop = asyncio.new_event_loop()
    yield from _awaiting(plan, journal, loop.run_until_complete)


def running_loop(plan: Plan, journal: Journal) -> Iterator[None]:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    yield from _awaiting(plan, journal, lambda work: asyncio.run_coroutine_threadsafe(work, loop).result())


def _awaiting(plan: Plan, journal: Journal, run: Callable[..., None]) -> Iterator[None]:
    client, key = AsyncClient(keys=KEYS, timeout_seconds=CALL_SECONDS), f"/app/keys/{journal.who}"

    async def work(value: bytes) -> None:
        await client.put(key, value)
        assert (await client.get(key)).value == value

    for number in count():
        with journal.call("put and get"):
            run(work(b"%d" % number))
        yield


def lock(plan: Plan, journal: Journal) -> Iterator[None]:
    """Only the lock keeps two clients from counting to the same number."""
    client = connect()
    while True:
        with journal.call("a turn under a lock"):
            with client.lock("/app/lock", ttl_seconds=LEASE_SECONDS, wait_seconds=CALL_SECONDS):
                found = client.get("/app/turns")
                turn = int(found.value) + 1 if found else 1
                client.put("/app/turns", str(turn))
            journal.note(DONE, f"turn {turn}")
        yield


def queue(plan: Plan, journal: Journal) -> Iterator[None]:
    jobs = Queue(connect(), "/app/queue", ttl_seconds=LEASE_SECONDS)
    for number in count():
        with journal.call("putting a job"):
            jobs.put(name := f"job {plan.name}-{number}", delay_seconds=number % 2)
            journal.note(OWED, name)
        for _ in range(2):
            with journal.call("taking a job"), suppress(QueueEmpty):
                job = jobs.take(wait_seconds=0)
                job.done()
                journal.note(DONE, job.value.decode())
        yield


def recipes(plan: Plan, journal: Journal) -> Iterator[None]:
    """The limits and expiring keys get new names, so memory stays flat only if the cluster deletes them."""
    client = connect()
    numbers = Counter(client, "/app/numbers")
    slots = Semaphore(client, "/app/slots", 2, ttl_seconds=LEASE_SECONDS, wait_seconds=CALL_SECONDS)
    for number in count():
        with journal.call("counting in a slot"), slots:
            journal.note(DONE, f"number {numbers.add()}")
        with journal.call("a turn of a rate limit"):
            limit = RateLimit(client, f"/app/limits/{plan.name}-{number // 3}", 3, seconds=1)
            assert limit.acquire(wait_seconds=CALL_SECONDS)
        with journal.call("a put with a TTL"):
            client.put(f"/app/codes/{plan.name}-{number}", "", ttl_seconds=LEASE_SECONDS)
        yield


def cache(plan: Plan, journal: Journal) -> Iterator[None]:
    client = connect()
    settings = Cache(client, "/app/settings")
    with journal.call("starting a cache"):
        settings.start()
    for number in count():
        with journal.call("a change of a cache"):
            client.put(f"/app/settings/{plan.name}", value := b"%d" % number)
            settings.catch_up()
            assert settings[plan.name] == value
        yield


def schedule(plan: Plan, journal: Journal) -> Iterator[None]:
    with journal.call("starting a schedule"):
        due = Schedule(connect(), "/app/jobs/tick", DUE_SECONDS, ttl_seconds=LEASE_SECONDS)
        due.start(lambda run: journal.note(DONE, f"run {run.due.isoformat()}"))
    while True:
        with journal.call("asking a schedule"):
            due.seconds_to_next()
        yield


def kept_path(plan: Plan, journal: Journal) -> Iterator[None]:
    client, key = connect(), f"{KEPT_PATH}/{plan.name}"
    for number in count():
        with journal.call("undoing a delete"):
            client.put(key, value := b"%d" % number, message="set")
            client.history.undo(client.delete(key).revision)
            assert client.get(key).value == value
        yield


def quota(plan: Plan, journal: Journal) -> Iterator[None]:
    client, key = connect(), f"{QUOTA_PATH}/{plan.name}"
    for number in count():
        with journal.call("a put below a quota"):
            client.put(key, str(number))
        if number % 20 == 0:
            with journal.call("a put beyond a quota"), suppress(QuotaExceeded):
                client.put(key, bytes(QUOTA_BYTES))
                raise AssertionError("the put was accepted")
        yield


def etcd(plan: Plan, journal: Journal) -> Iterator[None]:
    client = EtcdClient(plan.addresses)
    for number in count():
        with journal.call("calls of etcd"):
            client.use(f"/app/etcd/{plan.name}".encode(), b"%d" % number)
        yield


def web(plan: Plan, journal: Journal) -> Iterator[None]:
    browser = Browser(plan.addresses)
    while True:
        with journal.call("a page of the web UI"):
            browser.use()
        yield


BUSY: Final = (
    keys,
    watching,
    running_loop,
    lock,
    queue,
    recipes,
    cache,
    schedule,
    kept_path,
    quota,
    etcd,
    web,
)
# They wake one after the other. Those that meet all nodes are spread, so that one sleeps through each outage.
IDLE: Final = (keys, stopped_loop, lock, web, closing, running_loop, queue, watching, cache, etcd, kept_path)


def plant_fault(times: Times) -> None:
    """Lets libzmq connect again by itself, as in release 0.3. Its pauses shrink with the campaign."""
    assert sockets._OPTIONS[zmq.RECONNECT_IVL] > 1000, "the fault no longer fits the code"
    sockets._OPTIONS[zmq.RECONNECT_IVL] = times.count(20, least=1)
    sockets._OPTIONS[zmq.RECONNECT_IVL_MAX] = times.count(250, least=1)


def _carry_on(use: Use, plan: Plan, first_seconds: float, pause_seconds: float) -> None:
    try:
        for number, _ in enumerate(use(plan, Journal(Path(plan.journal), f"{plan.name}/{use.__name__}"))):
            time.sleep(pause_seconds if number else first_seconds)
    finally:  # a defect of the campaign, which sees this process end
        traceback.print_exc()
        os._exit(1)


def main() -> None:
    plan = Plan(**read_whole(Path(sys.argv[1])))
    times = Times(plan.minutes)
    if plan.is_planted:
        plant_fault(times)
    uses, seconds = plan.uses, times.sleep_seconds if plan.is_idle else BUSY_PAUSE_SECONDS
    for place, use in enumerate(uses, 1):
        threading.Thread(target=_carry_on, args=(use, plan, seconds * place / len(uses), seconds)).start()
    threading.Event().wait()


if __name__ == "__main__":
    main()
