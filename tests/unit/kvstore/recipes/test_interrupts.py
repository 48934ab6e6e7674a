"""An exception at the beginning or the end of a block, as from a signal's handler, leaves nothing held."""

import asyncio
import gc
import sys
from functools import partial
from itertools import count
from pathlib import Path

import pytest

import kvstore
from kvstore.client import AsyncClient, Client
from kvstore.recipes import Jobs, Partitioner, Queue, Registry, Schedule, Semaphore
from tests.harness.waiting import wait_for
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS

PACKAGE = Path(kvstore.__file__).parent
SOURCES = tuple(
    str(PACKAGE / each) for each in ("client/locks", "client/aio/locks", "client/blocking/locks", "recipes")
)
OPTIONS = {"ttl_seconds": 3600}  # so only the client can end a lease


class Interrupt(BaseException):
    pass


class Interrupter:
    """Raises where a function of the locks or recipes begins, in each `with` of it at another place."""

    def __init__(self):
        self.tried, self.has_raised = set(), True

    def __enter__(self):
        self.has_raised, self._block = False, sys._getframe(1)
        gc.disable()  # or the interrupt may hit a generator of an earlier block, as that is collected
        sys.setprofile(self._on_event)

    def __exit__(self, kind, *_):
        sys.setprofile(None)
        gc.enable()
        return kind is Interrupt

    def _on_event(self, frame, event, _):
        code, outer = frame.f_code, frame.f_back
        # No function can guard its own first instruction, and a generator's resumption is no beginning.
        if event != "call" or outer is self._block or not code.co_filename.startswith(SOURCES):
            return
        if code.co_name in ("<genexpr>", "tell_dropped") or frame.f_lineno > code.co_firstlineno + 1:
            return
        place = code, outer.f_code, outer.f_lasti
        while outer is not None and outer is not self._block:
            outer = outer.f_back
        if outer is not None and place not in self.tried:
            self.tried.add(place)
            self.has_raised = True
            raise Interrupt


def shared(recipe):
    return lambda: recipe


def jobs(client, other):
    Queue(other, "/it").put(*["mail"] * 100)
    return Queue(client, "/it", **OPTIONS).take


def runs(client, other):
    def claim(names=count()):  # noqa: B008
        name = f"/it/{next(names)}"
        Schedule(other, name, "@yearly").claim()
        Jobs(other, "/it").run_now(name)
        return Schedule(client, name, "@yearly", **OPTIONS).claim()

    return claim


# Each returns a function that gives the object of the next block.
KINDS = {
    "lock": lambda client, _: shared(client.lock("/it", wait_seconds=WAIT_SECONDS, **OPTIONS)),
    "hold": lambda client, _: client.lock("/it", wait_seconds=WAIT_SECONDS, **OPTIONS).acquire,
    "semaphore": lambda client, _: shared(Semaphore(client, "/it", 1, wait_seconds=WAIT_SECONDS, **OPTIONS)),
    "share": lambda client, _: Partitioner(client, "/it", 2, **OPTIONS).join,
    "registration": lambda client, _: partial(Registry(client, "/it", **OPTIONS).register, "web", "h:80"),
    "job": jobs,
    "run": runs,
}


def is_free(client):
    return not any(item.lease for item in client.prefix("/it/"))


@pytest.mark.parametrize("kind", KINDS)
def test_an_interrupted_block_holds_nothing(client, kind):
    make, interrupter = KINDS[kind](client, client), Interrupter()
    while interrupter.has_raised:
        block = make()
        with interrupter, block:
            pass
        wait_for(lambda: is_free(client))
    assert len(interrupter.tried) > 3


@pytest.mark.parametrize("kind", KINDS)
def test_an_interrupted_async_block_holds_nothing(cluster, client, kind):
    async def main():
        async with AsyncClient(cluster.endpoints) as own:
            make, interrupter = KINDS[kind](own, client), Interrupter()
            while interrupter.has_raised:
                if asyncio.iscoroutine(block := make()):
                    block = await block
                with interrupter:
                    async with block:
                        pass
                await asyncio.to_thread(wait_for, lambda: is_free(client))
            assert len(interrupter.tried) > 3

    asyncio.run(main())


@pytest.mark.parametrize("inner", ["lock", "hold"])
@pytest.mark.parametrize("make", [Client.lock, partial(Semaphore, size=1)], ids=["lock", "semaphore"])
def test_an_interrupted_inner_block_leaves_the_outer_one_its_hold(client, make, inner):
    lock, interrupter = make(client, "/it", reentrant=True, **OPTIONS), Interrupter()
    while interrupter.has_raised:
        with lock as held:
            with interrupter, lock if inner == "lock" else held:
                pass
            assert held.remaining() and client.txn().when(held.is_held()).commit()
        assert is_free(client)


def test_a_refused_block_leaves_the_hold_to_the_thread_that_has_entered_it(client):
    with client.lock("/it").acquire() as held:
        with pytest.raises(RuntimeError, match="another thread"):
            asyncio.run(asyncio.to_thread(held.__enter__))
        assert held.remaining() > 0
