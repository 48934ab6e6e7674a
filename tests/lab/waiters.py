"""Each kind of wait: how a rival holds it up, and how the waiter asks."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import Any, Final

from kvstore.client import Client
from kvstore.recipes import Barrier, DoubleBarrier, Queue, ReadLock, RoundNotBegun, Semaphore
from tests.unit.kvstore.recipes.either_client import in_thread

LONG_TTL: Final = 3600  # such a lease ends in a trial only if its client revokes it
WAITS: Final = {
    "lock": lambda client, name, ttl: client.lock(name, ttl_seconds=ttl).acquire(),
    "election": lambda client, name, ttl: client.election(name, ttl_seconds=ttl).campaign("me"),
    "reader": lambda client, name, ttl: ReadLock(client, name, ttl_seconds=ttl).acquire(),
    "semaphore": lambda client, name, ttl: Semaphore(client, name, 1, ttl_seconds=ttl).acquire(),
    "double barrier": lambda client, name, ttl: DoubleBarrier(client, name, 2, ttl_seconds=ttl).acquire(),
    "queue": lambda client, name, ttl: Queue(client, name, ttl_seconds=ttl).take(),
    "barrier": lambda client, name, _: Barrier(client, name).wait(),
}


@contextmanager
def held_up(kind: str, rival: Client, name: str, has_ended: Callable[[], bool] = bool) -> Iterator[None]:
    """A waiter of this kind gets its turn at the end of the block."""
    if kind == "queue":
        yield
        Queue(rival, name).put("awaited")
    elif kind == "double barrier":
        yield
        while not has_ended():
            with suppress(RoundNotBegun):
                return DoubleBarrier(rival, name, 2, ttl_seconds=LONG_TTL, wait_seconds=1).acquire().release()
    else:
        with WAITS["semaphore" if kind == "semaphore" else "lock"](rival, name, LONG_TTL):
            yield


def begin_in_block(block: Any, wait: Callable[..., Any], *arguments: Any) -> tuple[Any, Future]:
    """Lets a thread wait inside `with block`. Returns the block's hold, and a future of the wait alone."""
    entered, waiting = Future(), Future()

    def work() -> None:
        try:
            with block as held:
                entered.set_result(held)
                try:
                    waiting.set_result(wait(*arguments))
                except Exception as error:
                    waiting.set_exception(error)
        except Exception as error:
            if not entered.done():
                entered.set_exception(error)

    in_thread(work)
    return entered.result(), waiting


def leases_of(client: Any) -> list[int]:
    """Returns the leases that a client renews."""
    return [*client._keeper()._renewal._held]


def end_turn(turn: Any) -> Any:
    return None if turn is True else turn.done() if hasattr(turn, "done") else turn.release()
