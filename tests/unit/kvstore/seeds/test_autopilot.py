"""Why a leader lets a node wait."""

import pytest

from kvstore.protocol.admin import join_address
from kvstore.seeds.autopilot import ClusterView, holds
from kvstore.seeds.hello import Hello, Hold, State
from raft import Configuration

MEMBERS = Configuration(
    "abc", addresses={name: join_address(f"tcp://{name}:1", at) for at, name in enumerate("abc", 1)}
)
FENCED = Hello("c", "tcp://c:1", State.FENCED, 7, 3, offered_id=9, asks=7, answers=("tcp://c:1",))


@pytest.mark.parametrize(
    ("changes", "hold"),
    [
        ({}, None),
        ({"asks": 0}, Hold.BUSY),
        ({"asks": 0, "answers": ()}, Hold.UNREACHED),
        ({"asks": 0, "no_repair": True}, Hold.OFF),
    ],
)
def test_only_a_node_with_no_repair_is_told_of_it(changes, hold):
    view = ClusterView(MEMBERS, 7, [FENCED._replace(**changes)], {"a", "b"}, set(), set(), set(), 10**6)
    assert holds(view).get("c") is hold
