"""`python -m tests.lab.campaigns.zeromq.worker DIRECTORY ROLE`: uses the example, and prints notes in JSON.

The directory has a copy of examples/plain_zeromq.py. `worker.mjs` has the same roles for Node.js.
"""

import importlib
import itertools
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.lab.campaigns.zeromq.judge import COUNTER, FENCED, FOLLOWED, LOCK
from tests.lab.notes import note
lazy from kvstore.client import Client
lazy from kvstore.errors import AssentError

VALUE_BYTES = 400  # more than any packet of a handshake, so that a fault can hold up just the puts
COMPACT_SECONDS = 15


def outcome(plain, call, *arguments, **fields):
    try:
        call(*arguments, **fields)
    except plain.Failed as error:
        return error.args[0]
    return "ok"


def turns(directory):
    for number in itertools.takewhile(lambda _: not (directory / "stop").exists(), itertools.count(1)):
        yield number
        time.sleep(0.2)


def count(plain, directory):
    def increment():
        old = plain.request("get", key=COUNTER)
        value = str(int(old["value"] or 0) + 1)
        plain.write("put", key=COUNTER, value=value, if_mod_revision=old["mod_revision"])

    for _ in turns(directory):
        note("increment", outcome=outcome(plain, increment))


def write(plain, directory):
    def write_key(key, call):
        for number in turns(directory):
            result = outcome(plain, call, key=key, value=str(number).ljust(VALUE_BYTES))
            note("write", key=key, number=number, outcome=result, node=plain.NODES[0])

    def put(**fields):
        plain.write("put", **fields)

    def txn(**fields):
        plain.write("txn", then=[{"op": "put", **fields}])

    calls = {"put": put, "txn": txn}
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write_key, f"{FOLLOWED}python/{name}", call) for name, call in calls.items()]
        for each in writers:
            each.result()


@contextmanager
def working(token):
    """Notes that the holder is in its block, even while it waits for an answer."""
    done = threading.Event()

    def tick():
        while not done.is_set():
            note("work", token=token)
            done.wait(0.1)

    (thread := threading.Thread(target=tick)).start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def hold(plain, directory):
    def put(key, token):
        fields = {"key": FENCED, "value": str(token), "if_key": key, "if_mod_revision": token}
        note("fenced", outcome=outcome(plain, plain.write, "put", **fields))
        time.sleep(0.2)

    while True:
        with plain.lock(LOCK) as (key, token), working(token):
            for _ in range(5):
                put(key, token)
            while (directory / "stay-python").exists():
                note("stay", token=token)
                put(key, token)
        put(key, token)  # too late, on purpose


def follow(plain, directory):
    for change in plain.follow(FOLLOWED):
        if change["type"] == "list":
            items = {each["key"]: each["value"].strip() for each in change["items"]}
            note("list", revision=change["revision"], items=items)
        else:
            note(change["type"], key=change["key"], value=change["value"].strip())


def command(plain, directory):
    """Runs under `assent lock`."""
    with working(int(os.environ["ASSENT_LOCK_TOKEN"])):
        time.sleep(0.5)


def record(plain, directory):
    """Notes the true history, by the binary protocol. Compacts it, so that a cut off follower must list."""
    old, due = 1, time.monotonic()
    with Client(plain.NODES, timeout_seconds=120) as client:
        for batch in client.watch(FOLLOWED, prefix=True, start_revision=1):
            for event in batch.events:
                fields = {"key": event.key.decode(), "value": event.value.decode().strip()}
                note("delete" if event.is_delete else "put", revision=event.mod_revision, **fields)
            if time.monotonic() > due:
                with suppress(AssentError):  # the judge notices if no compaction succeeds
                    client.compact(old)
                old, due = batch.revision, time.monotonic() + COMPACT_SECONDS


if __name__ == "__main__":
    sys.path.append(sys.argv[1])
    roles = {each.__name__: each for each in (write, count, hold, follow, command, record)}
    roles[sys.argv[2]](importlib.import_module("plain_zeromq"), Path(sys.argv[1]))
