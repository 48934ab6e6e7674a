"""Stands in for the rest of a node, where a test runs one part alone, or a whole node without a machine."""

from pathlib import Path
from random import Random
from types import SimpleNamespace

from actors import MemoryNetwork
from kvstore.base.codes import CLUSTER_VERSION
from kvstore.gateway.cluster.gossip import GossipSettings
from kvstore.gateway.cluster.peers import Announce
from kvstore.gateway.dependencies import Dependencies
from kvstore.gateway.gateway_actor import GatewayActor
from kvstore.gateway.shared_state import SharedState
from kvstore.node.memory_policy import MemoryPolicy
from kvstore.node.store_applier import StoreApplier
from kvstore.node.vitals import Platform
from kvstore.watch.hub import WatchHub
from tests.harness.watch_host import FakeHost

ANNOUNCE = Announce("tcp://127.0.0.1:1", "tcp://127.0.0.1:2", "tcp://127.0.0.1:3", 7)
ALWAYS_OPEN = (lambda name: True), (lambda name: "")  # `is_open` and `address_of` of Watchers


def simulated_platform(rng: Random, gauge=None) -> Platform:
    """Nothing depends on the speed or the randomness of this machine."""
    return Platform(gauge, rng.randbytes, processor_seconds=float, proxy_down_seconds=float)


def memory_pressure(*, is_low=False, filled=()):
    return SimpleNamespace(
        is_low=lambda: is_low, filled_nodes=lambda: list(filled), note_early_compaction=lambda *_: None
    )


def _transport():
    transport = MemoryNetwork().transport()
    transport.connections = lambda port: 0
    return transport


def lone_gateway(*, guard=None, **settings) -> GatewayActor:
    """Node "a", with an empty store and ample memory. Only root has rights."""

    def send_tracked(port, connection, payload):
        gateway.send_frame(port, connection, payload)
        return lambda: True

    hub, transport = WatchHub(1, FakeHost()), _transport()
    transport.send_tracked = send_tracked
    applier = SimpleNamespace(
        watchers=(),
        exhausted_limits=set(),
        wait_list=hub.wait_list,
        lines=hub.lines,
        may=lambda number, right: not number,
        watches_allowed=lambda user: 0,
        port_watchers=int,
        leases_by_user=dict,
        json_sessions_beyond=lambda most: (),
        origin=int,
        cluster_version=lambda: CLUSTER_VERSION,
        nearly_full=list,
    )
    replication = SimpleNamespace(stored=lambda: None, let_fall_behind=lambda may: None)
    process = SimpleNamespace(
        status=dict,
        metrics=dict,
        memory_use=lambda: None,
        has_memory_for=lambda size_bytes, floor_bytes: True,
        proxy_down_seconds=float,
        random_bytes=bytes,
    )
    gateway = GatewayActor(
        SharedState("a", lambda: gateway.now(), quota_bytes=0),
        Dependencies(applier, replication, transport, process, []),
        GossipSettings(float, **settings),
        announce=ANNOUNCE,
        storage_id=5,
        about={},
        guard=guard,
        incarnation=0,
    )
    return gateway


def lone_applier(machine, *, snapshots=Path(), judge_again=None, audited_index=0) -> StoreApplier:
    """With `judge_again`, which stands for the transport's method, its clients have keys."""

    def now():
        return applier.now()

    transport, shared = _transport(), SharedState("a", now, quota_bytes=0)
    transport.judge_again = judge_again
    applier = StoreApplier(
        machine,
        transport,
        shared,
        MemoryPolicy(machine, now, None, shared.space_alarm),
        snapshots=snapshots,
        has_keys=judge_again is not None,
        audited_index=audited_index,
        past_end=int,
        processor_seconds=float,
        now_ms=int,
        watch_id=0,
        snapshot_interval=0,
    )
    machine.watch_hub._host = shared
    return applier
