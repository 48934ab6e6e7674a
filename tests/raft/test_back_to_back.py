"""Nodes that share a machine stay awake for a client that calls without a pause, and not for batches."""

import pytest

from raft.actor_messages import HeartbeatDue, Propose, Read
from raft.core.messages import AppendResponse, Heartbeat, HeartbeatResponse
from raft.core.raft_config import RaftConfig
from raft.core.thrifty_leader import FEW
from raft.replication.back_to_back import LEAST_CALLS, MOST_GAP_SECONDS
from tests.raft.test_replication_turns import Node, append

THRIFTY = RaftConfig(thrifty_entries=3)
SHORT, LONG = MOST_GAP_SECONDS / 2, MOST_GAP_SECONDS * 2


def stays_awake(node, sender, message):
    awake = []
    node.world.stay_awake = lambda: awake.append(True)
    node.hear(sender, message)
    return bool(awake)


def put_on_leader(node, entries=1):
    node.hear("a", Propose([1], [entries], [b"x"] * entries))
    return stays_awake(node, "b", AppendResponse(1, node.core.last_index))


def get_on_leader(node, frames=1):
    node.hear("a", Read(list(range(frames)), [1] * frames, [b"q"] * frames))
    return stays_awake(node, "b", HeartbeatResponse(1, node.told(Heartbeat)[-1].round))


def put_on_follower(node, entries=1):
    last = node.core.last_index
    return stays_awake(node, "b", append(1, *[1] * entries, prev=(last, min(last, 1)), commit_index=last))


def get_on_follower(node):
    return stays_awake(node, "b", Heartbeat(1, 0, 1))


def node_for(call, config=THRIFTY):
    node = Node(config=config)
    return node.lead() if call in (put_on_leader, get_on_leader) else node


def awake_after(node, call, gaps, *arguments):
    found = []
    for gap in gaps:
        node.world.seconds += gap
        found.append(call(node, *arguments))
    return found


CALLS = [put_on_leader, get_on_leader, put_on_follower, get_on_follower]


@pytest.mark.parametrize("call", CALLS)
def test_a_node_stays_awake_after_some_calls_in_a_row_and_a_pause_ends_that(call):
    gaps = [LONG, *[SHORT] * (LEAST_CALLS + 1)]
    assert awake_after(node_for(call), call, gaps * 2) == ([False] * LEAST_CALLS + [True] * 2) * 2


@pytest.mark.parametrize("call", CALLS)
def test_a_node_on_a_machine_of_its_own_sleeps_between_calls(call):
    assert not any(awake_after(node_for(call, None), call, [SHORT] * 3 * LEAST_CALLS))


@pytest.mark.parametrize("call", [put_on_leader, put_on_follower, get_on_leader])
def test_batches_keep_nobody_awake(call):
    assert not any(awake_after(node_for(call), call, [SHORT] * 3 * LEAST_CALLS, FEW + 1))


def test_what_a_node_tells_itself_is_no_call():
    node = node_for(put_on_leader)
    assert not any(stays_awake(node, "a", HeartbeatDue(1)) for _ in range(3 * LEAST_CALLS))
