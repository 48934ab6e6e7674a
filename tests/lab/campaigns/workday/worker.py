"""`worker.py threads|asyncio|take QUEUE` does what each job says, as the guides show it, until SIGTERM.

It prints the number and the attempt of each job that it begins. All that it logs is a fault.
"""

import asyncio
import json
import logging
import os
import signal
import sys
import threading
from contextlib import nullcontext, suppress

from assentd import AsyncClient, Client, Operation, Queue, QueueEmpty, RateLimit, Semaphore

KIND, NAME = sys.argv[1:]
SECONDS = float(os.environ.get("PATIENCE_SECONDS", 0))
TIMEOUT, TTL = ({"timeout_seconds": SECONDS}, {"ttl_seconds": SECONDS}) if SECONDS else ({}, {})


class Planned(Exception):
    """The failure that a job asks for."""


def say(line):
    os.write(1, f"{line}\n".encode())  # in one piece, beside other threads


def begin(job):
    order = json.loads(job.value)
    say(f"{order['number']} {job.attempt}")
    if job.attempt <= order["failures"]:
        raise Planned
    return order


def result(order):
    return Operation.put(f"/app/results/{order['number']}", "sent", ttl_seconds=order["ttl"])


def recipes(client):
    queue = Queue(client, NAME, max_attempts=5, max_seconds=300, **TTL)
    return queue, RateLimit(client, "/app/limit", 1000, seconds=1), Semaphore(client, "/app/slots", 4, **TTL)


def with_threads():
    def handle(job):
        order = begin(job)
        with limit if order["isLimited"] else nullcontext(), slots if order["needsSlot"] else nullcontext():
            if order["ttl"]:
                job.done(result(order))

    is_over = threading.Event()
    with suppress(KeyboardInterrupt), Client(**TIMEOUT) as client:
        queue, limit, slots = recipes(client)
        if KIND == "threads":
            signal.signal(signal.SIGTERM, signal.default_int_handler)
            with queue.work(handle, concurrency=8) as worker:
                say("ready")
                worker.wait()
        else:
            signal.signal(signal.SIGTERM, lambda *_: is_over.set())
            say("ready")
            while not is_over.is_set():
                with suppress(QueueEmpty, Planned), queue.take(wait_seconds=1) as job:
                    handle(job)


async def with_tasks():
    async def handle(job):
        order = begin(job)
        async with (
            limit if order["isLimited"] else nullcontext(),
            slots if order["needsSlot"] else nullcontext(),
        ):
            if order["ttl"]:
                await job.done(result(order))

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    async with AsyncClient(**TIMEOUT) as client:
        queue, limit, slots = recipes(client)
        async with queue.work(handle, concurrency=64) as worker:
            say("ready")
            await worker.wait()


# A patient run may be starved, and the client's warnings then tell of late answers.
logging.basicConfig(level=logging.ERROR if SECONDS else logging.WARNING)
logging.root.handlers[0].addFilter(lambda record: not record.exc_info or record.exc_info[0] is not Planned)
with suppress(asyncio.CancelledError):
    asyncio.run(with_tasks()) if KIND == "asyncio" else with_threads()
