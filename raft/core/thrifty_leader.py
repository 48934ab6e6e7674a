"""A thrifty leader: spares the followers that the quorum does not need.

It delays and batches their appends, and does not ask them to confirm a round of reads. This is for nodes that
share a machine, as a loopback or `ipc://` peer endpoint indicates. There each follower takes processor time
from the work that a client waits for. Without the second follower, a lone put takes an eighth less time, and
a lone read a seventh less. On separate machines nobody competes, and the first of two answers comes sooner.

It has a cost. If the follower that was chosen is silent, one request takes 2 ms longer. The other followers
show lone puts late, and cannot win an election just then. A waiting leader uses more processor time.

EPaxos has the same option under this name (Moraru, Andersen, Kaminsky, SOSP 2013).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from raft.core.entries import Index, NodeId
from raft.core.progress import Progress, ProgressState
from raft.core.raft_config import RaftConfig
from raft.core.ready import Role

if TYPE_CHECKING:
    from raft.core.core import Core

FEW = 2  # with more entries or reads, the next batch keeps the leader busy anyway


def delay_others(peers: Iterable[Progress], index: Index, config: RaftConfig) -> None:
    """Delay appends to the peers whose answers were not needed to commit `index`.

    The delay ends after config.thrifty_entries, or with Core.tell_all(). The other peers are still sent each
    entry at once.
    """
    for progress in peers:
        # A peer of higher priority is to take over, and needs the whole log (see preferred_successor()).
        is_needed = progress.match_index >= index or progress.priority > config.priority
        if not (is_needed or progress.is_attended) and progress.state is ProgressState.REPLICATE:
            progress.send_delay_entries = config.thrifty_entries


def fewest_to_ask(core: Core, peers: Mapping[NodeId, Progress]) -> list[NodeId]:
    """The peers that are asked to confirm a round of reads: no more than a quorum needs.

    First come those that are sent each entry at once, and then those that answered the latest round.
    """
    configuration = core.configuration
    asked: list[NodeId] = []
    for node_id in sorted(peers, key=lambda peer: (peers[peer].send_delay_entries, -peers[peer].read_round)):
        if configuration.has_quorum({core.node_id, *asked}):
            break
        if node_id in configuration.voters:
            asked.append(node_id)
    return asked


def awaits_few(core: Core, reads: int) -> bool:
    """True if followers on this machine will soon commit few entries or confirm few `reads`.

    Then the leader stays awake for their answers.
    """
    if core.config.thrifty_entries == 0 or core.role is not Role.LEADER:
        return False
    return 0 < core.log.last_index - core.commit_index <= FEW or 0 < reads <= FEW
