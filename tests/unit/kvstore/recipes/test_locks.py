"""Locks with readers and writers: who holds them together, who waits for whom, and how many wake."""

import pytest

from kvstore.client import HeldByAnother
from kvstore.recipes import ReadLock, WriteLock


def keys(client):
    """Of the lock, in the order in which they were created."""
    return [item.key for item in client.prefix("/lock/", sort_by="create").items]


@pytest.fixture
def client(either):
    return either.client()


def test_readers_hold_it_together_and_a_writer_alone(either, client):
    reading = ReadLock(client, "/lock/", wait_seconds=0)
    writing = WriteLock(client, "/lock", wait_seconds=0, reentrant=False)
    first, second = either.do(reading.acquire), either.do(reading.acquire)
    assert first.key.startswith(b"/lock/read/") and first.token < second.token
    with pytest.raises(HeldByAnother, match=r"^/lock is held by another"):
        either.do(writing.acquire)
    either.do(first.release)
    either.do(second.release)
    with either.holding(writing) as held:
        assert held.key.startswith(b"/lock/write/") and held.token > second.token
        for other in (reading, writing):
            with pytest.raises(HeldByAnother):
                either.do(other.acquire)
    with either.holding(reading):
        pass
