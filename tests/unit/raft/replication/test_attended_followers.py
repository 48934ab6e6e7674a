"""A leader tells a follower of commits at once if somebody watches or reads there."""

from raft.actor_messages import ApplierAttended
from raft.core import Core
from raft.core.messages import AppendEntries, AppendResponse, FollowerAttended
from raft.core.raft_config import RaftConfig
from tests.unit.raft.core.cores import settled_leader
from tests.unit.raft.core.network import drain
from tests.unit.raft.replication.replication_node import Node, append


def told(core: Core) -> list[tuple[str, int, int]]:
    """Whom the leader sends an append now, with how many entries, and which commit index."""
    return [
        (to, len(message.batch.entries), message.commit_index)
        for to, message in drain(core).messages
        if isinstance(message, AppendEntries)
    ]


def leader(config: RaftConfig | None = None) -> Core:
    """Somebody watches at c."""
    core = settled_leader(config=config)
    core.step("c", FollowerAttended(1, True))
    core.propose([b"x"])
    assert told(core) == [("b", 1, 1), ("c", 1, 1)]
    return core


def test_it_hears_of_a_commit_as_soon_as_no_entry_is_under_way() -> None:
    core = leader()
    core.propose([b"y"])
    assert told(core) == [("b", 1, 1), ("c", 1, 1)]
    core.step("b", AppendResponse(1, 2))
    assert told(core) == [], "the next commit comes soon"
    core.step("b", AppendResponse(1, 3))
    assert told(core) == [("c", 0, 3)]
    assert told(core) == []


def test_it_hears_no_sooner_than_others_when_nobody_watches_there_any_more() -> None:
    core = leader()
    core.step("c", FollowerAttended(1, False))
    core.step("b", AppendResponse(1, 2))
    assert told(core) == []


def news(node: Node) -> list[tuple[str, bool]]:
    happened = [each for each in node.world.happened if isinstance(each, tuple)]
    node.world.happened.clear()
    return [(to.node, each.is_attended) for to, each in happened if isinstance(each, FollowerAttended)]


def test_a_follower_tells_each_leader_once() -> None:
    node = Node()
    node.hear("b", append(1, 1))
    node.hear("a", ApplierAttended(False))
    assert news(node) == [], "a leader expects nobody there"
    node.hear("a", ApplierAttended(True))
    node.hear("b", append(1, 1, prev=(1, 1)))
    assert news(node) == [("b", True)]
    node.hear("c", append(2, 2, prev=(2, 1)))
    assert news(node) == [("c", True)]
    node.hear("a", ApplierAttended(False))
    assert news(node) == [("c", False)]


def test_a_follower_tells_again_what_may_have_been_lost_with_the_connection() -> None:
    node = Node()
    node.hear("b", append(1, 1))
    node.hear("a", ApplierAttended(True))
    news(node)
    node.world.actor.peer_found("c")
    node.world.actor.flush()
    assert news(node) == []
    node.world.actor.peer_found("b")
    node.world.actor.flush()
    assert news(node) == [("b", True)]
