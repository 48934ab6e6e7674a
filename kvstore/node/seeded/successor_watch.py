"""Asks the source of `--restore-from` whether a restored cluster has replaced this node's.

A source may be slow or away, and must not keep a healthy cluster from starting. So a thread reads it, and a
start waits for a limited time. Once the source has named no successor, it is not asked again before the next
start: a trial restore that writes to the same archive must not stop a cluster that runs.
"""

import logging
import threading
import time
from typing import Final

from kvstore.node.config.settings import NodeSettings
lazy from kvstore.node.restore_source import noted_successors, read_source

log = logging.getLogger("assent.seeds")

START_SECONDS: Final = 10.0  # for which a start waits for the answer
AGAIN_SECONDS: Final = 10.0


class SuccessorWatch:
    """Owned by the node's process. At most one of its threads runs, which does not keep the process alive."""

    def __init__(self, settings: NodeSettings) -> None:
        self._settings = settings
        self._reader: threading.Thread | None = None
        self._successors: dict[str, str] = {}  # by cluster id, as the archive had them when it last answered
        self._has_answered = False  # since the last start
        self._again_at = 0.0

    def successor_of(self, cluster_id: int, is_starting: bool) -> str:
        """Returns the id of the cluster that has replaced this one, as far as that is known, or nothing."""
        own = f"{cluster_id:016x}"
        if is_starting:
            self._has_answered, self._again_at = False, 0.0
        if own in self._successors or not self._has_answered:
            self._read_if_due()
        if is_starting and self._reader is not None:
            self._reader.join(START_SECONDS)
            if not self._has_answered:
                log.info("event=successor_unknown source=%r", self._settings.restore_from)
        return self._successors.get(own, "")

    def _read_if_due(self) -> None:
        if time.monotonic() < self._again_at or (self._reader is not None and self._reader.is_alive()):
            return

        where = self._settings.restore_from, self._settings.encryption_key

        def read() -> None:
            if not self._has_answered:  # a slow bucket may not tell the rest in time
                self._successors |= noted_successors(*where)
            source = read_source(*where)
            if source.kind in ("archive", "backup"):  # an empty folder may be a mount point
                found = {each: source.successor_of(each) for each in source.replaced}
                self._successors = {old: new for old, new in found.items() if new not in ("", old)}
                self._has_answered = True

        self._again_at = time.monotonic() + AGAIN_SECONDS
        self._reader = threading.Thread(target=read, name="successor", daemon=True)
        self._reader.start()
