"""A forwarding proposer by itself. The test is its replication, its applier and its peers."""

from raft.actor_messages import MembershipChanged, RoleChanged
from raft.core.membership import Configuration
from raft.proposer.forwarded_changes import ChangeForwarder
from tests.unit.raft.lone_actor import Surroundings

RUN = b"this run"
REPEAT_SECONDS = 0.5


class LoneProposer(Surroundings):
    """That of the node a, whose cluster also has b and c. Its clock does not begin at 0."""

    def __init__(self, leader_id: str | None = "b") -> None:
        self.ended: list[object] = []
        hooks = dict.fromkeys(("on_role", "on_members", "on_fenced"), lambda _: None)
        super().__init__(ChangeForwarder(RUN, REPEAT_SECONDS, on_end=self.ended.append, version=7, **hooks))
        self.seconds = 100.0
        self.start()
        self.tell(MembershipChanged(1, Configuration("abc").encode(), True, False))
        self.follow(leader_id)

    def follow(self, leader_id: str | None) -> None:
        self.tell(RoleChanged("leader" if leader_id == self.node else "follower", 1, leader_id))

    def at(self, seconds: float) -> None:
        """Sets the clock, and wakes the actor if it has asked for that."""
        self.seconds = seconds
        if self.actor._deadline <= seconds:
            self.wait()

    def sent_to(self, node: str, kind: type) -> list:
        """As take(), and all of them must be for the proposer of that node."""
        assert {to for to, message in self.happened if type(message) is kind} <= {(node, "gateway")}
        return self.take(kind)
