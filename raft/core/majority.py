"""Majorities of one set of voters.

A node outside the set never counts. An empty set has no majority.
"""

from collections.abc import Collection, Mapping
from enum import Enum
from itertools import repeat

from raft.core.entries import NodeId


class VoteResult(Enum):
    PENDING = "pending"
    WON = "won"
    LOST = "lost"


def majority(voter_count: int) -> int:
    """The smallest number of voters for which any two groups share a member."""
    return voter_count // 2 + 1


def has_majority(voters: Collection[NodeId], nodes: Collection[NodeId]) -> bool:
    return sum(node in nodes for node in voters) >= majority(len(voters))


def could_found_twin(listed: Collection[NodeId], voters: Collection[NodeId]) -> bool:
    """Would the voters keep their majority without some majority of a list of first members?

    On empty directories, that part of the list would found a second cluster while the first one serves.
    """
    lost_voters = majority(len(listed)) - sum(node not in voters for node in listed)
    return bool(listed) and len(voters) - max(0, lost_voters) >= majority(len(voters))


def majority_value(voters: Collection[NodeId], values: Mapping[NodeId, int]) -> int:
    """The largest value that a majority of the voters has reached; a voter without a value has 0."""
    if not voters:
        return 0
    reached = sorted(map(values.get, voters, repeat(0)))
    return reached[(len(reached) - 1) // 2]  # this value and the larger ones are a majority


def vote_result(
    voters: Collection[NodeId], granted: Collection[NodeId], denied: Collection[NodeId]
) -> VoteResult:
    """Won with a majority of grants; lost once a majority is out of reach (Raft §5.2)."""
    if has_majority(voters, granted):
        return VoteResult.WON
    still_possible = [node for node in voters if node not in denied]
    return VoteResult.PENDING if has_majority(voters, still_possible) else VoteResult.LOST
