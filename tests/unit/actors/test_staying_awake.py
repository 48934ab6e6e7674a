"""A wait that begins awake: it looks out for a moment before it sleeps, once, and keeps its timeout."""

import pytest

from actors import zeromq_transport
from actors.zeromq_transport import ZeroMqTransport


class Descriptors:
    """In place of what waits for them; the first ring comes with that look."""

    def __init__(self, rings_at: int) -> None:
        self.looks: list[float | None] = []  # the timeout of each, in milliseconds
        self._rings_at = rings_at

    def poll(self, timeout_ms: float | None) -> list[tuple[int, int]]:
        self.looks.append(timeout_ms)
        return [(0, 1)] if len(self.looks) == self._rings_at else []


def looks(rings_at: int, *, awake: bool, timeout_seconds: float | None = 1.0) -> list[float | None]:
    transport = ZeroMqTransport()
    try:
        descriptors = Descriptors(rings_at)
        transport._poller = descriptors  # type: ignore[assignment]
        transport._callbacks[0] = lambda: None
        if awake:
            transport.stay_awake()
        transport.wait(timeout_seconds)
        return descriptors.looks
    finally:
        transport.close()


def test_what_comes_soon_finds_the_loop_awake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        zeromq_transport, "_AWAKE_SECONDS", 60.0
    )  # however long this machine takes for three looks
    assert looks(3, awake=True) == [0, 0, 0]
    assert looks(3, awake=False) == [1000.0]


def test_what_does_not_come_is_waited_for_during_the_rest_of_the_timeout() -> None:
    *first, last = looks(0, awake=True)
    assert (
        first
        and set(first) == {0}
        and last == pytest.approx(1000.0 * (1.0 - zeromq_transport._AWAKE_SECONDS))
    )
    assert looks(0, awake=True, timeout_seconds=0.0001)[-1] == 0.0
    assert looks(0, awake=True, timeout_seconds=None)[-1] is None


def test_who_must_not_wait_looks_once() -> None:
    assert looks(0, awake=True, timeout_seconds=0.0) == [0.0]


def test_it_is_for_one_wait() -> None:
    transport = ZeroMqTransport()
    try:
        transport.stay_awake()
        transport.wake()
        transport.wait(5.0)
        assert not transport._stays_awake and zeromq_transport._AWAKE_SECONDS < 0.001
    finally:
        transport.close()
