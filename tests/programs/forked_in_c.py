"""a worker of uWSGI, or any child that is forked in C"""

import asyncio
import atexit
import ctypes
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

from kvstore.client import AsyncClient, Client
from kvstore.recipes import Cache, Registry

client, awaited = Client(timeout_seconds=20), AsyncClient(timeout_seconds=20)
client.put("/config/colour", "old")
cache = Cache(client, "/config").start()
lock = client.lock("/lock").acquire()
registration = Registry(client, "/services").register("web", "parent")


async def read_colour():
    return (await awaited.get("/config/colour")).value


def with_threads():
    with ThreadPoolExecutor(8) as threads:
        return set(threads.map(lambda _: client.get("/config/colour").value, range(8))) == {b"new"}


def leaves_the_lock():
    lock.__exit__(None)
    return lock.remaining() == 0


FIRST_USES = [
    lambda: cache.wait_for(lambda each: each["colour"] == b"new", timeout_seconds=20),
    lambda: asyncio.run(read_colour()) == b"new",
    lambda: client.close() is None,
    lambda: not registration.is_registered,
    lambda: True,
    with_threads,
    leaves_the_lock,
]


def in_child(use):
    """The child is woken when the colour has changed, and ends in the orderly way."""
    reader, writer = os.pipe()
    client.put("/config/colour", "old")
    cache.catch_up()
    # uWSGI forks while it holds the interpreter's lock, as PyDLL does. A thread that waits for that lock
    # would be handed it in the child, where the thread is gone.
    interval = sys.getswitchinterval()
    sys.setswitchinterval(600)
    child = ctypes.PyDLL(None).fork()
    if not child:
        signal.alarm(50)
        os.read(reader, 1)
        is_right = use()
        atexit._run_exitfuncs()
        os._exit(not is_right)
    sys.setswitchinterval(interval)
    client.put("/config/colour", "new")
    os.write(writer, b"!")
    return os.waitpid(child, 0)[1]


assert asyncio.run(read_colour()) == b"old"
assert [in_child(use) for use in FIRST_USES] == [0] * len(FIRST_USES)
assert client.get(lock.key) and client.get("/services/web/parent")
lock.release()
