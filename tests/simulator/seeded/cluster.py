"""Nodes with seeds in the simulator: their lives, mounts and addresses, and a name server.

A process runs production's `RunLoop`, as `run_seeded` does. While it serves, it is a node like any other
here, and is judged by the oracles of its cluster.
"""

from concurrent.futures import Future
from dataclasses import replace
from itertools import count
from random import Random

from actors.memory_transport import MemoryFrame
from kvstore.node.config.settings import NodeSettings
from kvstore.node.find_own_cluster import bootstrap_of
from kvstore.node.message_tags import make_codec
from kvstore.node.seeded.phase import SeedEnvironment
from kvstore.node.seeded.run_loop import RunLoop
from raft.disk.data_directory import DataDirectory
from raft.disk.held_directory import hold
from raft.storage import DirectoryChanged, StorageError, StorageFailed
from tests.simulator.clocks import Schedule
from tests.simulator.cluster import Cluster, Killed, SimulatedNode, settings_of
from tests.simulator.network import Link
from tests.simulator.seeded.eras import Archive, Era, endpoint_of
from tests.simulator.seeded.volumes import DATA, Data, Volume
from tests.simulator.swarm import Swarm
from tests.simulator.tracing import Trace, Violation
from tests.unit.raft.disk.mounts import MountPoint
from tests.unit.raft.disk.simulated import PowerLoss

FOUNDERS = ("n1", "n2", "n3")
ONE_NAME = "tcp://all.internal:7101"
SPARE_AFTER_SECONDS = 6
ARCHIVE_SECONDS = 3.0  # between two saves
MAX_LIVES_AT_ONCE = 5


class SeededNode(SimulatedNode):
    """`disk` is the volume that its present phase has opened, which may no longer be the mounted one."""

    def __init__(self, name: str, rng: Random, trace: Trace) -> None:
        super().__init__(name, rng, None)
        self.trace = trace
        self.disk = Volume(self)
        self.point = MountPoint(self.disk)
        self.shelf: list[Volume] = []  # those that are not mounted
        self.touched: list[Volume] = []  # those that were mounted while its process ran
        self.address = ""
        self.era: Era | None = None  # of the data that it has opened last
        self.loop: RunLoop
        self.directory: DataDirectory | None = None
        self.has_refused = False  # its last process ended on data that it cannot use

    @property
    def mounted(self) -> Volume:
        return self.point.disk

    @property
    def serves(self) -> bool:
        return self.system is not None and self.directory is not None

    @property
    def peer(self) -> str:
        return f"tcp://{self.address}:7101"


class SeededCluster(Cluster):
    """Owns the nodes, the archive, and an era for each cluster that the nodes have founded."""

    nodes: dict[str, SeededNode]

    def __init__(self, schedule: Schedule, rng: Random, swarm: Swarm, trace: Trace) -> None:
        self._addresses = (f"10.0.{number // 250}.{number % 250 + 1}" for number in count())
        self.eras: dict[int, Era] = {}
        super().__init__(schedule, rng, swarm, trace, None)
        self.archive = Archive()
        self.losses = 0  # of the data of most founders: each excuses one more cluster
        self.hidden: set[str] = set()  # nodes that the name server leaves out
        self._is_one_name, self._restores = rng.random() < 0.5, rng.random() < 0.7
        self.network.link_of = self._link_of
        self._save()

    def _make_node(self) -> SeededNode:
        name = f"n{len(self.nodes) + 1}"
        node = self.nodes[name] = SeededNode(name, Random(self._rng.getrandbits(64)), self.trace)
        self.move(node)
        return node

    def move(self, node: SeededNode, other: SeededNode | None = None) -> None:
        """A stopped node gets a new address, or swaps it with another stopped one."""
        self._by_endpoint.pop(node.peer, None)
        if other is None:
            node.address = next(self._addresses)
        else:
            node.address, other.address = other.address, node.address
            self._by_endpoint[other.peer] = other
        self._by_endpoint[node.peer] = node

    def mount(self, node: SeededNode, volume: Volume) -> None:
        """Whether the node runs or not. The volume that it had goes on the shelf."""
        node.shelf = [each for each in (*node.shelf, node.mounted) if each is not volume]
        node.point.mount(volume)
        node.touched.append(volume)
        if not node.alive:
            node.disk = volume
        bare = [name for name in FOUNDERS if not self._has_data(self.nodes[name].mounted)]
        self.losses += node.name in bare and 2 * len(bare) > len(FOUNDERS)

    @staticmethod
    def _has_data(volume: Volume) -> bool:
        return volume.data is not None and volume.data.era.has_clients

    def led_eras(self) -> list[Era]:
        return [era for era in self.eras.values() if era.has_clients]

    def leader(self) -> SeededNode | None:
        """That of the newest cluster."""
        leaders = [node for node in self.nodes.values() if node.leads]
        return max(leaders, key=lambda node: (node.era.number, node.core.term), default=None)

    # -- lives -----------------------------------------------------------------------------------------

    def _build(self, node: SeededNode) -> None:
        world = SeedEnvironment(
            lambda _: self._look_up(),
            lambda *what: self._restore(node, *what),
            Random(node.rng.getrandbits(64)),
            lambda: self.date_of(node),
            lambda cluster_id, _: self.archive.successor_of(cluster_id),
        )
        node.has_refused, node.touched = False, [node.mounted]
        node.loop = RunLoop(self._settings(node, 0), node.point, world)
        self._begin_life(node)

    def _settings(self, node: SeededNode, era_number: int) -> NodeSettings:
        client, watch = (endpoint_of(node.name, era_number, port) for port in ("client", "watch"))
        self._by_endpoint[client] = self._by_endpoint[watch] = node
        return replace(
            settings_of(node.name, {node.name: node.peer}, self.swarm),
            data_dir=DATA,
            peer=node.peer,
            client=client,
            watch=watch,
            cluster={},
            cluster_id=0,
            seeds=tuple(self._look_up()),
            founders=FOUNDERS if self._is_one_name else (),
            restore_from="archive" if self._restores else "",
            allow_empty_source=self._restores,
            spare_after_seconds=SPARE_AFTER_SECONDS,
        )

    def _begin_life(self, node: SeededNode) -> None:
        for _ in range(MAX_LIVES_AT_ONCE):
            node.life += 1
            node.is_fenced = False  # until its data says so again
            node.disk = node.mounted
            node.disk.on_sync = lambda: self._sync_takes_time(node)
            try:
                self._open(node)
            except StorageFailed:
                raise
            except StorageError as error:
                self._end_life(node, error)
            else:
                return
        raise Violation(f"{node.name} begins one life after the other")

    def _open(self, node: SeededNode) -> None:
        directory = node.directory = node.loop.open()
        if directory is None:
            self.trace.say(node.name, "waits")
            settings = self._settings(node, len(self.eras))
            node.system = node.loop.build_waiting(settings, self._transport(), node.clock, make_codec(), {})
            return
        era = node.era = self._era(int(directory.identity.cluster_id, 16))
        settings = self._settings(node, era.number)
        origin = bootstrap_of(directory, settings, lambda _: None)
        node.storage_id, node.watcher = origin.storage_id, era.oracles
        if node.disk.data != (data := Data(era, node.storage_id)):
            node.disk.data = data
            self.trace.say(node.name, "joined", f"cluster {era.number} as {node.storage_id:x}")
        seeded = replace(origin, forget_members=directory.forget_members, seeding=node.loop.seeding())
        self._serve(node, settings, directory, seeded)
        node.loop.begin_serving(node.system, node.applier)

    def _step(self, node: SeededNode) -> None:
        error = None
        try:
            node.system.turn(0.0)
            if not node.system._stopping:
                return
            node.system.close()
        except StorageFailed:
            raise
        except StorageError as raised:
            error = raised
        if node.serves:
            node.watcher.died(node)
        self._end_life(node, error)
        self._begin_life(node)
        self._take_turn_at(node, self.schedule.now)

    def _end_life(self, node: SeededNode, error: StorageError | None) -> None:
        if node.system is not None:
            node.system.abort()
            self._let_notice(node, is_silent=False)
        directory, node.system, node.directory = node.directory, None, None
        if directory is not None:
            directory.close()
        if isinstance(error, DirectoryChanged):
            self.trace.say(node.name, "directory changed", str(error))
        elif error is not None:
            self.trace.say(node.name, "damage found", str(error))
            if not node.disk.is_damaged:
                raise Violation(f"{node.name} takes intact data for damage: {error}")
        try:
            node.loop.end(error)
        except StorageError as again:
            if again is not error:
                raise
            node.has_refused = True
            raise Killed("it cannot use its data") from None

    def _died(self, node: SeededNode, death: Exception) -> None:
        node.disk.injected = any(each.injected for each in node.touched)
        node.directory = None
        super()._died(node, death)
        for volume in node.touched:
            if volume is not node.disk and isinstance(death, PowerLoss):
                volume.lose_power(node.rng, self.swarm.keep)
            volume.kill_process()
        node.disk = node.mounted

    def _judge(self, node: SeededNode) -> None:
        super()._judge(node)
        if node.leads and not node.era.has_clients:
            if len(self.led_eras()) > self.losses:
                raise Violation(f"{node.name} leads a second cluster, though most founders had their data")
            self.trace.say(node.name, "restored" if node.era.restored_from else "founded")
            node.era.begin_clients()

    def _era(self, cluster_id: int) -> Era:
        if cluster_id not in self.eras:
            self.eras[cluster_id] = Era(
                self, cluster_id, len(self.eras) + 1, Random(self._rng.getrandbits(64))
            )
        return self.eras[cluster_id]

    # -- names and the archive -------------------------------------------------------------------------

    def _look_up(self) -> dict[str, tuple[str, ...]]:
        known = [node for node in self.nodes.values() if node.name not in self.hidden]
        if self._is_one_name:
            return {ONE_NAME: tuple(node.peer for node in known if node.alive)}
        return {
            f"tcp://{name}.internal:7101": tuple(node.peer for node in known if node.name == name)
            for name in FOUNDERS
        }

    def _link_of(self, frame: MemoryFrame) -> Link:
        """A frame goes to whoever has its address now."""
        target = self._by_endpoint.get(frame.endpoint) if frame.plane == "peer" else None
        return frame.source, frame.destination if target is None else target.name

    def _save(self) -> None:
        if (leader := self.leader()) is not None and self._restores:
            self.archive.save(leader)
        self.schedule.after(ARCHIVE_SECONDS, self._save)

    def _restore(self, node: SeededNode, cluster_id: int, storage_id: int, members: dict[str, str]) -> Future:
        """It takes a while, as the thread of a real node does."""
        result, loop, files = Future(), node.loop, hold(node.loop.files, DATA).files

        def finish() -> None:
            if node.alive and node.loop is loop:
                self.eras.pop(cluster_id, None)  # of an attempt that was interrupted
                era, settings = self._era(cluster_id), self._settings(node, 0)
                try:
                    result.set_result(self.archive.restore(node, era, storage_id, settings, members, files))
                except StorageError as error:
                    result.set_exception(error)
                except PowerLoss:
                    self.kill(node, power=True)
                    self.died(node)

        self.trace.say(node.name, "restore begun")
        self.schedule.after(node.rng.uniform(0.1, 2.0), finish)
        return result
