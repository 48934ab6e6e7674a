"""a worker of uWSGI, or any child that is forked in C"""

import asyncio
import atexit
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

# The client gets no hook, as with a fork in C. A real one would now and then freeze the child: it copies the
# interpreter's lock while a thread of this program waits for it. The campaign `servers` tries uWSGI itself.
with patch("os.register_at_fork") as register:
    from kvstore.client import AsyncClient, Client, fork
    from kvstore.recipes import Cache, Registry
register.assert_any_call(after_in_child=fork._tell_child)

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
    child = os.fork()
    if not child:
        signal.alarm(50)
        os.read(reader, 1)
        is_right = use()
        atexit._run_exitfuncs()
        os._exit(not is_right)
    client.put("/config/colour", "new")
    os.write(writer, b"!")
    return os.waitpid(child, 0)[1]


assert asyncio.run(read_colour()) == b"old"
statuses = [in_child(use) for use in FIRST_USES]
assert statuses == [0] * len(FIRST_USES), statuses
assert client.get(lock.key) and client.get("/services/web/parent")
lock.release()
