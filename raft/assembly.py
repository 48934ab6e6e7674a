"""Puts the actors of one replica together with its state machine, storage, transport and clock.

Owns the storage and the transport. Knows nothing of threads, or of the program's requests.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from random import Random

from actors import Clock, Codec, System, Transport, ZeroMqTransport
from actors.own_port import is_private, without_wildcard
from actors.shared_key import SharedKey
from actors.transport import PEER_PORT
from raft.applier.replica_applier import ReplicaApplier
from raft.core import Core
from raft.core.entries import NodeId, Recovered
from raft.core.errors import BadArgument
from raft.core.membership import Configuration
from raft.core.ready import Right
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import OsFiles
from raft.disk.wal import WriteAheadLog
from raft.election_timer_actor import ElectionActor
from raft.fence_mark import Fence, MemoryFence, withdraw_behind
from raft.guard.applier import GuardedApplier
from raft.guard.journal import Journal, JournaledMemory
from raft.guard.machine import Guarded
from raft.guard.replication import GuardedReplication
from raft.message_tags import register_messages
from raft.proposer.forwarded_changes import ChangeForwarder
from raft.proposer.proposer_actor import ProposerActor
from raft.proposer.replica_settings import ReplicaSettings
from raft.replication.introductions import IntroducingReplication
from raft.replication.meetings import IN_MEMORY, home_of_replica
from raft.state_machine import StateMachine
from raft.storage import Storage

CLASS_STOP_TIMEOUTS = 10  # election timeouts that a replicated class may wait at a stop for pending commands


@dataclass(frozen=True, slots=True)
class Plan:
    """The arguments of a Replica, and the callbacks of its proposer."""

    node_id: NodeId
    machine: StateMachine
    members: Mapping[NodeId, str]
    joins: bool
    forwards: bool
    listen: str | None
    key: SharedKey | None
    insecure: bool
    settings: ReplicaSettings
    clock: Clock
    rng: Random
    callbacks: Mapping[str, Callable[..., None]]


class Assembly:
    """The wired-up parts of a replica. Owned by one Replica, which runs the `system`.

    The constructor raises StorageError or EndpointUnusable.
    """

    def __init__(
        self, plan: Plan, storage: Storage | DataDirectory | Path | str, transport: Transport | None
    ) -> None:
        self.plan = plan
        self.directory: DataDirectory | None = None
        self._guard: GuardedApplier | None = None  # set only if the machine is a replicated class
        if isinstance(storage, Path | str):
            storage = DataDirectory(Path(storage), f"{plan.settings.cluster_id:016x}", plan.node_id)
        if isinstance(storage, DataDirectory):
            self.directory, storage = storage, storage.open_log(drops_bodies=True)
        self.storage: Storage = storage
        self._has_own_transport = transport is None  # a transport from the caller cannot be reopened
        self._runs = 1
        self.starts_over = False  # the system has stopped in order to restart from another snapshot
        try:
            self._connect(transport)
        except BaseException:
            self.close(has_failed=True)
            raise

    def stop(self) -> None:
        """Stops the system. May be called from any thread.

        The actors get one election timeout to finish, in which a leader hands over. A replicated class gets
        CLASS_STOP_TIMEOUTS of them, because it also waits for its pending commands to commit.
        """
        timeouts = 1 if self._guard is None else CLASS_STOP_TIMEOUTS
        self.system.stop(timeouts * self.plan.settings.election_timeout_seconds)

    def start_over(self) -> None:
        """Builds new actors after the replayed state proved wrong. They start from another snapshot."""
        machine, directory = self.plan.machine, self.directory
        assert isinstance(machine, Guarded) and self._guard and directory, "only a class starts over"
        self._guard.close()
        machine.reset()
        self._runs, self.starts_over = self._runs + 1, False
        self.storage = directory.open_log(drops_bodies=True)
        self._connect(None)

    def close(self, *, has_failed: bool) -> None:
        if has_failed:  # after a clean stop, the replication actor has closed the storage
            with suppress(Exception):  # the caller gets the first failure, not this one
                self.storage.close()
        if self._guard is not None:
            self._guard.close()
        self.release_directory()

    def release_directory(self) -> None:
        if self.directory is not None:
            self.directory.close()

    def _connect(self, transport: Transport | None) -> None:
        transport = transport or ZeroMqTransport(guard=self.plan.key)
        try:
            self.system = self._build(transport)
            if self._has_own_transport and not (self.plan.key or self.plan.insecure):
                _refuse_if_open(transport.endpoint(PEER_PORT))  # only the system knows where a name leads
        except BaseException:
            transport.close()
            raise
        self.port = transport.endpoint(PEER_PORT) if isinstance(transport, ZeroMqTransport) else ""

    def _build(self, transport: Transport) -> System:
        plan, settings, directory = self.plan, self.plan.settings, self.directory
        storage_id = int(directory.founding.storage_id or "0", 16) if directory else 0
        codec = Codec()
        register_messages(codec)
        system = System(
            plan.node_id,
            transport,
            plan.clock,
            codec,
            cluster_id=settings.cluster_id,
            incarnation=plan.rng.getrandbits(63),
            storage_id=storage_id,
            welcomes_strangers=True,  # this node's log may lack the newest members (dissertation 4.1)
        )
        config = replace(settings.raft, incarnation=plan.rng.getrandbits(31))
        recovered, journal = self._load()
        right = directory.right if directory else Right.BY_NAME
        # A node that once joined a cluster must not found a new cluster alone.
        joins = plan.joins or (right is Right.JOINED and len(plan.members) == 1)
        # Only a node that founds writes these addresses to the log, so only it needs its peers' addresses
        # to resolve a wildcard.
        peers = () if joins or recovered.last_index else plan.members.values()
        members = {node_id: without_wildcard(endpoint, peers) for node_id, endpoint in plan.members.items()}
        self.founded = Configuration() if joins else Configuration(members, addresses=members)
        core = Core(plan.node_id, self.founded, recovered, config, storage_id=storage_id, right=right)
        # The time tells two runs apart even if the program gives both the same seed.
        session_name = f"{plan.node_id} {system.incarnation:x} {plan.clock.now()}".encode()
        applier, replication = self._make_pair(core, session_name, journal)
        system.add(self._make_proposer(session_name, applier.version))
        system.add(replication)
        applier.load(self.storage, recovered)
        system.add(applier)
        system.add(
            ElectionActor(
                election_timeout_seconds=settings.election_timeout_seconds,
                heartbeat_interval_seconds=settings.heartbeat_interval_seconds,
                rng=plan.rng,
                priority=config.priority,
            )
        )
        system.open_peer_port(plan.listen or plan.members[plan.node_id])
        for node_id, endpoint in members.items():
            if node_id != plan.node_id:
                system.connect_peer(node_id, endpoint)
        return system

    def _load(self) -> tuple[Recovered, Journal | None]:
        storage, directory = self.storage, self.directory
        if not isinstance(self.plan.machine, Guarded):
            return storage.load(), None
        if directory is not None and isinstance(storage, WriteAheadLog):
            journal = Journal(directory.path, directory.files)
            journal.read()
            return storage.load(skipped_index=journal.skipped_index), journal
        return storage.load(), storage.journal if isinstance(storage, JournaledMemory) else Journal(
            None, OsFiles()
        )

    def _make_pair(
        self, core: Core, session_name: bytes, journal: Journal | None
    ) -> tuple[ReplicaApplier, IntroducingReplication]:
        machine, settings, directory = self.plan.machine, self.plan.settings, self.directory
        fence: Fence = directory.fence() if directory else MemoryFence()
        withdraw_behind(fence, core)
        timeout, home = settings.election_timeout_seconds, IN_MEMORY
        if directory:
            home = home_of_replica(timeout, directory.keep_right, settings.cluster_id, awaits_all=True)
        if journal is None or not isinstance(machine, Guarded):
            applier = ReplicaApplier(machine, fence, session_name, settings.heartbeat_interval_seconds)
            return applier, IntroducingReplication(core, self.storage, home=home)
        start_over = self._stop_to_start_over
        guard = self._guard = GuardedApplier(machine, fence, session_name, settings, journal, start_over)
        return guard, GuardedReplication(core, self.storage, home, guard.last_state, timeout)

    def _stop_to_start_over(self, most_runs: int) -> bool:
        self.starts_over = self._has_own_transport and self._runs < most_runs
        if self.starts_over:
            self.system.stop()
        return self.starts_over

    def _make_proposer(self, session_name: bytes, version: int) -> ProposerActor:
        make: Callable[..., ProposerActor] = ProposerActor
        if self.plan.forwards:
            make = partial(ChangeForwarder, session_name, self.plan.settings.election_timeout_seconds)
        return make(version=version, **self.plan.callbacks)


def _refuse_if_open(endpoint: str) -> None:
    if not is_private(endpoint):
        raise BadArgument(
            f"without a key, anyone who reaches {endpoint} could change the state. Pass `keys` from "
            "make_key_file(), a loopback address, or insecure=True where the network keeps everyone else out"
        )
