"""The lines of `status` about nodes that need attention: alarms, and problems that are not alarms yet.

Knows the rows of `status`, and the client's types.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from kvstore.client import Alarm

Key: TypeAlias = tuple[str, str]  # the name and the subject of an alarm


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


def trouble_lines(rows: Sequence[Mapping[str, Any]]) -> list[str]:
    """A line for each alarm, and one for each problem in the rows that is not an alarm yet."""
    fenced = _fenced(rows)
    details = _refused(rows) | _differences(rows) | fenced | _shortages(rows)
    lines = []
    for alarm in merged((row["node"], row["alarms"]) for row in rows if row["alarms"]):
        if alarm.name == "divergence" and ("fenced", alarm.subject) in fenced:
            continue  # the fenced node's own report has more detail
        lines.append(f"assent: alarm {alarm.sentence(details.pop((alarm.name, alarm.subject), ''))}")
    return lines + [f"assent: {text}" for text in details.values()]


def _refused(rows: Sequence[Mapping[str, Any]]) -> dict[Key, str]:
    return {
        ("refused", row["node"]): (
            f"the cluster knows {row['node']} with another data directory. Start it on that one; if that is "
            f"lost: `assent member replace {row['node']}`"
        )
        for row in rows
        if row["refused_by"]
    }


def _fenced(rows: Sequence[Mapping[str, Any]]) -> dict[Key, str]:
    return {
        ("fenced", row["node"]): f"{row['node']} is fenced: {found.get('reason')}, {_values(found)}"
        for row in rows
        if (found := row["fenced"])
    }


def _differences(rows: Sequence[Mapping[str, Any]]) -> dict[Key, str]:
    """Returns a message for each pair of nodes whose states differ while neither is fenced."""
    fenced = {row["node"] for row in rows if row["fenced"]}
    return {
        ("divergence", other): f"{row['node']} has another state than {other}: {_values(found)}"
        for row in rows
        for other, found in (row["divergence"] or {}).items()
        if not fenced & {row["node"], other}
    }


def _shortages(rows: Sequence[Mapping[str, Any]]) -> dict[Key, str]:
    found = {}
    for row in rows:
        if row["quota_exceeded"] and row["role"] == "leader":
            found["quota_exceeded", ""] = (
                "the store is above its quota, so puts are refused: "
                f"{row['store_bytes'] >> 20} MiB of {row['quota_bytes'] >> 20} MiB, "
                f"says the leader {row['node']}"
            )
        if row["space"] == "low":
            found["space_low", row["node"]] = (
                f"the disk of {row['node']} is nearly full, so puts are refused: "
                f"{row['space_free_bytes'] >> 20} MiB free, {row['space_wanted_bytes'] >> 20} MiB wanted"
            )
    return found


def _values(found: Mapping[str, Any]) -> str:
    if found.get("own") == found.get("theirs"):
        return f"index {found.get('index')}"  # the node found its own fault, so there is nothing to compare
    return f"index {found.get('index')}, own {found.get('own')}, theirs {found.get('theirs')}"
