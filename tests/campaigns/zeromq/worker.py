"""`python -m tests.campaigns.zeromq.worker DIRECTORY ROLE`: uses the page's code, and prints notes in JSON.

The directory has that code as `page.py`. `worker.mjs` has the same roles for Node.js.
"""

from __future__ import annotations

import importlib
import itertools
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from tests.campaigns.zeromq.judge import COUNTER, FENCED, FOLLOWED, LOCK

VALUE_BYTES = 400  # more than any packet of a handshake, so that a fault can hold up just the puts
COMPACT_SECONDS = 15


def note(kind, **fields):
    os.write(1, json.dumps({"kind": kind, **fields}).encode() + b"\n")


def outcome(page, call, *arguments, **fields):
    try:
        call(*arguments, **fields)
    except page.Failed as error:
        return error.args[0]
    return "ok"


def turns(directory):
    for number in itertools.takewhile(lambda _: not (directory / "stop").exists(), itertools.count(1)):
        yield number
        time.sleep(0.2)


def count(page, directory):
    for _ in turns(directory):
        note("increment", outcome=outcome(page, page.increment, COUNTER))


def write(page, directory):
    def write_key(key, call):
        for number in turns(directory):
            result = outcome(page, call, key=key, value=str(number).ljust(VALUE_BYTES))
            note("write", key=key, number=number, outcome=result, node=page.NODES[0])

    put = partial(page.request, "put")
    calls = {"put": put, "ensure": getattr(page, "ensure", put)}  # the page of 0.8 has no `ensure`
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
            note("work", token=token, at=time.monotonic())
            done.wait(0.1)

    (thread := threading.Thread(target=tick)).start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def hold(page, directory):
    def put(key, token):
        fields = {"key": FENCED, "value": str(token), "if_key": key, "if_mod_revision": token}
        note("fenced", outcome=outcome(page, page.request, "put", **fields))
        time.sleep(0.2)

    while True:
        with page.lock(LOCK) as (key, token), working(token):
            for _ in range(5):
                put(key, token)
            while (directory / "stay-python").exists():
                note("stay", token=token)
                put(key, token)
        put(key, token)  # too late, on purpose


def follow(page, directory):
    """The page's `follow` only prints, and leaves out the revision of its list. So this listens in."""
    read_all = page.read_all

    def listed(prefix):
        items, revision = read_all(prefix)
        note("list", revision=revision, items={each["key"]: each["value"].strip() for each in items})
        return items, revision

    def printed(first, *words, **_):
        if first in ("put", "delete"):
            note(first, key=words[0], value=words[1].strip())

    page.read_all, page.print = listed, printed
    page.follow(FOLLOWED)


def command(page, directory):
    """Runs under `assent lock`."""
    with working(int(os.environ["ASSENT_LOCK_TOKEN"])):
        time.sleep(0.5)


def record(page, directory):
    """Notes the true history, by the binary protocol. Compacts it, so that a cut off follower must list."""
    from kvstore.client import Client  # the other roles start without the library
    from kvstore.errors import AssentError

    old, due = 1, time.monotonic()
    with Client(page.NODES, timeout_seconds=120) as client:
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
    roles[sys.argv[2]](importlib.import_module("page"), Path(sys.argv[1]))
