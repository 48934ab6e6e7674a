"""Carries out the autopilot's steps in the core of a leader. Knows the core, and no actor or clock."""

import logging
from collections.abc import Mapping
from contextlib import suppress

from kvstore.protocol.member_notes import note_of
from kvstore.seeds.autopilot import ClusterView, steps
from kvstore.seeds.hello import State, storage_in
from kvstore.seeds.member import Heard
from raft import Configuration
from raft.core import Core
from raft.core.errors import ConfigurationRefused

log = logging.getLogger("assent.seeds")


def view_of(
    core: Core, heard: Heard, silent: Mapping[str, int], quiet_after: int, overdue_after: int
) -> ClusterView:
    """`silent` has, for each member, the election timeouts since it last answered this leader."""
    # A new leader has heard nobody yet, and takes a new member for active before its first answer.
    live = {name: peer for name, peer in core.progress.items() if peer.is_live and peer.match_index}
    now = core.configuration
    fenced = (hello for hello in heard.hellos if hello.state is State.FENCED)
    unwell = {hello.name for hello in fenced if hello.storage_id == storage_in(now, hello.name)}
    return ClusterView(
        now,
        heard.hellos[0].cluster_id,
        heard.hellos,
        healthy=({core.node_id} | live.keys()) - heard.doubtful - unwell,
        caught_up={name for name in live.keys() & now.learners if _has_caught_up(core, name)},
        quiet={name for name, count in silent.items() if count >= quiet_after},
        overdue={name for name, count in silent.items() if count >= overdue_after},
        unix_seconds=heard.unix_seconds,
        hold=heard.hold,
        founders=heard.founders,
        seeds=heard.seeds,
    )


def take_step(core: Core, view: ClusterView) -> None:
    if core.configuration.is_joint or core.committed_configuration is not core.configuration:
        return
    for step in steps(view):
        with suppress(ConfigurationRefused):
            core.propose_configuration(step.target, renewed=step.renewed)
            if step.event:
                level = logging.WARNING if step.event == "rebuild_begun" else logging.INFO
                log.log(level, "event=%s %s", step.event, step.detail)
            return


def log_asked_rebuild(before: Configuration, now: Configuration, name: str) -> None:
    """An operator's `member replace` begins a rebuild, which the autopilot ends like one of its own."""
    if storage_in(before, name) != storage_in(now, name) and note_of(now.addresses.get(name, "")).rebuilding:
        log.warning("event=rebuild_begun member=%s asked=true", name)


def _has_caught_up(core: Core, name: str) -> bool:
    """Whether it has the configuration, and applies what it has. The core checks the rest at a promotion."""
    peer = core.progress[name]
    return peer.match_index >= core.configurations.last_index and not peer.is_late
