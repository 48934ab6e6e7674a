"""A node with seeds whose cluster was replaced by a restored one. It serves nobody, and waits for a person.

Both clusters may have writes that the other lacks, so the node changes nothing and asks for no place. It
tells the others of its data, so that they found nothing.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from actors import Address
from kvstore.gateway.alarms.alarm_list import Alarms
from kvstore.node.config.settings import NodeSettings
from kvstore.node.node_without_cluster import WaitingActor
from kvstore.node.seeded.directory import SeededDirectory, copies_aside
from kvstore.node.seeded.waiting import WARN_AGAIN_SECONDS, Surroundings
from kvstore.protocol.admin import ALREADY_INITIALISED, Initialise, encode_change_refused
from kvstore.remedies import AlarmCause
from kvstore.seeds.hello import Hello, State
from kvstore.seeds.neighbours import Neighbours

log = logging.getLogger("assent.seeds")

TICK_SECONDS = 1.0


class Superseded(WaitingActor):
    """Owned by the system that waits, which it stops when the data or the source's word changes."""

    def __init__(
        self,
        settings: NodeSettings,
        directory: SeededDirectory,
        world: Surroundings,
        about: dict[str, object],
        cluster_id: int,
        successor: str,
    ) -> None:
        super().__init__(settings, about)
        self.stop: Callable[[], None] = lambda: None
        self._home = directory
        self._world = world
        self._own = Hello(settings.name, settings.advertised_peer, State.REPLACED, cluster_id, has_seeds=True)
        self._neighbours = Neighbours(self, settings.advertised_peer, world.look_up)
        self._alarms = Alarms(world.unix_time)
        self._tell_at = 0.0
        self._reason = (
            f"{settings.name} has data of cluster {cluster_id:016x}, which was replaced by the restored "
            f"cluster {successor}, as {settings.restore_from} tells. Is the right volume mounted? To go on "
            "with the restored cluster, give this node its directory of that cluster, or an empty one, and "
            "keep this one. To go on with this data, and lose what was written since the restore, stop the "
            "restored cluster, and start these nodes with a new archive in --restore-from, or with none"
        )

    def on_start(self) -> None:
        self.on_deadline()

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        pass

    def receive_calls(self, batch: list[tuple[Address, object]]) -> None:
        for _, hello in batch:
            if type(hello) is Hello:
                self._neighbours.hear(hello, self.now())

    def on_deadline(self) -> None:
        now = self.now()
        if self._home.is_displaced() or not self._world.successor_of(self._own.cluster_id, False):
            self.stop()
            return
        if now >= self._tell_at:
            self._tell_at = now + WARN_AGAIN_SECONDS
            log.warning("event=waiting reason=%r", self._reason)
        self._alarms.judge([AlarmCause("node_waits", self.node, self._reason)], now)
        self._neighbours.call(self._own, now, is_searching=False)
        self.set_deadline(now + TICK_SECONDS)

    def _initialise(self, request: Initialise) -> bytes:
        return encode_change_refused(self._reason, ALREADY_INITIALISED)

    def _status(self) -> dict[str, object]:
        return super()._status() | {
            "has_seeds": True,
            "waits_for": self._reason,
            "aside": copies_aside(self._home.path),
            "alarms": self._alarms.listed(),
        }

    def _refusal(self) -> str:
        return self._reason
