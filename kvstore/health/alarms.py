"""Merges the alarms that the nodes of a cluster report."""

import time
from collections.abc import Iterable
from typing import NamedTuple

lazy from kvstore.client import Alarm

type Key = tuple[str, str]  # the name and the subject of an alarm


class ToldAlarm(NamedTuple):
    """An alarm, and the nodes that report it."""

    name: str
    subject: str
    text: str
    since: int
    told_by: list[str]

    def sentence(self, text: str = "") -> str:
        """Says how long the alarm has lasted, and what is wrong. `text`, if given, replaces its own text."""
        others = [] if self.told_by == [self.subject] else self.told_by
        says = f" (says {', '.join(others)})" if others else ""
        return f"{self.name} for {_how_long(time.time() - self.since)}: {text or self.text}{says}"


def merged(alarms: Iterable[tuple[str, Iterable[Alarm]]]) -> list[ToldAlarm]:
    """Merges the alarms of several nodes, given as (node name, alarms). The oldest comes first."""
    found: dict[Key, ToldAlarm] = {}
    for node, some in alarms:
        for name, subject, text, since in some:
            known = found.get((name, subject))
            told_by = [*(known.told_by if known else ()), node]
            first = min(since, known.since if known else since)
            found[name, subject] = ToldAlarm(name, subject, text, first, told_by)
    return sorted(found.values(), key=lambda alarm: (alarm.since, alarm.name, alarm.subject))


def _how_long(seconds: float) -> str:
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{int(seconds / size)} {unit}"
    return f"{max(0, int(seconds))} s"
