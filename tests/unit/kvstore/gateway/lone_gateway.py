"""A gateway by itself, whose clients and neighbours a test plays."""

from typing import Any

import msgpack

from kvstore import protocol
from kvstore.base import codes
from kvstore.gateway.auth.allowed_public_keys import KnownKeys
from kvstore.gateway.clients.connections import CLIENT_PORT
from kvstore.protocol import Refusal, Results
from raft import Configuration
from raft.actor_messages import MembershipChanged, RoleChanged
from tests.harness.fake_dependencies import lone_gateway
from tests.unit.raft.lone_actor import Surroundings

WEB = 12  # the number of a user's key
KNOWN = KnownKeys(9, [(WEB, "web/host-a", bytes(32))], [(11, "web")], [11])
MEMBERS = MembershipChanged(1, Configuration({"a", "b"}).encode(), True, False)
LEADS, FOLLOWS = RoleChanged("leader", 3, "a"), RoleChanged("follower", 4, "b")
OK = msgpack.packb((codes.OK, 7))


class NotingGuard:
    """Keeps what it is told."""

    def __init__(self) -> None:
        self.told: list[KnownKeys | str] = []

    def follow_users(self, known: KnownKeys) -> None:
        self.told.append(known)

    def note_current(self) -> None:
        self.told.append("current")


class Node:
    """A leader's gateway by itself. Its clients are named by the number of their key."""

    def __init__(self, *, known: KnownKeys | None = KNOWN, has_guard: bool = True) -> None:
        self.guard = NotingGuard()
        gateway = lone_gateway(guard=self.guard if has_guard else None)
        self.around = Surroundings(gateway)
        self.around.start()
        self.around.tell(MEMBERS, LEADS, *([known] if known else []))
        self.around.happened.clear()

    def ask(self, number: int, kind: int, *bodies: bytes) -> None:
        connection = number.to_bytes(8, "big") + (5).to_bytes(8, "big") + b"client"
        frame = protocol.encode_request(kind, 1, 1000, bodies)
        self.around.actor.receive_frames(CLIENT_PORT, [(connection, frame)])
        self.around.end_turn()

    def sent(self, kind: type[Any]) -> Any:
        """The only message of this kind that left since the last call."""
        [message] = self.around.take(kind)
        return message

    def answers(self) -> list[Any]:
        """What clients were answered since the last call: results, or the code of a refusal."""
        happened = [each for each in self.around.happened if each[0] == CLIENT_PORT]
        self.around.happened.clear()
        found: list[Any] = []
        for _, _, payload in happened:
            reply = protocol.decode_reply(payload)
            if isinstance(reply, Refusal):
                found.append(reply.code)
            else:
                assert isinstance(reply, Results)
                found += protocol.split_results(reply.blob, reply.request_count)
        return found
