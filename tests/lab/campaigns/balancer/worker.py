"""`python -m tests.lab.campaigns.balancer.worker CLIENT DIRECTORY ADDRESS NAME`: a program behind the
balancer.

It holds a lock, writes rising numbers and follows a key, and prints notes in JSON. Its keys lie below the
name of the directory. It writes nothing while the file `idle` is there, and ends when `stop` is.
`worker.mjs` does the same for Node.js.
"""

import sys
import threading
import time
from pathlib import Path

from tests.lab.notes import note
lazy from examples import plain_zeromq as plain
lazy from kvstore.client import Client

PAUSE_SECONDS = 0.2
WRITE_SECONDS = 60


def turns(directory):
    while not (directory / "stop").exists():
        if not (directory / "idle").exists():
            yield
        time.sleep(PAUSE_SECONDS)


def work(directory, token, is_lost=lambda: False):
    while not is_lost():
        note("work", token=token)
        if (directory / "stop").exists():
            return
        time.sleep(PAUSE_SECONDS)
    note("lost")


def write(directory, key, put):
    """The numbers come from the clock, so that they also rise when the program is started again."""
    for _ in turns(directory):
        number = time.monotonic_ns() // 1_000_000
        note("write", key=key, number=number, outcome="outcome_unknown")
        put(key, str(number))
        note("write", key=key, number=number, outcome="ok")


def start(function, *arguments):
    (thread := threading.Thread(target=function, args=arguments, daemon=True)).start()
    return thread


def python(directory, address, base, name):

    def follow(batch):
        for event in batch.events:
            note("event", version=event.version)

    with Client([address], timeout_seconds=WRITE_SECONDS) as client:
        client.watch(f"{base}/tick", on_batch=follow)
        writer = start(write, directory, f"{base}/writes/{name}", client.put)
        with client.lock(f"{base}/locks/{name}") as held:
            work(directory, held.token, held.lost.is_set)
        writer.join()


def example(directory, address, base, name):

    def follow():
        for change in plain.follow(f"{base}/tick"):
            if change["type"] == "put":
                note("event", version=change["version"])

    def put(key, value):
        plain.write("put", plain.now() + WRITE_SECONDS, key=key, value=value)

    plain.NODES[:] = [address]
    start(follow)
    writer = start(write, directory, f"{base}/writes/{name}", put)
    with plain.lock(f"{base}/locks/{name}") as (_, token):  # ends the process if the lock is lost
        work(directory, token)
    writer.join()


if __name__ == "__main__":
    client, directory, address, name = sys.argv[1:]
    note("start")
    {"python": python, "example": example}[client](Path(directory), address, f"/{Path(directory).name}", name)
