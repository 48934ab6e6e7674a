"""A node with seeds whose cluster was replaced by a restored one. It serves nobody, and waits for a person.

Both clusters may have writes that the other lacks, so the node changes nothing and asks for no place. It
tells the others of its data, so that they found nothing. What only the archive says ends with the
successor's files. A mark on the data (`successor_mark.py`) never ends.
"""

import logging
from collections.abc import Callable
from typing import NamedTuple

from actors import Address
from kvstore.node.config.settings import NodeSettings
from kvstore.node.seeded.directory import SeededDirectory
from kvstore.node.seeded.phase import WARN_AGAIN_SECONDS, SeedEnvironment, WaitingPhase
from kvstore.node.seeded.successor_mark import way_back
from kvstore.protocol.admin import ALREADY_INITIALISED, Initialise, encode_change_refused
from kvstore.protocol.remedies import AlarmCause
from kvstore.seeds.hello import Hello, State

log = logging.getLogger("assent.seeds")

TICK_SECONDS = 1.0


class Replaced(NamedTuple):
    cluster_id: int
    successor: str
    is_marked: bool  # otherwise only the archive says so


class Superseded(WaitingPhase):
    """Owned by the system that waits, which it stops when the data or the source's word changes."""

    def __init__(
        self,
        settings: NodeSettings,
        directory: SeededDirectory,
        world: SeedEnvironment,
        about: dict[str, object],
        stop: Callable[[], None],
        replaced: Replaced,
    ) -> None:
        super().__init__(settings, directory, world, about, stop)
        self._is_marked, cluster_id = replaced.is_marked, replaced.cluster_id
        self._own = Hello(settings.name, settings.advertised_peer, State.REPLACED, cluster_id, has_seeds=True)
        self._reason = _reason(settings, replaced)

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
        is_replaced = self._is_marked or self._world.successor_of(self._own.cluster_id, False)
        if self._home.is_displaced() or not is_replaced:
            self.stop()
            return
        if now >= self._tell_at:
            self._tell_at = now + WARN_AGAIN_SECONDS
            log.warning("event=waiting reason=%r", self._reason)
        self._alarms.evaluate([AlarmCause("node_waits", self.node, self._reason)], now)
        self._neighbours.call(self._own, now, is_searching=False)
        self.set_deadline(now + TICK_SECONDS)

    def _initialise(self, request: Initialise) -> bytes:
        return encode_change_refused(self._reason, ALREADY_INITIALISED)

    def _refusal(self) -> str:
        return self._reason


def _reason(settings: NodeSettings, replaced: Replaced) -> str:
    source, successor = settings.restore_from.rstrip("/"), replaced.successor
    known = "which has served on this node" if replaced.is_marked else f"as {source} tells"
    reason = (
        f"{settings.name} has data of cluster {replaced.cluster_id:016x}. It was replaced by the restored "
        f"cluster {successor}, {known}. Is the right volume mounted? To go on with the restored cluster, "
        f"give this node its directory of that cluster, or an empty one, and keep this one. "
        f"{way_back(settings.data_dir)}"
    )
    if settings.bump_revision:
        reason += ". Before the start, raise --bump-revision by more than the restored cluster has written"
    if not replaced.is_marked:
        reason += (
            f". If {successor} is only a trial copy that your programs have never used, stop its archiver, "
            f"and delete the folder {source}/{successor} and the file {source}/newest. This node then goes on"
            f". If there is no such folder, the whole archive is the copy's: delete all files in {source}, "
            "or let --restore-from name this cluster's own archive, and restart this node"
        )
    return reason
