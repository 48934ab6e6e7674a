"""Counts what was dropped, refused or slow, by reason. Knows the clock and logging, nothing of messages.

Lost messages are ordinary events here. So each reason has a counter, and at most one log line in an interval,
however many losses a hostile or broken peer causes.
"""

import collections
import logging
from math import inf

from actors.address import ANYBODY
from actors.clock import Clock

logger = logging.getLogger("actors")

# Long enough that a flood of garbage cannot fill a disk with log lines, and short enough to watch live.
LOG_INTERVAL_SECONDS = 10.0
# Nodes start one after the other, and restart. A peer that is away for less time asks nothing of anybody.
OUTAGE_SECONDS = 30.0


class Counters(collections.Counter[str]):
    """Counts by reason; one per System, written by its loop thread only, readable from anywhere."""

    def __init__(self, clock: Clock) -> None:
        super().__init__()
        self._clock = clock
        self._logged: dict[str, tuple[float, int]] = {}  # reason -> when it was last logged, its count then
        # By peer: when to warn of its outage (inf: that is done), and when the last frame to it was dropped.
        self._outages: dict[str, tuple[float, float]] = {}

    def report(self, reason: str, detail: str) -> None:
        """Count one event, and log it unless the same reason was logged in the present interval."""
        self[reason] += 1
        self._log(reason, detail)

    def report_unreachable(self, node: str) -> None:
        """Count a frame that cannot be sent, and warn once of an outage that lasts.

        An outage ends with an interval in which no frame to that peer was dropped.
        """
        self["peer_unreachable"] += 1
        now = self._clock.now()
        since = now - LOG_INTERVAL_SECONDS
        warn_at, dropped_at = self._outages.get(node, (inf, -inf))
        if dropped_at < since:
            self._outages = {peer: each for peer, each in self._outages.items() if each[1] >= since}
            warn_at = now + OUTAGE_SECONDS
            self._log("peer_unreachable", f"peer={node}", logging.INFO)
        elif now >= warn_at:
            warn_at = inf
            logger.warning(
                "event=peer_unreachable peer=%s seconds=%d remedy='check that it runs, and can be reached'",
                node.replace(ANYBODY, ""),
                OUTAGE_SECONDS,
            )
        self._outages[node] = warn_at, now

    def _log(self, reason: str, detail: str, level: int = logging.WARNING) -> None:
        now = self._clock.now()
        logged_at, logged_count = self._logged.get(reason, (-inf, 0))
        if now - logged_at < LOG_INTERVAL_SECONDS:
            return
        count = self[reason]
        self._logged[reason] = (now, count)
        detail = detail.replace(ANYBODY, "")  # with a NUL byte, grep takes the log for a binary file
        logger.log(level, "event=%s count=%d since_last=%d %s", reason, count, count - logged_count, detail)
