"""The person whom the alarms of nodes with seeds call. Does only what the manual leaves to a person."""

from collections.abc import Mapping
from random import Random

from kvstore import protocol
from kvstore.protocol.admin import AdminRequest, ReplaceMember, encode_admin
from kvstore.seeds.hello import Hold
from tests.simulator.oracles import is_majority
from tests.simulator.seeded.cluster import SeededCluster, SeededNode
from tests.simulator.seeded.eras import Era
from tests.simulator.seeded.volumes import Volume

LOOK_SECONDS = 2.0


def can_decide(era: Era, volumes: Mapping[str, Volume]) -> bool:
    """Has this cluster a majority on these volumes, whichever change of its members goes through?"""
    intact = [
        (name, volume.data.storage_id)
        for name, volume in volumes.items()
        if volume.data is not None and volume.data.era is era and not volume.is_damaged
    ]
    deciding = era.deciding()
    return bool(deciding) and all(is_majority(each, intact) for each in deciding)


def _reason_to_wait(node: SeededNode) -> str:
    return node.system._by_port["client"]._reason if node.alive and not node.serves else ""


class Operator:
    """Owned by one simulation."""

    def __init__(self, cluster: SeededCluster, rng: Random) -> None:
        self._cluster = cluster
        self._rng = rng

    def ask(self, node: SeededNode, request: AdminRequest) -> None:
        """Nobody reads the answer: the oracles see what comes of it."""
        if node.serves:
            self._cluster.trace.say(node.name, f"command {type(request).__name__}", repr(tuple(request)))
            link = self._cluster.network.memory.connect_client(node.era.client_endpoint(node.name))
            link.send(protocol.encode_request(protocol.ADMIN, 1, 3000, [encode_admin(request)]))
            link.close()

    def keep_one_cluster(self) -> Era | None:
        """Gives the nodes the volumes of the newest cluster that has a majority, or else empty ones."""
        cluster = self._cluster
        for era in reversed(cluster.led_eras()):
            best = {name: self._best(node, era) for name, node in cluster.nodes.items()}
            if not cluster.archive.successor_of(era.cluster_id) and can_decide(era, best):
                break
        else:
            era, best = None, {name: Volume(node) for name, node in cluster.nodes.items()}
            if not cluster.led_eras() and not any(node.shelf for node in cluster.nodes.values()):
                return None  # the first founding goes on
            cluster.trace.say("*", "majority lost")
        for name, node in cluster.nodes.items():
            if era is None and node.alive:
                cluster.kill(node)  # a node that has heard of data would found nothing
            mounted = {name: node.mounted for name, node in cluster.nodes.items()}
            is_foreign = (
                node.mounted.data is None or node.mounted.data.era is not era or node.mounted.is_marked
            )
            if best[name] is not node.mounted and (is_foreign or not can_decide(era, mounted)):
                cluster.trace.say(name, "volume chosen")
                cluster.mount(node, best[name])
        return era

    @staticmethod
    def _best(node: SeededNode, era: Era) -> Volume:
        """The one that the cluster knows; else any of its own, or an empty one."""
        known = [each.storage_ids.get(node.name) for each in era.deciding()]
        own = [each for each in (node.mounted, *node.shelf) if each.data and each.data.era is era]
        own = [each for each in own if not each.is_marked]
        return max(own, key=lambda each: each.data.storage_id in known) if own else Volume(node)

    def _set_clocks_if_asked(self, leader: SeededNode) -> None:
        if any(name == "restore_waits" for name, *_ in leader.gateway.gossip.monitor._alarms.listed()):
            self._cluster.trace.say("*", "clocks set")
            nodes = self._cluster.nodes.values()
            latest = max(node.date_at_start for node in nodes)
            for node in nodes:
                node.date_at_start = latest

    def stand_by(self) -> None:
        """From now on: lets a second rebuild go on, restarts nodes that have ended, and empties the directory
        of a founder that asks for it."""
        cluster, leader = self._cluster, self._cluster.leader()
        holds = (
            leader.gateway.gossip.member.holds
            if leader is not None and hasattr(leader.gateway, "gossip")
            else {}
        )
        if leader is not None and hasattr(leader.gateway, "gossip"):
            self._set_clocks_if_asked(leader)
        for name, hold in holds.items():
            if hold is Hold.TOO_OFTEN:
                self.ask(leader, ReplaceMember(name, name, ""))
        for node in cluster.nodes.values():
            if node.has_refused:
                cluster.trace.say(node.name, "unusable data taken away")
                cluster.mount(node, Volume(node))
            elif f"empty the directory of {node.name}" in _reason_to_wait(node) and not cluster.led_eras():
                cluster.trace.say(node.name, "promise taken away")
                cluster.kill(node)
                cluster.mount(node, Volume(node))
            if not node.alive:
                cluster.start(node)
        cluster.schedule.after(LOOK_SECONDS, self.stand_by)
