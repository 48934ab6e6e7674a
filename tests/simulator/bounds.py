"""What a swarm makes of the bounds of a core and a store: tiny windows, small snapshots, little room."""

from dataclasses import replace

from kvstore.gateway.gateway_actor import GatewayActor
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.raft_config import RaftConfig
from tests.simulator.swarm import Swarm

# By the size of segments: no applied command stays in memory, or a few do.
HELD_BYTES = {4096: 1, 8192: 1500}


def bounds_of(config: RaftConfig, swarm: Swarm) -> RaftConfig:
    """What the swarm makes of the bounds of a core. The core reads them whenever it needs them."""
    config = replace(config, max_held_bytes=HELD_BYTES.get(swarm.segment_bytes, config.max_held_bytes))
    if swarm.tiny_windows:
        config = replace(
            config,
            max_append_bytes=200,
            max_append_entries=2,
            max_inflight_messages=2,
            max_inflight_bytes=300,
            max_uncommitted_bytes=2000,
            max_committed_bytes_per_ready=200,
            max_committed_entries_per_ready=3,
            max_waiting_reads=2,
        )
    if swarm.snapshot_interval:
        config = replace(
            config,
            snapshot_interval_entries=swarm.snapshot_interval,
            trailing_entries=swarm.trailing_entries,
            snapshot_chunk_bytes=swarm.chunk_bytes,
            max_inflight_snapshot_chunks=2,
        )
    return config


FEW_VERSIONS = 5  # looked at for one page of the history, in runs with tiny windows


def bound_store(machine: StoreMachine, gateway: GatewayActor, swarm: Swarm) -> None:
    """Before the node has its first turn."""
    if swarm.tiny_windows:
        machine._reads.max_scanned_versions = FEW_VERSIONS
    if swarm.max_sessions:
        machine.sessions._max_sessions = swarm.max_sessions
    if swarm.quota_bytes:
        gateway._space_alarm._quota_bytes = swarm.quota_bytes
