"""Starts a cache with either client, and waits until it has caught up."""

from contextlib import contextmanager

from kvstore.recipes import Cache
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS


@contextmanager
def started(either, *arguments, client=None, **options):
    """A cache as both clients start and close it."""
    following = Cache(client or either.client(), *arguments, **options)
    assert either.do(following.start) is following
    try:
        yield following
    finally:
        either.do(following.close)


def read(either, following, method, *arguments):
    """Reads it where its program does: in the event loop, for asyncio."""
    return either.do(getattr(following, method), *arguments)


def caught_up(either, following):
    assert either.do(following.catch_up, timeout_seconds=WAIT_SECONDS)
    return read(either, following, "copy")
