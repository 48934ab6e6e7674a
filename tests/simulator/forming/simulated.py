"""The stories' world on the simulator's network, disks and clocks. All that happens follows from the seed."""

from concurrent.futures import Future
from itertools import count
from pathlib import Path
from random import Random

from actors.memory_transport import MemoryFrame
from kvstore import protocol
from kvstore.archive.replay import Rebuilt
from kvstore.archive.restore import snapshot_of
from kvstore.node.config.settings import NodeSettings
from kvstore.protocol.admin import AdminRequest, Initialise, WantVoters, encode_admin
from kvstore.state_machine.state_machine import StoreMachine
from raft import Configuration
from raft.disk.directory_from_snapshot import restore_directory
from raft.state_machine import restore_all
from tests.simulator.clocks import Schedule
from tests.simulator.disk import LANDMARKS, HostileDisk, disk_error
from tests.simulator.forming.machine import Machine
from tests.simulator.forming.world import PATIENCE_SECONDS, SPARE_AFTER_SECONDS, THREE, Seen, World, spoiled
from tests.simulator.network import FaultyNetwork
from tests.simulator.swarm import draw
from tests.simulator.tracing import Trace, Violation
from tests.unit.raft.disk.simulated import PowerLoss

STEP_SECONDS = 0.25
DATA = Path("/data")
ONE_NAME = "tcp://all.internal:7101"


class SimulatedWorld(World):
    def __init__(self, seed: int, *, is_calm: bool = False) -> None:
        super().__init__(seed)
        self.schedule = Schedule()
        self.days = 0  # by which the calendar has jumped
        self.machines: dict[str, Machine] = {}
        self.restore_seconds = 1.0
        self._is_calm = is_calm
        self._swarm = draw(Random(self.rng.getrandbits(64)))
        self.network = FaultyNetwork(
            self.schedule,
            Random(self.rng.getrandbits(64)),
            self._swarm,
            Trace(self.schedule, keep=False),
            departure=lambda frame: self.schedule.now,
            was_sent=lambda *_: True,
            landed=self._landed,
        )
        self.network.heal()
        self._route, self.network.memory.route = self.network.memory.route, self._route_unless_cut
        self._numbers = count(1)
        self._apart: set[str] = set()
        self._hidden: set[str] = set()
        self._archive: tuple[list[bytes], str, int] | None = None
        self._writes: dict[bytes, tuple] = {}  # by key: the connection, and whether its session is open
        self._acknowledged: list[bytes] = []
        self._is_writing = True

    # -- machines --------------------------------------------------------------------------------------

    def start(self, label: str, /, **settings: object) -> None:
        if label not in self.machines:
            self.machines[label] = Machine(self, label, self._new_address())
        machine = self.machines[label]
        usual = {
            "name": label,
            "seeds": (ONE_NAME,)
            if self.is_one_name
            else tuple(f"tcp://{name}.internal:7101" for name in THREE),
            "founders": self.founders,
            "restore_from": "archive" if self.restores else "",
            "spare_after_seconds": SPARE_AFTER_SECONDS,
            "heartbeat_interval_ms": 150,
            "election_timeout_ms": 600,
            "snapshot_interval_entries": 50,
            "trailing_entries": 5,
        }
        usual["awaits_init"] = not (self.founds_unasked or (usual | settings)["restore_from"])
        peer, client, watch = (f"tcp://{machine.address}:{port}" for port in (7101, 7001, 7201))
        machine.settings = NodeSettings(
            data_dir=DATA, peer=peer, client=client, watch=watch, cluster={}, cluster_id=0, **usual | settings
        )
        machine.start()

    def kill(self, name: str) -> None:
        self.machines[name].settings = None
        self.machines[name].die(power=self.rng.random() < 0.5)

    def swap_volume(self, name: str, volume: object = None) -> object:
        machine = self.machines[name]
        before, machine.disk = machine.disk, volume or HostileDisk(Random(self.rng.getrandbits(64)))
        return before

    def damage(self, name: str) -> None:
        disk = self.machines[name].disk
        contents, directories = disk.image()
        for path in spoiled(list(contents), DATA, self.rng):
            contents[path] = contents[path][:20]
        disk.put_back((contents, directories))

    def move(self, name: str) -> None:
        machine, new = self.machines[name], self._new_address()
        stopped = [each for each in self.machines.values() if each.settings is None and each is not machine]
        if stopped and self.rng.random() < 0.5:
            other = self.rng.choice(stopped)
            new, other.address = other.address, machine.address
        machine.address = new

    def _new_address(self) -> str:
        number = next(self._numbers)
        return f"10.0.{number // 250}.{number % 250 + 1}"

    # -- network and names -----------------------------------------------------------------------------

    def cut_off(self, *names: str) -> None:
        self._apart = {*names}

    def hide(self, *names: str) -> None:
        self._hidden = {*names}

    def look_up(self, asker: Machine) -> dict[str, tuple[str, ...]]:
        known = {label: each for label, each in self.machines.items() if label not in self._hidden}

        def hosts(seed: str) -> list[Machine]:
            if seed == ONE_NAME:
                return [each for each in known.values() if each.settings is not None]
            return [each for label, each in known.items() if seed == f"tcp://{label}.internal:7101"]

        return {
            seed: tuple(f"tcp://{each.address}:7101" for each in hosts(seed)) for seed in asker.settings.seeds
        }

    def _at(self, endpoint: str) -> Machine | None:
        return next((each for each in self.machines.values() if f"//{each.address}:" in endpoint), None)

    def _route_unless_cut(self, frame: MemoryFrame) -> None:
        target = self._at(frame.endpoint) if frame.plane == "peer" and self._apart else None
        if target is None or (target.label in self._apart) == (frame.source in self._apart):
            self._route(frame)

    def _landed(self, frame: MemoryFrame) -> None:
        if (machine := self._at(frame.endpoint)) is not None:
            machine.wake()

    def trouble(self) -> None:
        if self._is_calm:
            return
        network, swarm, rng = self.network, self._swarm, self.rng
        network.loss, network.duplicate = swarm.loss, swarm.duplicate
        network.delay_seconds, network.reorder = swarm.delay_seconds, swarm.reorder
        apart = self._apart
        for _ in range(rng.choice([0, 3, 8, 14])):
            machine = rng.choice([each for each in self.machines.values() if each.settings is not None])
            fault = rng.choice(["kill", "power", "ambush", "ambush", "ambush", "partition", "none"])
            if fault == "ambush":
                failure = disk_error(rng) if rng.random() < 0.2 else PowerLoss()
                machine.disk.lay_ambush(rng.randrange(rng.choice([4, 40])), failure, rng.choice(LANDMARKS))
            elif fault == "partition":
                self._apart = apart or {machine.label}
            elif fault != "none" and machine.system is not None:
                machine.die(power=fault == "power")
            self.wait(rng.uniform(0.2, 2.0))
        self._apart = apart
        network.heal()
        for machine in self.machines.values():
            machine.disk.clear_ambush()

    # -- the archive -----------------------------------------------------------------------------------

    def await_archive(self) -> None:
        self._is_writing = False
        self.wait(3)
        self.until("a node leads", lambda _: self.leader())
        leader = self.leader()
        self._archive = (
            list(self.store_of(leader).snapshot()),
            f"{self.clusters[-1]:016x}",
            self._core(leader).term,
        )
        self._is_writing = True

    def restore(self, machine: Machine, cluster_id: int, storage_id: int, members: dict[str, str]) -> Future:
        result, process = Future(), machine.process

        def finish() -> None:
            if self._archive is None:
                result.set_result(False if machine.settings.allow_empty_source else "the source is empty")
                return
            content, old_id, term = self._archive
            store = StoreMachine.offline()
            restore_all(store, content)
            store.await_bump()
            meta, content = snapshot_of(
                Rebuilt(store, old_id, term), Configuration(members, addresses=members).encode()
            )
            ids = f"{cluster_id:016x}", machine.settings.name, f"{storage_id:016x}"
            restore_directory(DATA, *ids, meta, content, machine.disk)
            result.set_result(True)

        self.schedule.after(
            self.restore_seconds, lambda: machine.process == process and machine._guarded(finish)
        )
        return result

    # -- clients ---------------------------------------------------------------------------------------

    def leader(self) -> Machine | None:
        leaders = [
            each for each in self.machines.values() if each.serves and self._core(each).role.value == "leader"
        ]
        return max(leaders, key=lambda each: self._core(each).term, default=None)

    def _core(self, machine: Machine):
        return machine.actor("replication")._core

    def store_of(self, machine: Machine) -> StoreMachine:
        return machine.actor("applier")._machine

    def ask(self, request: AdminRequest, label: str = "") -> list:
        """Repeats an operator's request until a node gives a result, by default the leader."""
        for _ in range(PATIENCE_SECONDS // 4):
            if (machine := self.machines[label] if label else self.leader()) is None:
                self.wait(4)
                continue
            connection = self._send(machine, protocol.ADMIN, encode_admin(request))
            for _ in range(16):
                self.wait(STEP_SECONDS)
                if (result := _result(connection)) is not None:
                    return result
        raise Violation(f"no answer to {request}")

    def post(self, label: str, actor: str, message: object) -> None:
        self.machines[label].system.post(actor, message)
        self.machines[label].wake()

    def init(self, name: str) -> None:
        assert self.ask(Initialise(self.rng.randbytes(16)), name)[0] == protocol.OK
        self.until("the founders have promised", lambda _: all(self._has_promised(each) for each in THREE))

    def try_init(self, name: str) -> None:
        self._send(self.machines[name], protocol.ADMIN, encode_admin(Initialise(self.rng.randbytes(16))))

    def _has_promised(self, name: str) -> bool:
        machine = self.machines[name]
        return machine.serves or (
            machine.system is not None and machine.actor("gateway")._home.pending.promise
        )

    def want_voters(self, count: int) -> None:
        results = (self.ask(WantVoters(count)) for _ in range(10))
        assert any(result[0] == protocol.OK for result in results)

    def _send(self, machine: Machine, kind: int, body: bytes):
        connection = self.network.memory.connect_client(machine.settings.client)
        connection.send(protocol.encode_request(kind, 1, 3000, [body]))
        return connection

    def step(self) -> float:
        for key, (connection, has_session) in list(self._writes.items()):
            result = _result(connection, 2 if has_session else 1)
            is_done = result is not None and result[0] == protocol.OK
            if is_done and not has_session:
                body = protocol.put_body(result[2], 1, 0, key, b"v")
                connection.send(protocol.encode_request(protocol.WRITE, 2, 3000, [body]))
                self._writes[key] = connection, True
            elif result is not None or len(self._writes) > 20:
                self._acknowledged += [key] if is_done else []
                self._writes.pop(key)[0].close()
        if self._is_writing and (leader := self.leader()) is not None:
            opening = protocol.open_session_body(self.rng.randbytes(protocol.NONCE_BYTES))
            self._writes[b"/%d" % next(self._numbers)] = self._send(leader, protocol.WRITE, opening), False
        self.schedule.run_until(self.schedule.now + STEP_SECONDS)
        return STEP_SECONDS

    def forget_writes(self) -> None:
        self._acknowledged.clear()

    def check_writes(self) -> None:
        self._writes.clear()
        earlier = list(self._acknowledged)
        self.until("a write is acknowledged", lambda _: len(self._acknowledged) > len(earlier))
        newest = self._acknowledged[-1]
        self.until("a leader has that write", lambda _: newest in self._keys())
        if lost := [key for key in earlier if key not in self._keys()]:
            raise Violation(
                f"{len(lost)} of {len(earlier)} acknowledged writes are lost, such as {lost[0]!r}"
            )

    def _keys(self):
        leader = self.leader()
        return () if leader is None else self.store_of(leader).store._records

    def look(self) -> dict[str, Seen]:
        return {label: self._seen(each) for label, each in self.machines.items() if each.system is not None}

    def _seen(self, machine: Machine) -> Seen:
        gateway = machine.actor("gateway")
        if not machine.serves:
            return Seen.of(gateway._status())
        if not hasattr(gateway, "membership"):
            return Seen()  # before its first turn
        core, membership = self._core(machine), gateway.membership
        status = {
            **gateway._own_figures(),
            "cluster_id": machine._directory.identity.cluster_id,
            "role": core.role.value,
            "term": core.term,
            "members": membership.members() if core.is_same_member(core.configuration) else {},
            "is_joint": membership.is_joint or not membership.is_committed or bool(gateway._peers.refused_by),
            "aside": {path.parts[3] for path in machine.disk.contents() if path.parts[2] == "aside"},
        }
        return Seen.of(status)


def _result(connection, request_id: int = 1) -> list | None:
    """The network may deliver the answer to an earlier request again."""
    for payload in connection.receive():
        reply = protocol.decode_reply(payload)
        if isinstance(reply, protocol.Results) and reply.first_request_id == request_id:
            return protocol.split_results(reply.blob, 1)[0]
    return None
