"""The gateway: from a client's frame to the Propose that replication gets, and from Applied to the reply."""

from __future__ import annotations

import time
from pathlib import Path

from actors import Actor, Address
from bench.layers.codec import TIMEOUT_MILLISECONDS, results_of
from bench.layers.sample_puts import bodies
from bench.layers.timing import Laps, Layer
from kvstore.gateway.connected_nodes import Announce
from kvstore.gateway.gateway_actor import CLIENT_PORT, GatewayActor
from kvstore.protocol import WRITE, encode_request
from raft.actor_messages import Applied, Propose, RoleChanged

CONNECTION = b"\x00conn"


class Surroundings:
    """Replaces the gateway's System, without sockets. Keeps what the gateway sends. Owned by one `laps`."""

    node = "n1"

    def __init__(self) -> None:
        self.proposed: list[Propose] = []
        self.replies = 0

    def now(self) -> float:
        return time.monotonic()

    def flush(self, actor: Actor) -> None:
        actor._outbox.clear()

    def send_frame(self, port: str, connection: bytes, payload: bytes) -> None:
        self.replies += 1

    def publish(self, port: str, parts: list[bytes]) -> None: ...

    def hand_over(self, sender: Actor, name: str, message: object) -> None:
        if isinstance(message, Propose):
            self.proposed.append(message)

    def give_way(self) -> None: ...

    def stay_awake(self) -> None: ...

    def connect_peer(self, node: str, endpoint: str, storage_id: int = 0) -> None: ...

    def disconnect_peer(self, node: str) -> None: ...

    def storage_of(self, node: str) -> int:
        return 0

    def refused_storage_of(self, node: str) -> int:
        return 0

    def reaches(self, node: str) -> bool:
        return True


class Edge:
    """The gateway of a leader, run by hand. Owned by one `laps`."""

    def __init__(self) -> None:
        self.around = Surroundings()
        where = Announce("tcp://127.0.0.1:1", "tcp://127.0.0.1:2", "tcp://127.0.0.1:3", 1)
        self._gateway = GatewayActor(announce=where, storage_id=1, about={}, vitals=dict)
        self._gateway.join(self.around)
        self._replication = Address(self.around.node, "replication")
        self._gateway.on_start()
        self.hear(RoleChanged("leader", 1, self.around.node))

    def take_in(self, frame: bytes) -> None:
        """Runs a turn with one frame."""
        self._gateway.receive_frames(CLIENT_PORT, [(CONNECTION, frame)])
        self.around.flush(self._gateway)

    def hear(self, message: object) -> None:
        """Runs a turn with one message."""
        self._gateway.receive([(self._replication, message)])
        self.around.flush(self._gateway)

    def answers(self, results: bytes) -> list[Applied]:
        """Returns the applier's answers to all proposals since the last call."""
        proposed, self.around.proposed = self.around.proposed, []
        found = []
        for message in proposed:
            slices = [
                (ticket, 0, count, results)
                for ticket, count in zip(message.tickets, message.counts, strict=True)
            ]
            found.append(Applied(slices))
        return found


def frames_of(count: int, calls: int) -> list[bytes]:
    packed = bodies(1, count)
    return [
        encode_request(WRITE, 1 + call * count, TIMEOUT_MILLISECONDS, packed, 1 + (call - 1) * count)
        for call in range(1, calls + 1)
    ]


def requests(count: int) -> Layer:
    def laps(_: Path, calls: int) -> Laps:
        edge, results, frames = Edge(), results_of(count), frames_of(count, calls)

        def lap() -> None:
            for frame in frames:
                edge.take_in(frame)

        while True:
            yield lap
            assert len(edge.around.proposed) == calls, f"{len(edge.around.proposed)} of {calls} proposed"
            for message in edge.answers(results):
                edge.hear(message)

    return Layer(f"edge request of {count}", 10_000, laps, count)


def replies(count: int) -> Layer:
    def laps(_: Path, calls: int) -> Laps:
        edge, results, frames = Edge(), results_of(count), frames_of(count, calls)
        while True:
            for frame in frames:
                edge.take_in(frame)
            answers, before = edge.answers(results), edge.around.replies

            def lap(answers: list[Applied] = answers) -> None:
                for message in answers:
                    edge.hear(message)

            yield lap
            assert edge.around.replies - before == calls, f"{edge.around.replies - before} replies"

    return Layer(f"edge reply of {count}", 10_000, laps, count)


LAYERS = [*(requests(count) for count in (1, 32)), *(replies(count) for count in (1, 32))]
