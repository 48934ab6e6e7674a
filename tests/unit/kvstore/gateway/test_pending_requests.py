"""The frames that wait at a gateway: each is known by its ticket, and together they are bounded."""

import pytest

from kvstore.gateway import pending_requests
from kvstore.gateway.pending_requests import PendingFrame, PendingFrames


def frame(count: int, size_bytes: int, expires_at: float = 1.0) -> PendingFrame:
    return PendingFrame(b"client", 1, count, count, size_bytes, expires_at, True)


def test_requests_and_bytes_are_bounded_and_come_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending_requests, "MAX_REQUESTS", 5)
    monkeypatch.setattr(pending_requests, "MAX_BYTES", 100)
    pending = PendingFrames()
    assert not pending and pending.has_room_for(frame(5, 100))
    first = pending.add(frame(3, 10))
    assert pending.has_room_for(frame(2, 90))
    assert not pending.has_room_for(frame(3, 1)) and not pending.has_room_for(frame(1, 91))
    second = pending.add(frame(2, 90))
    assert pending.request_count == 5 and not pending.has_room_for(frame(1, 0))
    assert pending.remove(first) == frame(3, 10) and pending.remove(first) is None
    assert pending.has_room_for(frame(3, 10)) and not pending.has_room_for(frame(3, 11))
    assert [ticket for ticket, _ in pending.all()] == [second] and pending.get(first) is None
    assert pending.remove(second) is not None
    assert not pending and pending.has_room_for(frame(5, 100))


def test_tickets_are_never_used_twice_and_the_overdue_are_found() -> None:
    pending = PendingFrames()
    early = pending.add(frame(1, 1, expires_at=1.0))
    late = pending.add(frame(1, 1, expires_at=2.0))
    assert pending.overdue(0.9) == [] and pending.overdue(1.0) == [early]
    pending.remove(late)
    assert pending.add(frame(1, 1)) not in (early, late)
