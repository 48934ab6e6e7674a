"""What must hold where clusters meet, and when a restored one begins to count.

Empty founders that reach no member with data may found another cluster. The witnesses see to it that the two
never exchange votes, entries or snapshots. The other promises are here.
"""

from collections.abc import Callable

from kvstore.gateway.cluster.clocks import SKEW_SECONDS
from kvstore.state_machine.numbering import EPOCH_MICROSECONDS, TICKS_PER_SECOND
from raft.core.entries import Recovered
from tests.simulator.cluster import DATE, SimulatedNode
from tests.simulator.rules.ledger import Directory, Founding
from tests.simulator.tracing import Violation
lazy from tests.simulator.beginnings.cluster import ListedCluster

NOTICE_SECONDS = 0.1  # a founder looks more often whom it reaches


class Meetings:
    """Owned by the cluster, whose Watcher it is."""

    def __init__(self, cluster: ListedCluster) -> None:
        self._cluster = cluster
        self.restored_at = 0.0  # the true time of the last restore or recovery
        self._judged: set[Founding] = set()
        self._raised: set[Founding] = set()
        self._news: dict[str, object] = {}  # of members, as each node had it after its last turn
        self._bound: set[tuple[str, int]] = set()  # the lives in which a node has known its cluster
        self._answering: dict[str, set[tuple[str, int]]] = {}  # those that were running at each node's start
        self._fenced: set[Directory] = set()
        # For each life of an empty founder: the bound members that it has reached, since when, and for long.
        self._reached_at: dict[tuple[str, int, str], float] = {}
        self._warned: set[tuple[str, int, str]] = set()

    def __getattr__(self, name: str) -> Callable[..., None]:
        """The other events of a Watcher are left to the witnesses."""
        return lambda *_, **__: None

    def _running(self) -> set[tuple[str, int]]:
        return self._bound & {(node.name, node.life) for node in self._cluster.living()}

    def recovered(self, node: SimulatedNode, recovered: Recovered) -> None:
        self._answering[node.name] = self._running()
        founding = node.data.founding
        if founding is None or not founding.is_committed:  # it may now say that it has no cluster
            self._reached_at = {key: at for key, at in self._reached_at.items() if key[2] != node.name}
            self._warned &= self._reached_at.keys()
        for index in range(len(founding.committed) if founding else 0, recovered.last_index, -1):
            if node.data.holds(index, founding.term_at(index)) and index > founding.root.index + 1:
                raise Violation(f"{node.data} has lost the committed entry {index}")

    def synced(self, node: SimulatedNode) -> None:
        if unsynced := node.disk.unsynced_log():
            raise Violation(f"{node.data} has synced, and a loss of power would take a part of {unsynced}")

    def turned(self, node: SimulatedNode) -> None:
        founding = node.data.founding
        if node.data in self._fenced and node.applier._state_check.fence.mark is None:
            raise Violation(f"{node.data} has forgotten its fence")
        if founding is not None and founding not in self._judged and founding.first is node.witness.reign:
            self._judged.add(founding)
            self._check_founding(node, founding)
        if self._cluster.has_store:
            self._check_news(node)
            self._check_raise(node)
        if node.witness.is_bound:
            self._bound.add((node.name, node.life))
        elif node.core.blank is not None and not node.core.last_index:
            self._note_reach(node)

    def _note_reach(self, node: SimulatedNode) -> None:
        now, running = self._cluster.now(), {name for name, _ in self._running()}
        for name in node.core.blank.unheard & node.core.configuration.members & running:
            key = node.name, node.life, name
            if node.system.reaches(name) and now - self._reached_at.setdefault(key, now) >= NOTICE_SECONDS:
                self._warned.add(key)

    def _check_founding(self, node: SimulatedNode, founding: Founding) -> None:
        if self._cluster.main not in (None, founding):
            self._cluster.trace.say(node.name, "another cluster founded")
        there = {name for name, _ in self._answering[node.name] & self._running()}
        if not founding.root.index and (listed := there & node.witness.configuration(0).members):
            raise Violation(f"{node.data} founds a cluster while {sorted(listed)} run in another one")
        if reached := sorted(name for *own, name in self._warned if own == [node.name, node.life]):
            raise Violation(f"{node.data} founds a cluster after it has reached {reached} of another one")

    def _check_news(self, node: SimulatedNode) -> None:
        index, told = news = node.gateway._peers._news
        if index and news is not self._news.get(node.name) and (node.name, node.life) in self._bound:
            founding = node.data.founding
            own = [founding.root.configuration, *(each for _, _, each in founding.configurations)]
            if told.encode() not in {each.encode() for each in own if each is not None}:
                raise Violation(f"{node.data} believes news of members from another founding: {told}")
        self._news[node.name] = news

    def _check_raise(self, node: SimulatedNode) -> None:
        """Most clocks are right. So the raise goes to the true time: above all earlier revisions and tokens,
        and below those of the next restore."""
        machine, founding = node.machine.inner, node.data.founding
        is_due = founding is not None and founding.root.index and founding not in self._raised
        if not is_due or machine.numbering.awaits_bump or machine.applied_index <= founding.root.index:
            return
        self._raised.add(founding)
        self._cluster.trace.say(node.name, "revision raised", f"to={machine.revision}")
        at = machine.revision / TICKS_PER_SECOND + EPOCH_MICROSECONDS / 1e6 - DATE
        is_true = self.restored_at - SKEW_SECONDS <= at <= self._cluster.now() + SKEW_SECONDS
        if founding is self._cluster.main and not is_true:
            raise Violation(
                f"{node.data} has raised the revision to a time {at - self._cluster.now():.0f} s off"
            )

    def is_raised(self, founding: Founding) -> bool:
        return not founding.root.index or founding in self._raised

    def fenced(self, node: SimulatedNode) -> None:
        """No disk here is an old copy, and a stray node never stops a healthy cluster."""
        if not is_sole_founder(node):
            raise Violation(f"{node.data} is fenced, and right: {node.applier._state_check.fence.mark}")
        self._fenced.add(node.data)
        self._cluster.trace.say(node.name, "sole founder stopped")

    def check_rejoin(self, node: SimulatedNode) -> None:
        others = (each for each in self._cluster.ledger.foundings if each is not node.data.founding)
        ids = {made.storage_ids.get(node.name) for each in others for _, _, made in each.configurations}
        if not is_sole_founder(node) or node.storage_id not in ids:
            raise Violation(f"{node.data} gives up its data, and nobody has asked for that")
        self._fenced.discard(node.data)
        self._cluster.trace.say(node.name, "sole founder rejoins")

    def serving_twins(self) -> list[SimulatedNode]:
        """Sole founders that serve, while another cluster's leader has their names under other ids."""
        leader = self._cluster.leader()
        known = {} if leader is None else leader.witness.configuration().storage_ids
        others = [
            node
            for node in self._cluster.living()
            if known.get(node.name, node.storage_id) != node.storage_id
        ]
        return [node for node in others if is_sole_founder(node) and node.leads]


def is_sole_founder(node: SimulatedNode) -> bool:
    """It began empty with a list of itself, and has never had another member."""
    now = node.witness.configuration()
    return not node.data.root.index and now.members == {node.name} and not now.removed
