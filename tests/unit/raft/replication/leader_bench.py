"""A replication actor that leads, whose peers and neighbours a test plays."""

from actors import Actor, Address, Codec, ManualClock, MemoryNetwork, System
from raft import Configuration, Core, RaftConfig
from raft.actor_messages import Campaign
from raft.core.messages import AppendResponse, PreVoteResponse, VoteResponse
from raft.message_tags import register_messages
from raft.replication.replication_actor import ReplicationActor
from raft.storage import MemoryStorage


class Listener(Actor):
    """Stands in for one of the other actors and keeps what it is told."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name
        self.heard: list[object] = []

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        self.heard += [message for _, message in batch]

    def told(self, kind: type) -> list[object]:
        return [message for message in self.heard if type(message) is kind]


class Bench:
    """A replication actor that leads in term 1, with its no-op at index 1 committed; b and c are played."""

    def __init__(self) -> None:
        codec = Codec()
        register_messages(codec)
        storage = MemoryStorage()
        core = Core("a", Configuration(["a", "b", "c"]), storage.load(), RaftConfig(max_append_entries=5))
        self.actor = ReplicationActor(core, storage)
        self.gateway, self.applier = Listener("gateway"), Listener("applier")
        self.system = System("a", MemoryNetwork().transport(), ManualClock(), codec, incarnation=1)
        for actor in (self.gateway, self.actor, self.applier, Listener("election")):
            self.system.add(actor)
        self.system.start()
        self.hear("a", Campaign(0))
        self.hear("b", PreVoteResponse(1, True))
        self.hear("b", VoteResponse(1, True))
        self.hear("b", AppendResponse(1, 1))

    def hear(self, node: str, message: object) -> None:
        self.actor.receive([(Address(node, "replication"), message)])
        self.actor.flush()
        self.system.turn()
