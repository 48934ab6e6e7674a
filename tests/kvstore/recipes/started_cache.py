"""Starts a cache in either face, and waits until it has caught up."""

from __future__ import annotations

from contextlib import contextmanager

from kvstore.recipes import Cache
from tests.kvstore.recipes.faces import WAIT_SECONDS


@contextmanager
def started(face, *arguments, client=None, **options):
    """A cache as both faces start and close it."""
    following = Cache(client or face.client(), *arguments, **options)
    assert face.do(following.start) is following
    try:
        yield following
    finally:
        face.do(following.close)


def read(face, following, method, *arguments):
    """Reads it where its program does: in the event loop, for asyncio."""
    return face.do(getattr(following, method), *arguments)


def caught_up(face, following):
    assert face.do(following.catch_up, timeout_seconds=WAIT_SECONDS)
    return read(face, following, "copy")
