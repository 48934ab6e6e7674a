"""What befalls a young cluster, beside all that befalls any node.

Disks are lost at any moment, and some return. Nothing waits until ids are known, and now and then a majority
loses its data. A link may stall right at a message, so that rare messages come late, too. A node may miss all
messages of one kind for a while, and the last words of a lost disk may arrive after its successor's.
First leaders may go unheard, so that their foundings get rivals.
"""

from functools import partial
from random import Random

from actors.memory_transport import MemoryFrame
from raft.core import messages as m
from tests.simulator.beginnings.cluster import ListedCluster
from tests.simulator.cluster import SimulatedNode
from tests.simulator.disk import HostileDisk
from tests.simulator.rules.ledger import are_majority
from tests.simulator.strikes import StrikingNemesis

# The events at which troubles strike, and how often.
EVENTS = {
    "voted": 0.2,
    "elected": 0.3,
    "founding committed": 0.5,
    "first entries": 0.5,
    "configuration made": 0.3,
    "disk lost": 0.5,
}
# The messages at which their link stalls, and how often.
STALLS = {
    m.TimeoutNow: 0.7,
    m.RequestVote: 0.1,
    m.VoteResponse: 0.1,
    m.InstallSnapshot: 0.05,
    m.AppendRejected: 0.2,
    m.AppendEntries: 0.01,
    m.AppendResponse: 0.01,
    m.HeartbeatResponse: 0.01,
    m.ReadIndexResponse: 0.02,
}
AWAY_SECONDS = 2.0
RECKLESS = 0.15  # so often a loss may take the majority


class YoungNemesis(StrikingNemesis):
    """Owned by one life of a cluster."""

    _cluster: ListedCluster

    def __init__(self, cluster: ListedCluster, rng: Random) -> None:
        super().__init__(cluster, rng, EVENTS, AWAY_SECONDS)
        self._shelf: dict[str, tuple[HostileDisk, int]] = {}  # the last disk that each node has lost
        self._last_words: dict[tuple[str, str, type], MemoryFrame] = {}
        self._deaf_until: dict[tuple[str, type], float] = {}
        kinds = [
            (0.9, 3.0, lambda: self._lose_disk(self._victim())),
            (0.5, 3.0, lambda: self.keep_away(self._victim())),
            (0.3, 3.0, self._return_disk),
            (0.5, 1.0, self._deafen),
            (0.4, 1.0, self._transfer),
            (0.3, 1.0, self._change),
        ]
        self._own = [(mean, begin) for share, mean, begin in kinds if rng.random() < share]
        density, unit = rng.choice([0.2, 0.8]), cluster.swarm.calm * self._timeout
        self._kinds = [kind for kind in self._kinds if rng.random() < density]
        self._kinds += [(mean / unit, begin) for mean, begin in self._own]
        self._events = {name: most for name, most in EVENTS.items() if rng.random() < 0.4}
        self._stalls = {kind: most for kind, most in STALLS.items() if rng.random() < 0.5}
        self.rivals = 0  # how many more leaders of uncommitted foundings are to go unheard
        self._first_leaders: dict[tuple[str, int], set[str]] = {}  # by name and term: who never hears each
        cluster.leaving = self._see_off

    def keep_away(self, node: SimulatedNode) -> None:
        self._take_away(node, self._rng.uniform(0.5, 2 * AWAY_SECONDS))

    def _strike(self, node: SimulatedNode, event: str) -> None:
        super()._strike(node, event)
        if not self._is_over and self._rng.random() < 0.3:
            self._lose_disk(node)

    def _deafen(self) -> None:
        """Half of the time it is the appends, as on a link that loses large frames."""
        rng, name = self._rng, self._victim().name
        kind = rng.choice([m.AppendEntries, rng.choice([m.Heartbeat, *STALLS])])
        self._trace.say(name, "deaf to one kind", kind.__name__)
        self._deaf_until[name, kind] = self._cluster.now() + rng.uniform(0, AWAY_SECONDS)

    def _see_off(self, frame: MemoryFrame, message: object) -> None:
        if self._is_over:
            return
        self._last_words[frame.source, frame.destination, type(message)] = frame
        is_deaf = self._cluster.now() < self._deaf_until.get((frame.destination, type(message)), 0.0)
        if is_deaf or (type(message) in m.FROM_LEADERS and self._is_unheard(frame, message.term)):
            self._cluster.network.doomed = frame
        elif self._rng.random() < self._stalls.get(type(message), 0.0):
            network, link = self._cluster.network, (frame.source, frame.destination)
            self._trace.say(frame.source, "stall", f"at {type(message).__name__} to {frame.destination}")
            network.clog(link)
            self._later(self._timeout * self._rng.uniform(0.2, 3), lambda: network.unclog(link))

    def _is_unheard(self, frame: MemoryFrame, term: int) -> bool:
        """Each link of such a leader loses all that it says, or delivers that after later elections."""
        cluster, rng, name = self._cluster, self._rng, frame.source
        founding = cluster.nodes[name].data.founding
        if self.rivals and founding and not founding.is_committed and (name, term) not in self._first_leaders:
            self.rivals -= 1
            self._trace.say(name, "first leader unheard", f"term={term}")
            others = sorted(cluster.nodes.keys() - {name})
            deaf = self._first_leaders[name, term] = {other for other in others if rng.random() < 0.6}
            for link in [(name, other) for other in others if other not in deaf]:
                cluster.network.clog(link)
                self._later(self._timeout * rng.uniform(1, 6), partial(cluster.network.unclog, link))
        return frame.destination in self._first_leaders.get((name, term), ())

    def _change(self) -> None:
        """Not before the raise: with other voters, most clocks might be wrong."""
        leader = self._cluster.leader()
        if leader is not None and self._cluster.meetings.is_raised(leader.data.founding):
            super()._change()

    # -- disks -----------------------------------------------------------------------------------------

    def _may_lose(self, node: SimulatedNode) -> bool:
        cluster, main = self._cluster, self._cluster.main
        if main is None or self._rng.random() < RECKLESS:
            return True
        others = [cluster.ledger.directory(each.name, each.storage_id) for each in cluster.nodes.values()]
        others = [each for each in others if each.name != node.name]
        return all(are_majority(each, others) for each in main.deciding())

    def _lose_disk(self, node: SimulatedNode) -> None:
        if self._may_lose(node):
            self._take_disk(node)

    def _take_disk(self, node: SimulatedNode) -> None:
        self._crash(node, power=self._rng.random() < 0.5)
        self._shelf[node.name] = node.disk, node.storage_id
        node.lose_disk()
        self._cluster.has_lost_disks = True
        self._trace.say(node.name, "disk lost")
        for key in [key for key in self._last_words if key[0] == node.name and self._cluster.swarm.reorder]:
            echo = partial(self._cluster.network.echo, self._last_words.pop(key))
            self._later(self._rng.uniform(0, AWAY_SECONDS), echo)

    def _return_disk(self) -> None:
        node = self._victim()
        if node.name in self._shelf and self._may_lose(node):
            former = self._shelf[node.name]
            self._take_disk(node)
            node.disk, node.storage_id = former
            self._trace.say(node.name, "disk returns")

    def lose_most(self) -> None:
        """All nodes stop. Most of the listed ones come back empty, and the others mostly much later."""
        cluster, rng = self._cluster, self._rng
        self._trace.say("*", "most disks lost")
        emptied = rng.sample(list(cluster.listed), len(cluster.listed) // 2 + 1)
        self._away.clear()
        self._last_words.clear()
        cluster.network.cut.clear()
        if rng.random() < 0.7:
            self._events = {}  # a strike would bring the others back
        for node in cluster.nodes.values():
            if node.name in emptied:
                self._take_disk(node)
                self._later(rng.uniform(0, self._timeout), partial(self._restart, node))
            else:
                if rng.random() < 0.8:
                    self._crash(node, power=True)
                self._take_away(node, rng.uniform(1, 3) * AWAY_SECONDS)
