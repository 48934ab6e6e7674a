"""Nodes with `--cluster` or `--join`, which open their directories as production's nodes do.

They may found several clusters, even under one cluster id. So no model of one store judges them, but the
witnesses of their cores, and the rules for meetings in meetings.py.
"""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import partial
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from actors import MemoryClient
from actors.memory_transport import MemoryFrame
from kvstore import protocol
from kvstore.node import find_own_cluster
from kvstore.node.config.settings import NodeSettings
from kvstore.state_machine.state_machine import StoreMachine
from raft.actor_messages import ChangeConfiguration
from raft.changes import Verb
from raft.disk.data_directory import DataDirectory, read_founding
from tests.simulator.beginnings.meetings import Meetings
from tests.simulator.clocks import Schedule
from tests.simulator.cluster import Cluster, Killed, SimulatedNode, peer_endpoint, settings_of
from tests.simulator.disk import directory_of
from tests.simulator.rules.ledger import Founding
from tests.simulator.swarm import Swarm
from tests.simulator.tracing import Trace


class ListedCluster(Cluster):
    """Owned by one life of a cluster."""

    has_store = True

    def __init__(self, schedule: Schedule, rng: Random, swarm: Swarm, trace: Trace) -> None:
        self.meetings = Meetings(self)
        super().__init__(schedule, rng, swarm, trace, self.meetings)
        self.listed = self._founders  # the --cluster of the nodes that are founders
        self.given_up = 0  # so many foundings came before the last recovery or restore
        self.root_index = 0  # of that
        self.has_lost_disks = False  # since then
        self.leaving: Callable[[MemoryFrame, object], None] = lambda frame, message: None
        self._cluster_ids: dict[str, str] = {}
        self._rejoins: dict[str, int] = {}
        self._links: dict[str, MemoryClient] = {}

    @property
    def main(self) -> Founding | None:
        """The cluster that the operator looks after."""
        later = self.ledger.foundings[self.given_up :]
        return next(
            (each for each in later if each.is_committed and each.root.index == self.root_index), None
        )

    def members(self) -> list[SimulatedNode]:
        """The living nodes that have data of that cluster."""
        main = self.main
        return [node for node in self.living() if main is not None and node.data.founding is main]

    def leader(self) -> SimulatedNode | None:
        leaders = [node for node in self.members() if node.leads]
        return max(leaders, key=lambda node: node.core.term, default=None)

    def addresses_of(self, names: Iterable[str]) -> dict[str, str]:
        """An operator knows no storage ids."""
        return {name: peer_endpoint(name) for name in names}

    def post(self, node: SimulatedNode, actor: str, message: object) -> None:
        if isinstance(message, ChangeConfiguration) and message.verb is Verb.RENEW:
            message.addresses.clear()  # the leader finds out the new storage id
        super().post(node, actor, message)

    def now(self) -> float:
        return self.schedule.now

    def empty(self, node: SimulatedNode) -> None:
        if node.alive:
            self.kill(node)
        node.lose_disk()

    # -- lives -----------------------------------------------------------------------------------------

    def _settings(self, node: SimulatedNode) -> NodeSettings:
        settings = settings_of(node.name, self.listed if node.is_founder else {}, self.swarm)
        join = () if node.is_founder else tuple(map(self.client_endpoint, self.nodes))
        return replace(settings, data_dir=directory_of(node.name), join=join)

    def _build(self, node: SimulatedNode) -> None:
        settings, hosts = self._settings(node), {}
        node.is_fenced = False  # until its data says so again
        with patch.multiple(
            find_own_cluster,
            DataDirectory=partial(DataDirectory, files=node.disk),
            read_founding=partial(read_founding, files=node.disk),
            secrets=SimpleNamespace(randbits=lambda _: node.storage_id),
            _check_port=lambda _: None,
            _discard=lambda _: self._discard(node),
            _ask_cluster=lambda *_: self._ask_cluster(hosts),
        ):
            directory = find_own_cluster.open_directory(settings, lambda: False)
        self._cluster_ids[node.name] = directory.founding.cluster_id
        origin = find_own_cluster.bootstrap_of(
            directory, settings, partial(self._rejoins.__setitem__, node.name)
        )
        origin = replace(origin, hosts=hosts)
        self._serve(node, settings, directory, origin)

    def _discard(self, node: SimulatedNode) -> None:
        """For the witnesses, a directory with another storage id is another disk."""
        node.lose_disk()
        self.has_lost_disks = True
        raise Killed("its list is outdated")

    def _ask_cluster(self, hosts: dict[str, str]) -> str:
        if not (members := self.members()):
            raise Killed("no cluster answers")
        hosts.update(self.addresses_of(node.name for node in members))
        return self._cluster_ids[members[0].name]

    def _step(self, node: SimulatedNode) -> None:
        self._rejoins.clear()
        super()._step(node)
        if node.name in self._rejoins:
            self.meetings.check_rejoin(node)
            node.disk.kill_process()
            with patch.object(find_own_cluster, "SystemRandom", lambda: node.rng):
                find_own_cluster.rejoin(self._settings(node), self._rejoins[node.name], node.disk)
            node.data.begin_again()
            raise Killed("to rejoin")

    def _leaves(self, node: SimulatedNode, frame: MemoryFrame, message: object) -> None:
        super()._leaves(node, frame, message)
        self.leaving(frame, message)

    # -- the state -------------------------------------------------------------------------------------

    def bounded(self) -> AbstractContextManager[None]:
        """Sets the bounds that are constants in production."""
        return nullcontext()

    def use(self, node: SimulatedNode, rng: Random) -> None:
        """Clients write at whoever leads, in whichever cluster, and read everywhere."""
        if node.leads and rng.random() < 0.5:
            self.write(node, b"k%d" % rng.randrange(5), rng.randbytes(4))
        if rng.random() < 0.3:
            self.read(node)

    def check_service(self) -> None:
        """Judges what clients get from the healed cluster. Those of the service are judged in other runs."""

    def write(self, node: SimulatedNode, key: bytes, value: bytes) -> None:
        self._request(node, protocol.WRITE, protocol.put_body(0, 0, 0, key, value))

    def read(self, node: SimulatedNode) -> None:
        self._request(node, protocol.READ, protocol.range_body(b"k"))

    def _request(self, node: SimulatedNode, kind: int, body: bytes) -> None:
        """Nobody reads the answer: the witnesses see what it rests on."""
        if node.name not in self._links:
            self._links[node.name] = self.network.memory.connect_client(self.client_endpoint(node.name))
        self._links[node.name].receive()
        self._links[node.name].send(protocol.encode_request(kind, next(self.ledger.moments), 800, [body]))

    def contents_of(self, node: SimulatedNode) -> dict[bytes, bytes]:
        return {key: value for key, value, *_ in node.machine.inner.store.range(b"\0", b"\0").records}

    def new_machine(self) -> StoreMachine:
        return StoreMachine.offline()
