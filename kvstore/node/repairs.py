"""Self-healing on a leader: carries out the autopilot's steps, and replaces a silent voter with a spare.

Each call proposes at most one change of the members, and the core refuses an unsafe one. Knows the core, and
for how many election timeouts each member has been silent. There is no clock: a leader that was suspended
does not take the others for silent. A new leader begins to count anew.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from kvstore.protocol.admin import is_spare, unmarked
from kvstore.protocol.member_notes import note_of, with_note
from kvstore.seeds.autopilot import ClusterView, steps
from kvstore.seeds.hello import State, storage_in
from kvstore.seeds.member import Heard
from raft import Configuration
from raft.core import Core
from raft.core.errors import ConfigurationRefused

log = logging.getLogger("assent.seeds")


class Takeover(NamedTuple):
    spare: str
    silent: str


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


def begin_takeover(core: Core, silent_timeouts: Mapping[str, int], most_timeouts: int) -> Takeover | None:
    """Puts a spare in the place of the voter that is silent for longest, if that is too long.

    The change is the last step of a replacement, so the number of voters stays the same. Returns None if
    nobody is to be replaced, or nobody can be now. The core refuses a spare that is behind, and a change
    while another one is in progress. Spares wait for a pending replacement, and for a new voter until it has
    been silent for too long itself.
    """
    now = core.configuration
    overdue = [node for node in sorted(now.voters) if silent_timeouts.get(node, 0) >= most_timeouts]
    is_awaited = any(silent_timeouts.get(node, 0) < most_timeouts for node in now.incoming)
    if not overdue or is_awaited or now.retiring:
        return None
    silent = max(overdue, key=silent_timeouts.__getitem__)
    for spare in sorted(now.learners):
        address = now.addresses.get(spare, "")
        if not (is_spare(address) and core.progress[spare].is_live):
            continue
        voters, learners = now.voters - {silent} | {spare}, now.learners - {spare}
        addresses = {spare: with_note(unmarked(address), note_of(address))}
        target = Configuration(voters, learners, addresses=addresses, incoming=now.incoming)
        try:
            core.propose_configuration(target)
        except ConfigurationRefused:
            continue
        return Takeover(spare, silent)
    return None
