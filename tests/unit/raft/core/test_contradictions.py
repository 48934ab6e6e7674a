"""A follower that has committed entries 1 to 4 meets a leader that lacks some of them."""

import pytest

from raft.core.messages import (
    AppendEntries,
    InstallSnapshot,
    ReadIndexRequest,
    ReadIndexResponse,
    RequestVote,
)
from tests.unit.raft.core.network import batch, drain, make_core, outgoing


def follower():
    core = make_core(log=[1, 1, 2, 2], commit_index=4)
    core.step("b", AppendEntries(3, 2, 1, 0, batch(3, [])))
    drain(core)
    return core


def snapshot(index, term):
    return InstallSnapshot(3, index, term, b"{}", 0, 1, 0, b"", 0).with_data(b"x")


@pytest.mark.parametrize(
    "message",
    [
        AppendEntries(3, 2, 1, 0, batch(3, [3])),
        AppendEntries(3, 3, 3, 0, batch(4, [])),
        AppendEntries(3, 4, 1, 0, batch(5, [3])),
        AppendEntries(3, 9, 1, 0, batch(10, [3])),
        snapshot(3, 3),
        snapshot(9, 1),
    ],
)
def test_it_neither_acknowledges_nor_votes_and_keeps_its_log(message):
    core = follower()
    core.step("b", message)
    core.step("c", RequestVote(9, 99, 8))
    ready = drain(core)
    assert ready.dispute and not ready.messages and not ready.messages_after_sync
    assert (core.last_index, core.log.last_term) == (4, 2)


@pytest.mark.parametrize(("read_index", "is_granted"), [(3, False), (4, False), (5, True)])
def test_it_serves_no_read_from_entries_that_the_leader_lacks(read_index, is_granted):
    core = follower()
    core.read_index(7)
    [request] = outgoing(drain(core), ReadIndexRequest)
    core.step("b", ReadIndexResponse(3, request.context, read_index))
    assert bool(drain(core).reads) is is_granted is not core.is_withdrawn
