"""Simulates how long a cluster has no leader, by the spread of its election timeouts (Raft §9.3, figure 16).

It uses pure cores, simulated time and a seed, so the same arguments always give the same times. The leader
of five nodes crashes at a random moment between two heartbeats. A message takes 6 to 9 ms, so a question and
its answer take about 15 ms, as in the paper. The time from the crash to the next leader is measured.
"""

import heapq
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count

from raft.core import Core, Role
from raft.core.entries import NodeId
from raft.core.membership import Configuration
from raft.core.messages import Message
from raft.storage import MemoryStorage

NODES = ("a", "b", "c", "d", "e")
MESSAGE_MS = (6.0, 9.0)
GIVE_UP_MS = 20_000.0


@dataclass(slots=True)
class Node:
    """One simulated node. Owned by a Trial."""

    core: Core
    storage: MemoryStorage
    heard_ms: float = 0.0  # when its election timeout began anew
    campaign_at_ms: float = 0.0


class Trial:
    """One cluster, from its first election until it has replaced a crashed leader.

    As in the paper, a node whose timeout has passed begins a term at once. With `pre_votes` it asks first, as
    the nodes of Assent do.
    """

    def __init__(self, timeout_ms: tuple[float, float], seed: str, *, pre_votes: bool = False) -> None:
        self._timeout_ms = timeout_ms
        self._pre_votes = pre_votes
        self._rng = random.Random(seed)
        self._now_ms = 0.0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = count()  # of events at the same time
        self._nodes: dict[NodeId, Node] = {}
        for name in NODES:
            storage = MemoryStorage()
            self._nodes[name] = Node(Core(name, Configuration(NODES), storage.load()), storage)

    def run_ms(self) -> float:
        """Returns the time from the leader's crash to the next leader, at most GIVE_UP_MS."""
        first_leader = NODES[0]
        self._nodes[first_leader].core.campaign()
        self._turn(first_leader)
        while self._events:
            self._step()
        del self._nodes[first_leader]
        # It crashed between two heartbeats. The last one reached each follower at another time.
        last_heartbeat_ms = self._now_ms
        crash_at_ms = last_heartbeat_ms + self._rng.uniform(0.0, self._timeout_ms[0] / 2)
        for name in self._nodes:
            self._restart_timeout(name, last_heartbeat_ms + self._rng.uniform(*MESSAGE_MS))
            self._wait_for_timeout(name)
        while self._now_ms < crash_at_ms + GIVE_UP_MS:
            self._step()
            if any(node.core.role is Role.LEADER for node in self._nodes.values()):
                return max(0.0, self._now_ms - crash_at_ms)
        return GIVE_UP_MS

    def _step(self) -> None:
        self._now_ms, _, event = heapq.heappop(self._events)
        event()

    def _at(self, time_ms: float, event: Callable[[], None]) -> None:
        heapq.heappush(self._events, (time_ms, next(self._order), event))

    def _restart_timeout(self, name: NodeId, from_ms: float) -> None:
        node = self._nodes[name]
        node.heard_ms = from_ms
        node.campaign_at_ms = from_ms + self._rng.uniform(*self._timeout_ms)

    def _wait_for_timeout(self, name: NodeId) -> None:
        def time_out() -> None:
            node = self._nodes[name]
            if node.campaign_at_ms <= self._now_ms:
                self._restart_timeout(name, self._now_ms)
                if self._pre_votes:
                    node.core.campaign()
                else:
                    node.core.start_election()
                self._turn(name)
            self._wait_for_timeout(name)  # again, or later if the timeout began anew meanwhile

        self._at(self._nodes[name].campaign_at_ms, time_out)

    def _turn(self, name: NodeId) -> None:
        node = self._nodes[name]
        while node.core.has_ready():
            ready = node.core.ready()
            node.storage.append(ready.hard_state, ready.batch)
            node.storage.sync()
            if ready.role_change is not None:
                self._restart_timeout(name, self._now_ms)
            for receiver, message in ready.messages + ready.messages_after_sync:
                self._send(name, receiver, message)
            node.core.advance()

    def _send(self, sender: NodeId, receiver: NodeId, message: Message) -> None:
        def arrive() -> None:
            node = self._nodes.get(receiver)
            if node is None:
                return
            if self._now_ms >= node.heard_ms + self._timeout_ms[0]:
                node.core.leader_silent()  # votes may be given after the least timeout (dissertation 4.2.3)
            node.core.step(sender, message)
            self._turn(receiver)

        self._at(self._now_ms + self._rng.uniform(*MESSAGE_MS), arrive)


def measure(timeout_ms: tuple[float, float], trials: int, *, pre_votes: bool = False) -> list[float]:
    """Returns the milliseconds without a leader in each trial, the shortest first."""
    low, high = timeout_ms
    seeds = [f"{low}-{high}-{trial}" for trial in range(trials)]
    return sorted(Trial(timeout_ms, seed, pre_votes=pre_votes).run_ms() for seed in seeds)


def percentile(times: Sequence[float], percent: float) -> float:
    return times[min(len(times) - 1, int(len(times) * percent / 100))]
