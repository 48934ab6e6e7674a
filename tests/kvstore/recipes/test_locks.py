"""Locks with readers and writers: who holds them together, who waits for whom, and how many wake."""

from __future__ import annotations

import pytest

from kvstore.client import HeldByAnother
from kvstore.recipes import ReadLock, WriteLock


def keys(client):
    """Of the lock, in the order in which they were created."""
    return [item.key for item in client.prefix("/lock/", sort_by="create").items]


@pytest.fixture
def client(face):
    return face.client()


def test_readers_hold_it_together_and_a_writer_alone(face, client):
    reading = ReadLock(client, "/lock/", wait_seconds=0)
    writing = WriteLock(client, "/lock", wait_seconds=0, reentrant=False)
    first, second = face.do(reading.acquire), face.do(reading.acquire)
    assert first.key.startswith(b"/lock/read/") and first.token < second.token
    with pytest.raises(HeldByAnother, match=r"^/lock is held by another"):
        face.do(writing.acquire)
    face.do(first.release)
    face.do(second.release)
    with face.holding(writing) as held:
        assert held.key.startswith(b"/lock/write/") and held.token > second.token
        for other in (reading, writing):
            with pytest.raises(HeldByAnother):
                face.do(other.acquire)
    with face.holding(reading):
        pass
