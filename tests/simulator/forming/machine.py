"""A simulated machine that runs the lives of a production node with seeds, and a supervisor that restarts
it."""

from dataclasses import replace
from random import Random

from actors import System
from actors.transport import PEER_PORT
from kvstore.node.config.settings import NodeSettings
from kvstore.node.find_own_cluster import bootstrap_of
from kvstore.node.message_tags import make_codec
from kvstore.node.node import LIMITS
from kvstore.node.seeded.phase import SeedEnvironment
from kvstore.node.seeded.run_loop import RunLoop
from kvstore.node.wiring import build_node
from raft.disk.data_directory import DataDirectory
from raft.storage import StorageError, StorageFailed
from tests.harness.fake_dependencies import simulated_platform
from tests.simulator.clocks import NodeClock
from tests.simulator.cluster import DATE, TURN_SECONDS
from tests.simulator.disk import HostileDisk
from tests.unit.raft.disk.simulated import PowerLoss
lazy from tests.simulator.forming.simulated import SimulatedWorld

RESTART_SECONDS = 0.5
SEGMENT_BYTES = 1 << 16


class Machine:
    """Owned by the world. `label` is the node's name, unless two machines run nodes of one name."""

    def __init__(self, world: SimulatedWorld, label: str, address: str) -> None:
        self.label = label
        self.address = address
        self.rng = Random(world.rng.getrandbits(64))
        self.disk = HostileDisk(Random(self.rng.getrandbits(64)))
        self.settings: NodeSettings | None = None  # None: it is meant to be down
        self.system: System | None = None
        self.process = 0  # counts its starts and ends
        self._world = world
        self._directory: DataDirectory | None = None
        self._wake_at: float | None = None

    def actor(self, name: str):
        return self.system._by_name[name].actor

    @property
    def serves(self) -> bool:
        return self.system is not None and self._directory is not None

    def start(self) -> None:
        world, schedule = self._world, self._world.schedule
        if self.settings is None or self.system is not None:
            return
        self.process += 1
        self._clock = NodeClock(schedule, self.rng.uniform(0, 1000), 1 + self.rng.uniform(-0.02, 0.02))
        self._unix_time = lambda: DATE + world.days * 86_400 + schedule.now
        around = SeedEnvironment(
            lambda _: world.look_up(self),
            lambda *what: world.restore(self, *what),
            self.rng,
            self._unix_time,
            lambda *_: "",
        )
        self._loop = RunLoop(self.settings, self.disk, around)
        self._guarded(self._begin_life)

    def die(self, *, power: bool = False) -> None:
        self._close()
        self.process += 1
        if power:
            self.disk.lose_power(self.rng)
        else:
            self.disk.kill_process()
        self._world.schedule.after(RESTART_SECONDS, self.start)

    def wake(self, at: float = 0.0) -> None:
        at = max(at, self._world.schedule.now + TURN_SECONDS)
        if self.system is not None and (self._wake_at is None or at < self._wake_at):
            self._wake_at = at
            self._world.schedule.at(at, lambda: self._wake_at == at and self._guarded(self._turn))

    def _guarded(self, act) -> None:
        try:
            act()
        except (PowerLoss, StorageFailed) as death:
            assert self.disk.injected, death
            self.die(power=isinstance(death, PowerLoss))

    def _begin_life(self) -> None:
        transport = self._world.network.memory.transport(LIMITS)
        try:
            directory = self._directory = self._loop.open()
            if directory is None:
                self.system = self._loop.build_waiting(
                    self.settings, transport, self._clock, make_codec(), {}
                )
            else:
                self.system, applier = self._serving(directory, transport)
                self._loop.begin_serving(self.system, applier)
        except StorageFailed:
            raise
        except StorageError as error:
            self._end_life(error)
        self.wake()

    def _serving(self, directory: DataDirectory, transport):
        found = bootstrap_of(directory, self.settings, self._loop.rejoin)
        seeding = self._loop.seeding()
        return build_node(
            self.settings,
            directory.open_log(segment_bytes=SEGMENT_BYTES),
            transport=transport,
            clock=self._clock,
            rng=(rng := Random(self.rng.getrandbits(64))),
            platform=simulated_platform(rng),
            bootstrap=replace(found, seeding=seeding),
            fence=directory.fence(),
            unix_time=self._unix_time,
        )

    def _end_life(self, error: StorageError | None = None) -> None:
        directory = self._directory
        if self.system is not None:
            self.system.close()
        self._close()
        if directory is not None:
            directory.close()
        self._loop.end(error)
        self._begin_life()

    def _close(self) -> None:
        if self.system is not None:
            self.system.abort()
        self.system = self._directory = self._wake_at = None

    def _turn(self) -> None:
        system, self._wake_at = self.system, None
        system.turn(0.0)
        transport = system._transport
        if system._stopping:
            self._end_life()
        elif PEER_PORT in transport.ready_ports or transport.mail:
            self.wake()
        elif (deadline := system.next_deadline()) is not None:
            self.wake(self._clock.true_time(deadline) + 1e-6)
