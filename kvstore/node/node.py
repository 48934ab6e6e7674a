"""Builds and runs one node: the only file where everything meets.

Read it downwards: the directory is locked, the log recovered, the core made from it, the four actors added in
the order in which a put passes them, the sockets opened, and the loop run. Any later error ends the process.
"""

from __future__ import annotations

import logging
import os
import platform
import random
import secrets
import signal
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from math import ceil
from typing import Final, NamedTuple

from actors import (
    Clock,
    Codec,
    EndpointUnusable,
    System,
    SystemClock,
    Transport,
    TransportLimits,
    ZeroMqTransport,
    library_version,
)
from actors.reserve import with_reserve
from kvstore import protocol
from kvstore.backup.restorable_check import CheckedRestore
from kvstore.gateway.allowed_public_keys import KnownKeys
from kvstore.gateway.clocks import ClockReading, Clocks
from kvstore.gateway.cluster_version import KnownVersion, VersionApplied
from kvstore.gateway.connections import CLIENT_PORT, Forwarded, OpenChannels, Returned
from kvstore.gateway.gateway_actor import GatewayActor, Spent
from kvstore.gateway.gossip import GossipSettings
from kvstore.gateway.members_behind import BehindNotice
from kvstore.gateway.membership_requests import ChangeVoters
from kvstore.gateway.memory_alarm import MemoryNotice
from kvstore.gateway.metrics import series_of_loop
from kvstore.gateway.overview import Sources
from kvstore.gateway.peers import Announce, MemberNews, StorageRefused
from kvstore.gateway.space_alarm import SpaceNotice
from kvstore.key_files import read_cluster_keys
from kvstore.node.await_own_names import await_own_names
from kvstore.node.certificate_watch import CertificateWatch, check_certificates, tls_files
from kvstore.node.clock_notes import ClockNotes
from kvstore.node.connection_permissions import NodeGuard
from kvstore.node.ephemeral_port_warning import warn_of_outgoing_ports
from kvstore.node.find_own_cluster import Origin, compare_endpoint, open_directory, origin_of, rejoin
from kvstore.node.key_file_watch import join_guard
from kvstore.node.node_without_cluster import MEMBER_NEWS_TAG
from kvstore.node.raise_after_restore import RaiseAfterRestore, noted_bump
from kvstore.node.run_loop import RunLoop
from kvstore.node.seeded_process import run_seeded
from kvstore.node.settings import NodeSettings
from kvstore.node.side_processes import etcd_process, http_process
from kvstore.node.source_watch import SourceWatch
from kvstore.node.store_applier import StoreApplier
from kvstore.node.store_replication import StoreReplication
from kvstore.node.systemd import ServiceManager
from kvstore.node.tcp_loss_counts import tcp_segments
from kvstore.node.vitals import process_vitals
from kvstore.node.watch_channels import Port
from kvstore.process import logs
from kvstore.process.headroom import NODE_FLOOR_BYTES, PROXY_BYTES, Headroom
from kvstore.process.memory import (
    freeze,
    keep_freed_memory,
    slow_collector,
    stop_collecting,
    use_large_pages,
)
from kvstore.process.memory_limit import MemoryGauge
from kvstore.process.open_files import MIN_CONNECTIONS, raise_open_files, warn_of_few
from kvstore.process.signals import stopping_signals
from kvstore.protocol.admin import split_address
from kvstore.seeds.hello import Hello, Introduction
from kvstore.state_machine.chores import Chores
from kvstore.state_machine.compaction_policy import Compactor
from kvstore.state_machine.lease_expiry import Household, LeaseExpiry
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.version import VERSION
from kvstore.watch.hub import MAX_INCARNATION, MAX_PATH_PREFIXES, MAX_STREAMS, WatchHub
from kvstore.watch.streams_by_key import MAX_SCANNED_STREAMS
from raft import Configuration, Core
from raft.applier.applier_actor import WATCH_PORT
from raft.core.entries import Recovered
from raft.core.raft_config import MEBIBYTE
from raft.disk.data_directory import LOG_NAME, DataDirectory
from raft.disk.file_system import KEPT_DESCRIPTORS, OsFiles
from raft.disk.snapshot_files import snapshot_name
from raft.election_timer_actor import ElectionActor
from raft.fence_mark import Fence, MemoryFence, restored_unless_fenced, withdraw_behind
from raft.message_tags import FIRST_FREE_TAG, register_messages
from raft.replication.meetings import Home
from raft.storage import Storage

log = logging.getLogger("assent.node")

# The protocol limits the frames of clients and the topics of the watch hub.
LIMITS = TransportLimits(client_frame_bytes=protocol.MAX_FRAME_BYTES, topic_bytes=protocol.MAX_TOPIC_BYTES)
_FIRST_LOCAL_TAG = 192  # these messages never leave the node, so their tags may change at any time

MakeTransport = Callable[[TransportLimits, NodeGuard | None], Transport]

# For the sockets and files of a node with eight peers.
NODE_DESCRIPTORS: Final = 128
# When few connections are allowed, clients have less time for their handshake. Refused connections keep their
# descriptors for this time, and in a crowd a free place waits until they have ended.
FEW_HANDSHAKE_SECONDS: Final = 2.0


def run_node(settings: NodeSettings, make_transport: MakeTransport = ZeroMqTransport) -> None:
    """Runs a node until SIGTERM or SIGINT. Returns after a clean stop.

    Raises StorageError if the data directory cannot be used, EndpointUnusable if a port cannot be bound,
    OwnNameUnknown if the host name of one stays unknown, CertificateUnusable, and whatever ends an actor.
    """
    logs.configure(settings.name, settings.log_level, settings.log_format)
    check_certificates(settings)
    limits = within_open_files(LIMITS)
    warn_of_outgoing_ports((settings.peer, settings.client, settings.watch))
    guard = NodeGuard(read_cluster_keys(settings.keys)) if settings.keys else None
    is_free_threaded = "t" in sys.abiflags
    remedy = slow_collector(sys.version_info[:3], is_free_threaded=is_free_threaded)
    if remedy is not None:
        log.warning("event=slow_garbage_collector python=%s remedy=%r", platform.python_version(), remedy)
    manager = ServiceManager(os.environ)
    stopping = _Stopping(settings.election_timeout_ms / 1000, manager)
    with ExitStack() as stack:
        stack.enter_context(http_process(settings, guard))  # which tells that a node is alive while it starts
        process = _Process(limits, guard, stopping, manager, make_transport)
        goes_on = await_own_names(settings, lambda: stopping.is_asked)
        if goes_on and settings.seeds:
            run_seeded(settings, process.run_phase, lambda: stopping.is_asked)
        elif goes_on:
            process.run_unseeded(settings)
    log.info("stopped")


class _Process(NamedTuple):
    """What stays when a node with seeds begins another phase."""

    limits: TransportLimits
    guard: NodeGuard | None
    stopping: _Stopping
    manager: ServiceManager
    make_transport: MakeTransport

    def run_unseeded(self, settings: NodeSettings) -> None:
        hosts: dict[str, str] = {}
        while directory := open_directory(
            settings, lambda: self.stopping.is_asked, self.guard, self.manager, hosts
        ):
            with closing(directory):
                cluster_id = self.serve(settings, directory, hosts)
            if cluster_id is None:
                return
            rejoin(settings, cluster_id, OsFiles())
            if self.guard is not None:
                self.guard.forget_users()

    def run_phase(self, settings: NodeSettings, loop: RunLoop, directory: DataDirectory | None) -> None:
        if self.guard is not None:
            self.guard.forget_users()
        if directory is not None:
            self.serve(settings, directory, {}, loop)
            return
        about: dict[str, object] = {"version": VERSION, "libzmq": library_version()}
        with closing(self.make_transport(self.limits, self.guard)) as transport:
            system = loop.build_waiting(settings, transport, SystemClock(), _make_codec(), about)
            join_guard(self.guard, system, transport, settings)
            self.stopping.watch_over(system)
            log.info("waiting name=%s peer=%s", settings.name, settings.advertised_peer)
            self.manager.tell_ready(system, "waits for its cluster")
            system.run()

    def serve(
        self,
        settings: NodeSettings,
        directory: DataDirectory,
        hosts: dict[str, str],
        loop: RunLoop | None = None,
    ) -> int | None:
        """Serves until it is told to stop. Returns the cluster that a displaced node is to rejoin."""
        rejoins: list[int] = []

        def stop_to_rejoin(cluster_id: int) -> None:
            rejoins.append(cluster_id)
            system.stop()

        stop_collecting()
        keep_freed_memory()
        gauge = MemoryGauge(settings.memory_mib * MEBIBYTE, spared_bytes=PROXY_BYTES if settings.etcd else 0)
        settings = replace(settings, most_memory_mib=gauge.read().most_bytes // MEBIBYTE)
        self.manager.tell_recovery(sum(file.stat().st_size for file in (directory.path / LOG_NAME).glob("*")))
        origin = replace(
            origin_of(directory, settings),
            rejoin=stop_to_rejoin if loop is None else loop.rejoin,
            hosts=hosts,
            seeding=None if loop is None else loop.seeding(),
        )
        with ExitStack() as undo:  # the process may go on after damage was found
            storage = directory.open_log(drops_bodies=True)
            if loop is not None:
                undo.callback(storage.abandon)
            transport = undo.enter_context(closing(self.make_transport(self.limits, self.guard)))
            system = build_system(
                settings,
                storage,
                fence=directory.fence(),
                transport=transport,
                clock=SystemClock(),
                unix_time=time.time,
                rng=random.Random(secrets.randbits(64)),
                origin=origin,
                guard=self.guard,
                gauge=gauge,
                source_watch=_make_source_watch(settings),
            )
            undo.pop_all()
        if loop is not None:
            loop.stop = system.stop
        self._run(settings, system, transport)
        return rejoins[0] if rejoins else None

    def _run(self, settings: NodeSettings, system: System, transport: Transport) -> None:
        self.stopping.watch_over(system)
        freeze()
        use_large_pages()
        log.info(
            "started pid=%d client=%s watch=%s peer=%s",
            os.getpid(),
            *map(system.endpoint, ("client", "watch", "peer")),
        )
        if settings.insecure and self.guard is None:
            log.warning("insecure=true everyone who reaches these addresses can read and write all data")
        self.manager.tell_ready(system, f"serves clients at {settings.advertised_client}")
        with etcd_process(settings, self.guard, transport):
            system.run()


class _Stopping:
    """Handles the signals that stop a node. Owned by run_node.

    After the first signal a leader has an election timeout to transfer its leadership. The second one ends
    the node at once.
    """

    def __init__(self, grace_seconds: float, manager: ServiceManager) -> None:
        self.is_asked = False
        self._manager = manager
        self._grace_seconds = grace_seconds
        self._system: System | None = None
        for signal_number in stopping_signals():
            signal.signal(signal_number, self._on_signal)

    def watch_over(self, system: System) -> None:
        self._system = system
        if self.is_asked:
            system.stop()

    def _on_signal(self, *_: object) -> None:
        grace_seconds = 0.0 if self.is_asked else self._grace_seconds
        self.is_asked = True
        if self._system is not None:
            self._system.stop(grace_seconds)
        self._manager.tell("STOPPING=1", "STATUS=stops")


def build_system(
    settings: NodeSettings,
    storage: Storage,
    *,
    transport: Transport,
    clock: Clock,
    rng: random.Random,
    origin: Origin | None = None,
    fence: Fence | None = None,
    guard: NodeGuard | None = None,
    unix_time: Callable[[], float] | None = None,
    gauge: MemoryGauge | None = None,
    source_watch: SourceWatch | None = None,
) -> System:
    """The actors and ports of one node, ready to run.

    Disk, network, clock and randomness come in as arguments, so that a simulator can run the same actors. The
    default `origin` is that of the settings. The default `fence` is forgotten at a restart. The transport
    must have the same `guard`. Without `unix_time`, the node records no times and authors, and never raises
    the cluster version.
    """
    if origin is None:
        origin = Origin(settings.cluster_id, 0, settings.cluster)
    system = System(
        settings.name,
        transport,
        clock,
        _make_codec(),
        cluster_id=origin.cluster_id,
        incarnation=rng.getrandbits(63),
        storage_id=origin.storage_id,
        # A node must listen to members that its own configuration does not have yet (dissertation 4.1).
        welcomes_strangers=True,
    )
    # In a turn, actors run in this order: gateway, replication, applier, and election last.
    recovered = storage.load()
    fence = fence if fence is not None else MemoryFence()
    clocks = None if unix_time is None else Clocks(unix_time, clock.now)
    replication = _make_replication(settings, origin, storage, recovered, rng, fence, clocks)
    applier, raising = _make_applier(
        settings, storage, recovered, rng, fence, transport, guard, clocks, system.incarnation
    )
    sources = _make_sources(applier, transport, gauge)
    sources.causes += [replication.causes, raising.causes]
    sources.stored = replication.stored
    gateway = _make_gateway(settings, origin, system, clock, guard, sources, unix_time or time.time, clocks)
    applier.address_of = gateway.address_of
    applier.send_watchers_away_while(settings.name, lambda: gateway.gossip.is_behind())
    election = _make_election(settings, rng)
    for actor in (gateway, replication, applier, election):
        system.add(actor)
    join_guard(guard, system, transport, settings)
    if certificates := list(tls_files(settings)):
        system.add(certificate_watch := CertificateWatch(certificates))
        sources.causes.append(certificate_watch.causes)
    if source_watch is not None:
        system.add(source_watch)
        sources.causes.append(lambda _: source_watch.causes(applier.known_archives(origin.cluster_id)))
    _open_ports(system, settings, transport, gateway, replication, applier)
    return system


def _open_ports(
    system: System,
    settings: NodeSettings,
    transport: Transport,
    gateway: GatewayActor,
    replication: StoreReplication,
    applier: StoreApplier,
) -> None:
    # Must be done before any frame is received: only then are nodes with a wrong data directory refused.
    for node, address in replication.addresses().items():
        with suppress(EndpointUnusable):  # the gateway tries again, and logs it
            system.connect_peer(node, *split_address(address))
    system.open_peer_port(settings.peer)
    system.open_client_port(gateway, CLIENT_PORT, settings.client)
    system.open_publisher(applier, WATCH_PORT, settings.watch)
    if isinstance(transport, ZeroMqTransport):
        for port in system.ports:
            transport.track_origins(port)


def _make_source_watch(settings: NodeSettings) -> SourceWatch | None:
    if not settings.restore_from:
        return None
    from kvstore.node.restore_source import read_source  # other nodes never load the code of archives

    read = partial(read_source, settings.restore_from, settings.encryption_key)
    return SourceWatch(settings.restore_from, read, may_be_empty=settings.allow_empty_source)


def _make_sources(applier: StoreApplier, transport: Transport, gauge: MemoryGauge | None) -> Sources:
    most = transport.limits.client_connections
    sources = Sources(
        connections=lambda: (transport.connections(CLIENT_PORT), transport.connections(WATCH_PORT), most),
        may=applier.may,
        watchers=lambda: applier.watchers,
        leases=applier.leases_by_user,
        nearly_full=applier.nearly_full,
        causes=[applier.causes],
    )
    if gauge is not None:
        applier.read_memory = gauge.read

        # Not by --memory-mib: a store that has outgrown that can still be listed and saved.
        headroom = Headroom(NODE_FLOOR_BYTES)

        def memory() -> tuple[int, int, int, int]:
            headroom.tidy()
            now = gauge.read()
            return now.own_bytes, now.free_bytes, applier.stored_bytes(), now.others_bytes

        sources.memory = memory
        sources.has_memory_for = headroom.admits
    sources.is_open, sources.address_of = _port(transport, CLIENT_PORT)
    return sources


def _port(transport: Transport, name: str) -> Port:
    """Only real sockets have addresses. Over another transport, a connection counts as open for good."""
    if not isinstance(transport, ZeroMqTransport):
        return Port()
    return Port(partial(transport.is_open, name), partial(transport.address_of, name))


def _make_codec() -> Codec:
    codec = Codec()
    register_messages(codec)
    for tag, message in enumerate((Announce, StorageRefused, SpaceNotice), FIRST_FREE_TAG):
        codec.register(tag, message, remote=True)
    codec.register(MEMBER_NEWS_TAG, MemberNews, remote=True)
    codec.register(FIRST_FREE_TAG + 5, KnownVersion, remote=True)
    codec.register(FIRST_FREE_TAG + 7, ClockReading, remote=True)  # 6 had another meaning in version 0.3
    for tag, relayed in enumerate((Forwarded, Returned, OpenChannels), FIRST_FREE_TAG + 20):
        codec.register(tag, relayed, remote=True)
    codec.register(FIRST_FREE_TAG + 8, Hello, remote=True)
    codec.register(FIRST_FREE_TAG + 9, MemoryNotice, remote=True)
    codec.register(FIRST_FREE_TAG + 10, Introduction, remote=True)
    codec.register(FIRST_FREE_TAG + 11, BehindNotice, remote=True, is_express=True)
    codec.register(_FIRST_LOCAL_TAG, KnownKeys)
    codec.register(_FIRST_LOCAL_TAG + 1, Spent)
    codec.register(_FIRST_LOCAL_TAG + 2, VersionApplied)
    codec.register(_FIRST_LOCAL_TAG + 3, ChangeVoters)
    return codec


def _make_gateway(
    settings: NodeSettings,
    origin: Origin,
    system: System,
    clock: Clock,
    guard: NodeGuard | None,
    sources: Sources,
    unix_time: Callable[[], float],
    clocks: Clocks | None,
) -> GatewayActor:
    process = process_vitals(clock, settings.data_dir)

    def vitals() -> dict[str, object]:
        return {**process(), "watchers": system.connections(WATCH_PORT), "gateway_processes": []}

    return GatewayActor(
        incarnation=system.incarnation,
        vitals=vitals,
        gossip=GossipSettings(
            is_open=settings.is_open,
            has_keys=guard is not None,
            spare_after_seconds=settings.spare_after_seconds,
            unix_time=unix_time,
            clocks=clocks,
            hosts=origin.hosts,
            seeding=origin.seeding,
            listed=tuple(settings.cluster),
        ),
        measure_loop=lambda: {**series_of_loop(system), **tcp_segments()},
        guard=guard,
        sources=sources,
        announce=Announce(
            settings.advertised_client, settings.advertised_watch, settings.advertised_peer, origin.cluster_id
        ),
        storage_id=origin.storage_id,
        about={
            "cluster_id": f"{origin.cluster_id:016x}",
            "version": VERSION,
            "libzmq": library_version(),
            "insecure": settings.insecure,
            "election_timeout_ms": settings.election_timeout_ms,
            "etcd": settings.etcd_url,
            "spare_after_seconds": settings.spare_after_seconds,
        },
        quota_bytes=settings.quota_mib * MEBIBYTE,
    )


def _make_replication(
    settings: NodeSettings,
    origin: Origin,
    storage: Storage,
    recovered: Recovered,
    rng: random.Random,
    fence: Fence,
    clocks: Clocks | None,
) -> StoreReplication:
    log.info(
        "recovered term=%d last_index=%d commit_index=%d",
        recovered.hard_state.term,
        recovered.last_index,
        recovered.hard_state.commit_index,
    )
    config = replace(settings.raft_config, incarnation=rng.getrandbits(31))
    members = origin.members or {}
    founding = Configuration(members, addresses=members)
    core = Core(
        settings.name,
        founding,
        recovered,
        config,
        storage_id=origin.storage_id,
        right=origin.right,
        ids_in_addresses=True,
    )
    if config.priority == 0 and origin.members == {} and core.configuration.electorate == {settings.name}:
        # A recovered survivor has its old settings, and without a leader no other voter could be added.
        core.config = replace(config, priority=1)
        log.warning(
            "event=priority_raised to=1 reason=%r remedy=%r",
            "this node is the only voter of a recovered or restored cluster, and priority 0 never leads",
            "take --priority 0 out of its settings: it counts again at a start with other voters",
        )
    compare_endpoint(settings, core.configuration)
    withdraw_behind(fence, core)
    return StoreReplication(
        core,
        storage,
        home=Home(
            settings.election_timeout_ms / 1000, origin.keep_right, origin.forget_members, origin.rejoin
        ),
        spare_after_timeouts=ceil(settings.spare_after_seconds * 1000 / settings.election_timeout_ms),
        clocks=clocks,
        disk_reserve_bytes=settings.disk_reserve_mib * MEBIBYTE,
    )


def _make_applier(
    settings: NodeSettings,
    storage: Storage,
    recovered: Recovered,
    rng: random.Random,
    fence: Fence,
    transport: Transport,
    guard: NodeGuard | None,
    clocks: Clocks | None,
    watch_id: int,
) -> tuple[StoreApplier, RaiseAfterRestore]:
    hub = WatchHub(
        rng.randint(1, MAX_INCARNATION),
        max_streams=with_reserve(MAX_STREAMS),
        max_path_prefixes=with_reserve(MAX_PATH_PREFIXES),
        max_scanned_streams=with_reserve(MAX_SCANNED_STREAMS),
    )
    now_ms = (lambda: 0) if clocks is None else clocks.time_ms
    machine = StoreMachine(hub, now_ms=now_ms)
    if guard is not None:
        guard.may = lambda number, right: machine.users.may(number, right)
        guard.extent_of = lambda number: machine.users.readable_by(number)
    applied_index = _restore(settings, machine, storage, recovered, fence)
    compactor = Compactor(settings.history_policy, machine.kept_history)
    bump = noted_bump(recovered.snapshot, settings.name) or settings.bump_revision
    raising = RaiseAfterRestore(machine, time.time if clocks is None else clocks.time_of_majority, bump)
    notes = () if clocks is None else (ClockNotes(machine, clocks),)
    household = Household(LeaseExpiry(machine), compactor, raising, Chores(machine), *notes)
    applier = StoreApplier(
        machine,
        snapshots=settings.data_dir / LOG_NAME,
        housekeeper=household,
        now_ms=now_ms,
        client_port=_port(transport, CLIENT_PORT),
        watch_port=_port(transport, WATCH_PORT),
        watch_id=watch_id,
        applied_index=applied_index,
        fence=fence,
        heartbeat_interval_seconds=settings.heartbeat_interval_ms / 1000,
        judge_again=None if guard is None else lambda: guard.judge_again(),
        audited_index=recovered.hard_state.commit_index,
        # A simulated node must not depend on the speed of its machine.
        processor_seconds=time.thread_time if isinstance(transport, ZeroMqTransport) else None,
    )
    hub.connections = lambda: transport.connections(WATCH_PORT) + len(applier.channels)
    compactor.is_memory_low = applier.is_memory_low
    return applier, raising


def _restore(
    settings: NodeSettings, machine: StoreMachine, storage: Storage, recovered: Recovered, fence: Fence
) -> int:
    """Restores the state machine, and returns its applied index. Errors name the file of the snapshot."""
    snapshot = recovered.snapshot
    if snapshot is None:
        return restored_unless_fenced(fence, machine, storage, recovered)
    file = settings.data_dir / LOG_NAME / snapshot_name(snapshot.index, snapshot.term)
    return restored_unless_fenced(fence, CheckedRestore(machine, file, snapshot.index), storage, recovered)


def _make_election(settings: NodeSettings, rng: random.Random) -> ElectionActor:
    return ElectionActor(
        election_timeout_seconds=settings.election_timeout_ms / 1000,
        heartbeat_interval_seconds=settings.heartbeat_interval_ms / 1000,
        rng=rng,
        priority=settings.priority,
    )


def within_open_files(limits: TransportLimits) -> TransportLimits:
    """Raises the soft limit of open files, and lowers the limits of connections to fit into it.

    Each connection takes a descriptor, as each file does, so clients get what the node itself does not need.
    The last descriptors are for files alone: raft.disk.file_system raises the soft limit when none are left.
    """
    soft = raise_open_files(KEPT_DESCRIPTORS)
    # A client that watches has a connection to each of two ports. A fifth of each port's descriptors is for
    # connections that are being refused.
    for_each_port = max(MIN_CONNECTIONS, (soft - NODE_DESCRIPTORS) // 2)
    connections = min(limits.client_connections, for_each_port * 4 // 5)
    warn_of_few(connections)
    if connections < limits.client_connections:
        limits = replace(limits, client_handshake_seconds=FEW_HANDSHAKE_SECONDS)
    return replace(limits, client_connections=connections, refused_connections=for_each_port - connections)
