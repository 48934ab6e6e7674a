"""The worlds that the tests of this folder run in."""

from collections.abc import Iterator

import pytest

from tests.unit.actors.world import DEADLINE_SECONDS, MemoryWorld, SocketWorld, World


@pytest.fixture(params=[MemoryWorld, SocketWorld], ids=["memory", "sockets"])
def world(request: pytest.FixtureRequest) -> Iterator[World]:
    """Each test that takes this runs over both transports."""
    made: World = request.param()
    yield made
    made.close()


@pytest.fixture
def sockets() -> Iterator[SocketWorld]:
    made = SocketWorld()
    yield made
    made.close()


@pytest.fixture
def memory() -> MemoryWorld:
    return MemoryWorld()


@pytest.fixture(autouse=True)
def _patient_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """Tests count turns. So a turn must do the same, however late a publisher's thread gets a processor."""
    monkeypatch.setattr("actors.publisher.PATIENCE_SECONDS", DEADLINE_SECONDS)
