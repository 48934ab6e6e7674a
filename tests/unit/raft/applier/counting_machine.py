"""A state machine that counts, and an announcer, for tests of the applier."""

from collections.abc import Iterator, Sequence

from raft.actor_messages import Committed
from raft.core.membership import Configuration
from raft.state_machine import Frame


class Counting:
    """Answers each command with its index, and each read with how much was applied."""

    def __init__(self) -> None:
        self.applied: list[tuple[int, bytes | None]] = []
        self.restorers: list[CountingRestorer] = []

    def apply(self, first_index: int, bodies: Sequence[bytes | None]) -> list[bytes | None]:
        entries = list(enumerate(bodies, first_index))
        self.applied += entries
        return [None if body is None else b"<%d>" % index for index, body in entries]

    def query(self, bodies: Sequence[bytes]) -> list[bytes]:
        return [body + b"@%d" % len(self.applied) for body in bodies]

    def snapshot(self) -> Iterator[bytes]:
        return iter([b"%d," % index for index, _ in self.applied])

    def restorer(self) -> CountingRestorer:
        return CountingRestorer(self)

    def status(self) -> dict[str, object]:
        return {"machine": "counting"}


class CountingRestorer:
    """Keeps what it is fed, and in which slices."""

    def __init__(self, machine: Counting) -> None:
        self._machine = machine
        self.slices: list[bytes] = []
        machine.restorers.append(self)

    def feed(self, data: bytes) -> None:
        self.slices.append(data)

    def finish(self) -> None:
        indexes = b"".join(self.slices).split(b",")[:-1]
        self._machine.applied = [(int(index), b"restored") for index in indexes]


class Speaking:
    """An announcer that says what it was asked."""

    def subscribed(self, frames: Sequence[bytes]) -> list[Frame]:
        return [[b"subscribed", *frames]]

    def announcements(self) -> list[Frame]:
        return [[b"announcements"]]

    def heartbeats(self, now_seconds: float) -> list[Frame]:
        return [[b"heartbeat", b"%g" % now_seconds]]

    def cut_off(self) -> list[Frame]:
        return [[b"cut off"]]

    def role_changed(self, role: str, term: int, leader_id: str | None) -> list[Frame]:
        return [[b"role", role.encode()]]

    def members_changed(self, configuration: Configuration) -> list[Frame]:
        return [[b"members", *(name.encode() for name in sorted(configuration.members))]]

    def health_changed(self, term: int, silent: Sequence[str]) -> list[Frame]:
        return [[b"silent", *(name.encode() for name in silent)]]


def committed(first_index: int, *bodies: bytes | None) -> Committed:
    return Committed(first_index, list(bodies), [])
