"""Three nodes as a client sees them, without a client: what they answer, and a clock that tests move."""

from typing import Any

from kvstore.client import ClusterMismatch, NodeStatus, Unreachable

ENDPOINTS = tuple(f"tcp://127.0.0.1:700{number}" for number in (1, 2, 3))
START = 1_700_000_000.0  # Unix time


def status_of(number: int, leader: int | None = 1, term: int = 4) -> NodeStatus:
    """Of a node that knows the two others."""
    peers = {f"n{other}": ENDPOINTS[other - 1] for other in (1, 2, 3) if other != number}
    return NodeStatus(
        "c1", f"n{number}", "leader" if number == leader else "follower", term,
        f"n{leader}" if leader else None, None, 10, 10, 10, 7, ENDPOINTS[number - 1], "tcp://w", peers,
        "0.2.0", "4.3.5", "voter", dict.fromkeys(("n1", "n2", "n3"), "voter"), False, "tcp://p", "0" * 16,
        {}, None, {},
    )  # fmt: skip


class FakeNodes:
    """Stands for an AsyncClient. An endpoint that is missing in `statuses` does not answer."""

    lowlevel = None  # a recipe takes only a client that has it

    def __init__(self) -> None:
        self.now = 0.0
        self.statuses = {endpoint: status_of(number) for number, endpoint in enumerate(ENDPOINTS, 1)}
        self.series: dict[str, dict[str, Any]] = {}  # by endpoint
        self.strangers: set[str] = set()  # endpoints at which another cluster answers
        self.asked: list[str] = []  # for their status

    def unix_time(self) -> float:
        return START + self.now

    async def status(self, endpoint: str, *, timeout_seconds: float) -> NodeStatus:
        self.asked.append(endpoint)
        if endpoint in self.strangers:
            raise ClusterMismatch(endpoint, "c1", "c2")
        if endpoint not in self.statuses:
            raise Unreachable((endpoint,))
        return self.statuses[endpoint]

    async def metrics(self, endpoint: str, *, timeout_seconds: float) -> dict[str, Any]:
        if endpoint not in self.statuses:
            raise Unreachable((endpoint,))
        return self.series.get(endpoint, {})
