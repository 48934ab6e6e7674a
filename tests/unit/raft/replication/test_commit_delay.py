"""A follower applies committed entries in batches while nobody reads or watches on it. No other node does."""

from raft.actor_messages import ApplierAttended, ApplierBehind, Campaign, Committed
from raft.core.messages import Heartbeat, PreVoteResponse, VoteResponse
from raft.core.ready import Role
from raft.replication.commit_notice_delay import APPLY_DELAY_SECONDS, MAX_APPLY_DELAY_ENTRIES
from tests.unit.raft.replication.replication_node import Node, append


def follower(*, is_attended: bool = False) -> Node:
    """It has one entry more than may wait to be applied; none is committed."""
    node = Node()
    node.hear("b", append(1, *[1] * (MAX_APPLY_DELAY_ENTRIES + 1)))
    node.hear("a", ApplierAttended(is_attended))
    return node


def commit(node: Node, index: int) -> list[tuple[int, int]]:
    """What the applier is given when the leader commits up to `index`: (first index, count) of each."""
    node.hear("b", Heartbeat(1, index, 1))
    return handed_out(node)


def handed_out(node: Node) -> list[tuple[int, int]]:
    return [(message.first_index, len(message.bodies)) for message in node.world.take(Committed)]


def wait(node: Node, seconds: float) -> None:
    until = node.world.seconds + seconds
    while (deadline := node.world.actor._deadline) is not None and deadline <= until:
        node.world.wait()
    node.world.seconds = until


def test_a_follower_applies_together_what_is_committed_one_by_one() -> None:
    node = follower()
    for index in (1, 2, 3):
        assert commit(node, index) == []
        wait(node, APPLY_DELAY_SECONDS / 4)
    assert handed_out(node) == []
    wait(node, APPLY_DELAY_SECONDS / 4)
    assert handed_out(node) == [(1, 3)]
    assert commit(node, 4) == []  # and then it begins anew
    wait(node, APPLY_DELAY_SECONDS)
    assert handed_out(node) == [(4, 1)]


def test_entries_do_not_wait_longer_because_more_come_with_heartbeats() -> None:
    node = follower()
    assert commit(node, 1) == []
    for number in range(4):
        node.hear("b", Heartbeat(1, 1, 2 + number), append(1, 1, prev=(node.core.last_index, 1)))
        wait(node, APPLY_DELAY_SECONDS / 4)
    assert handed_out(node) == [(1, 1)]


def test_entries_wait_only_until_there_are_enough_for_a_batch() -> None:
    node = follower()
    assert commit(node, MAX_APPLY_DELAY_ENTRIES) == []
    assert commit(node, MAX_APPLY_DELAY_ENTRIES + 1) == [(1, MAX_APPLY_DELAY_ENTRIES + 1)]


def test_entries_are_applied_at_once_where_somebody_reads_or_watches() -> None:
    node = follower(is_attended=True)
    assert commit(node, 1) == [(1, 1)]


def test_entries_that_wait_are_applied_as_soon_as_somebody_reads_or_watches() -> None:
    node = follower()
    assert commit(node, 2) == []
    node.hear("a", ApplierAttended(True))
    assert handed_out(node) == [(1, 2)]


def test_entries_are_applied_at_once_until_the_applier_says_that_nobody_reads_or_watches() -> None:
    node = Node()
    node.hear("b", append(1, 1, 1))
    assert commit(node, 1) == [(1, 1)]


def test_a_new_leader_applies_what_waited_and_applies_at_once_from_then_on() -> None:
    node = follower()
    assert commit(node, 2) == []
    node.hear("a", Campaign(1))
    assert handed_out(node) == [(1, 2)]  # it may have to answer soon
    node.hear("b", PreVoteResponse(2, True))
    node.hear("b", VoteResponse(2, True))
    assert node.core.role is Role.LEADER
    for is_attended in (True, False):  # its applier may not have asked for a while, either
        node.hear("a", ApplierAttended(is_attended))
        assert node.core.apply_delay_entries == 0


def test_an_applier_that_is_behind_is_not_woken_for_entries_that_wait() -> None:
    node = follower()
    assert commit(node, 2) == []
    node.hear("a", ApplierBehind(True))
    for _ in range(3):
        wait(node, APPLY_DELAY_SECONDS)
        assert handed_out(node) == []
    node.hear("a", ApplierBehind(False))
    assert handed_out(node) == [(1, 2)]
