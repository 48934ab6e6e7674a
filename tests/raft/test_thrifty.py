"""A leader that is thrifty: whom no commit needs is sent entries together, and never for long not at all."""

from __future__ import annotations

import pytest

from raft.actor_messages import HeartbeatDue, Propose, Read
from raft.core import Core
from raft.core.messages import AppendEntries, AppendResponse, Heartbeat, HeartbeatResponse, ReadIndexRequest
from raft.core.raft_config import RaftConfig
from raft.replication.commit_notice_delay import ASK_DELAY_SECONDS, TELL_DELAY_SECONDS
from tests.raft.cores import settled_leader
from tests.raft.network import drain, outgoing
from tests.raft.test_replication_turns import Node

THRIFTY = RaftConfig(thrifty_entries=3)


def leader(voters: str = "abc") -> Core:
    """That has just committed an entry with the first of its followers, and with none of the others."""
    core = settled_leader(voters, config=THRIFTY)
    assert told(core) == {peer: [2] for peer in core.progress}
    core.step("b", AppendResponse(1, 2))
    if len(voters) > 3:
        core.step("c", AppendResponse(1, 2))
    assert core.commit_index == 2 and not outgoing(drain(core), AppendEntries)
    return core


def told(core: Core) -> dict[str, list[int]]:
    """Who is sent which entries when there is one more."""
    core.propose([b"x"])
    return sent(core)


def sent(core: Core) -> dict[str, list[int]]:
    return {
        to: [*range(message.batch.first_index, message.batch.last_index + 1)]
        for to, message in drain(core).messages
        if isinstance(message, AppendEntries)
    }


def test_a_follower_without_whom_entries_commit_gets_them_together() -> None:
    core = leader()
    core.step("c", AppendResponse(1, 2))  # it has all, but was the later one
    for index in (3, 4, 5):
        assert told(core) == {"b": [index]}
        core.step("b", AppendResponse(1, index))
        assert core.commit_index == index
    assert told(core) == {"b": [6], "c": [3, 4, 5, 6]}


def test_many_entries_go_to_all_at_once() -> None:
    core = leader()
    core.propose([b"x"] * 4)
    assert sent(core) == {"b": [3, 4, 5, 6], "c": [3, 4, 5, 6]}


def test_after_each_time_that_all_are_told_the_faster_one_is_chosen_anew() -> None:
    core = leader()
    core.tell_all()
    drain(core)
    assert told(core) == {"b": [3], "c": [3]}
    core.step("c", AppendResponse(1, 3))
    assert told(core) == {"c": [4]}


def test_as_many_are_told_at_once_as_a_commit_needs() -> None:
    core = leader("abcde")
    assert told(core) == {"b": [3], "c": [3]}
    core = leader("ab")
    assert told(core) == {"b": [3]}, "without it nothing commits"


def test_a_commit_waits_for_the_others_when_the_chosen_one_is_silent() -> None:
    core = leader()
    assert told(core) == {"b": [3]} and core.is_commit_untold()
    core.tell_all()
    assert sent(core) == {"c": [3]}
    core.step("c", AppendResponse(1, 3))
    assert core.commit_index == 3


def test_who_asks_for_a_read_gets_what_it_lacks_along_with_the_answer() -> None:
    """Whether its request comes before or behind what commits without it."""
    core = leader()
    core.step("c", ReadIndexRequest(1, 1))
    assert told(core) == {"b": [3]}
    core.step("b", AppendResponse(1, 3))
    drain(core)
    core.step("b", HeartbeatResponse(1, 1))
    assert sent(core) == {"c": [3]}


def test_who_is_to_take_over_is_spared_nothing() -> None:
    core = settled_leader(config=THRIFTY)
    core.step("c", HeartbeatResponse(1, 0, priority=2))
    for index in (2, 3):
        assert told(core) == {"b": [index], "c": [index]}
        core.step("b", AppendResponse(1, index))


def test_by_default_each_entry_goes_to_all_at_once() -> None:
    core = settled_leader()
    core.propose([b"x"])
    drain(core)
    core.step("b", AppendResponse(1, 2))
    assert told(core) == {"b": [3], "c": [3]}


def test_the_chosen_one_dies_and_the_other_is_told_before_long() -> None:
    """It takes no heartbeat, and no election."""
    node = Node(config=THRIFTY).lead()
    node.hear("a", Propose([1], [1], [b"x"]))
    node.hear("b", AppendResponse(1, 2))
    node.hear("c", AppendResponse(1, 2))
    node.world.happened.clear()
    node.hear("a", Propose([2], [1], [b"x"]))
    assert appends(node) == [("b", 3)]
    node.world.seconds += TELL_DELAY_SECONDS
    node.world.wait()
    assert ("c", 3) in appends(node)


def appends(node: Node) -> list[tuple[str, int]]:
    """Who was sent them since the last call, and up to which entry."""
    happened = [each for each in node.world.happened if isinstance(each, tuple)]
    node.world.happened.clear()
    return [(to.node, each.batch.last_index) for to, each in happened if isinstance(each, AppendEntries)]


def test_reads_do_not_put_off_what_a_follower_was_spared() -> None:
    """Their heartbeats tell nothing of entries. The chosen one dies, and somebody reads without a pause."""
    node = Node(config=THRIFTY).lead()
    node.hear("a", Propose([1], [1], [b"x"]))
    node.hear("b", AppendResponse(1, 2))
    node.hear("c", AppendResponse(1, 2))
    node.hear("a", Propose([2], [1], [b"x"]))
    node.world.happened.clear()
    for turn in range(1, 9):
        node.world.seconds += TELL_DELAY_SECONDS / 4
        node.hear("a", Read([10 + turn], [1], [b"q"]))
        node.hear("c", HeartbeatResponse(1, turn))
        if node.world.actor._deadline <= node.world.seconds:
            node.world.wait()
    assert ("c", 3) in appends(node)


def asked(core: Core) -> list[str]:
    """Who is to confirm the next read."""
    core.read_index(core.next_read_number())
    return receivers(core)


def receivers(core: Core) -> list[str]:
    return [to for to, message in drain(core).messages if isinstance(message, Heartbeat)]


def test_no_more_peers_confirm_a_read_than_a_quorum_needs() -> None:
    core = leader()
    assert asked(core) == ["b"], "the one that is sent each entry at once"
    core.step("b", HeartbeatResponse(1, 1))
    assert len(drain(core).reads) == 1
    assert asked(leader("abcde")) == ["b", "c"]
    assert asked(settled_leader()) == ["b", "c"], "on machines of their own all are asked"


def test_while_entries_are_under_way_all_peers_are_asked() -> None:
    core = leader()
    core.propose([b"x"])
    assert asked(core) == ["b", "c"]


def test_a_read_waits_for_the_others_when_the_chosen_one_is_silent() -> None:
    core = leader()
    core.tell_all()  # now both are sent each entry
    drain(core)
    assert asked(core) == ["b"] and core.spared_round == 1
    core.ask_all()
    assert receivers(core) == ["b", "c"] and core.spared_round == 0
    core.step("c", HeartbeatResponse(1, 1))
    assert len(drain(core).reads) == 1
    assert asked(core) == ["c"], "it answered the last round"


def test_the_chosen_one_dies_and_the_other_confirms_reads_before_long() -> None:
    node = Node(config=THRIFTY).lead()
    node.hear("a", Read([1], [1], [b"q"]))
    node.world.happened.clear()
    node.world.seconds += ASK_DELAY_SECONDS
    node.world.wait()
    beats = [
        each[0].node
        for each in node.world.happened
        if isinstance(each, tuple) and isinstance(each[1], Heartbeat)
    ]
    assert beats == ["b", "c"]


def test_a_leader_stays_awake_for_a_lone_request_and_for_nothing_else(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node, awake = Node(config=THRIFTY).lead(), []
    monkeypatch.setattr(node.world, "stay_awake", lambda: awake.append(node.core.last_index))
    node.hear("a", HeartbeatDue(1))
    assert awake == []
    node.hear("a", Propose([1], [1], [b"x"]))
    assert awake == [2]
    node.hear("b", AppendResponse(1, 2))
    node.hear("a", Propose([2], [3], [b"x"] * 3))
    assert awake == [2], "who has more to do is soon busy again"
    node.hear("b", AppendResponse(1, 5))
    node.hear("a", Read([3], [1], [b"q"]))
    assert awake == [2, 5]
    node.hear("a", Read([4, 5], [1, 1], [b"q"] * 2))
    assert awake == [2, 5]
    others = Node().lead()
    monkeypatch.setattr(others.world, "stay_awake", lambda: awake.append(0))
    others.hear("a", Propose([1], [1], [b"x"]))
    assert awake == [2, 5], "on a machine of its own nobody knows when an answer comes"
