"""What the phases have in common in which a node with seeds serves no cluster, and says why."""

from collections.abc import Callable
from concurrent.futures import Future
from random import Random
from typing import Final, NamedTuple

from kvstore.gateway.alarms.alarm_list import AlarmList
from kvstore.node.config.settings import NodeSettings
from kvstore.node.node_without_cluster import WaitingActor
from kvstore.node.seeded.directory import SeededDirectory, copies_aside
from kvstore.node.seeded.founder_sources import ReadSource
from kvstore.seeds.neighbours import LookUp, Neighbours

WARN_AGAIN_SECONDS: Final = 60.0

Restore = Callable[[int, int, dict[str, str]], Future[bool | str]]
"""Begins to restore for a cluster id, a storage id and members. The result is True if the directory has the
state, False if the cluster may begin empty, and otherwise why nothing can be founded."""

SuccessorOf = Callable[[int, bool], str]
"""Returns the id of the cluster that has replaced this one, as far as the source of a restore has told, or
nothing. Returns at once, unless the second argument says that the node is about to serve."""


class SeedEnvironment(NamedTuple):
    """What the simulator replaces."""

    look_up: LookUp
    restore: Restore
    rng: Random
    unix_time: Callable[[], float]
    successor_of: SuccessorOf
    read_source: ReadSource | None = None  # without it, the founders do not compare their sources
    is_first_start: bool = False  # as in View


class WaitingPhase(WaitingActor):
    """Owned by the system that waits, which it stops when the phase is over."""

    def __init__(
        self,
        settings: NodeSettings,
        directory: SeededDirectory,
        world: SeedEnvironment,
        about: dict[str, object],
        stop: Callable[[], None],
    ) -> None:
        super().__init__(settings, about)
        self.stop = stop
        self._home = directory
        self._world = world
        self._neighbours = Neighbours(self, settings.advertised_peer, world.look_up)
        self._alarms = AlarmList(world.unix_time)
        self._reason = ""  # why the node waits
        self._tell_at = 0.0  # when the log repeats the reason

    def _status(self) -> dict[str, object]:
        return super()._status() | {
            "has_seeds": True,
            "waits_for": self._reason,
            "aside": copies_aside(self._home.path),
            "alarms": self._alarms.listed(),
        }
