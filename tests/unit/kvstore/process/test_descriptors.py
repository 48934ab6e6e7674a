"""How many connections a node takes under which limit of open files."""

import logging
import resource

import pytest

from kvstore.node.node import KEPT_DESCRIPTORS, LIMITS, NODE_DESCRIPTORS, within_open_files

NO_HARD_LIMIT = resource.RLIM_INFINITY


class System:
    """Its limits of open files, and what it refuses."""

    def __init__(self, soft: int, hard: int, most: int = 1 << 20) -> None:
        self.limits = (soft, hard)
        self.most = most

    def get(self, _kind: int) -> tuple[int, int]:
        return self.limits

    def set(self, _kind: int, limits: tuple[int, int]) -> None:
        if limits[0] > self.most:
            raise ValueError("not allowed to raise maximum limit")
        self.limits = limits


@pytest.mark.parametrize(
    ("system", "soft", "connections"),
    [
        (System(1024, 1 << 20), (1 << 20) - KEPT_DESCRIPTORS, 16_384),
        (System(1024, 20_000), 19_968, 7936),
        (System(1024, 10_400), 10_368, 4096),
        (System(1024, 4096), 4064, 1574),
        (System(1024, 1024), 992, 345),
        (System(64, 64), 32, 6),
        (System(256, NO_HARD_LIMIT, 10_240), 10_208, 4032),  # as on macOS
        (System(1024, 20_000, 10_240), 1024, 358),  # one that refuses stays as it is
    ],
)
def test_clients_get_what_the_limit_leaves(
    system: System,
    soft: int,
    connections: int,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(resource, "getrlimit", system.get)
    monkeypatch.setattr(resource, "setrlimit", system.set)
    with caplog.at_level(logging.WARNING):
        limits = within_open_files(LIMITS)
    assert system.limits[0] == soft
    assert limits.client_connections == connections
    # A handshake with keys takes three round trips, and each may take 5 s.
    assert limits.client_handshake_seconds > 3 * 5
    assert limits.full_handshake_seconds == (5 if connections == LIMITS.client_connections else 2)
    assert len(caplog.records) == (connections < 4096 and system.limits[1] != NO_HARD_LIMIT)
    assert all("LimitNOFILE=" in record.getMessage() for record in caplog.records)
    if soft > 2 * NODE_DESCRIPTORS:
        assert 2 * (connections + limits.refused_connections) <= soft - NODE_DESCRIPTORS
