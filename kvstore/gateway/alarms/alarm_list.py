"""Keeps a node's list of alarms: problems that last and need an operator.

This is debouncing, as with the `for` clause of an alerting rule in Prometheus.

Pure: the time comes in as an argument. Most of what goes wrong fixes itself within seconds: another leader is
elected, or a process is started again. So a *cause* is an alarm only after it has lasted for the time in
its row of `kvstore/protocol/remedies.py`. The alarm ends by itself soon after its cause. Nobody can disarm
it.

Each node judges by what it knows itself. A node that hears nobody cannot tell whose fault that is, so it
reports only that it has no leader.
"""

import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from kvstore.base.codes import BEHIND_TEXT, NO_TLS_TEXT
from kvstore.protocol.history import wrong_clocks
from kvstore.protocol.remedies import REMEDIES, AlarmCause
from raft import Configuration

log = logging.getLogger("assent.alarms")

# For each alarm, the seconds that its cause has to last.
ALARMS: Final = {
    name: row.alarm_after_seconds for name, row in REMEDIES.items() if row.alarm_after_seconds is not None
}
GONE_SECONDS: Final = 5.0  # an alarm ends when its cause has been gone for this long
# The time that these causes have lasted runs back while they are gone, and does not begin anew. So a node
# that keeps crashing is told of, if it is down for longer than it runs.
_ADDING_UP: Final = frozenset({"member_silent"})
# The gateway checks every second. After a longer gap than this, the process was not running, and knows
# nothing of the time in between.
MAX_BETWEEN_SECONDS: Final = 2.0

type Key = tuple[str, str]
"""The name and the subject of an alarm."""


class ClusterHealth(NamedTuple):
    """What the gateway knows of its node and of the other members at one moment."""

    node: str
    configuration: Configuration
    leader_id: str | None
    silent: Mapping[str, float] = {}  # members that are silent, and for how many seconds
    spares: Collection[str] = ()
    spare_after_seconds: float = 0.0  # of silence; then a spare takes the place of a voter
    differing: Collection[str] = ()  # members whose state differs from this node's
    refused_by: Mapping[str, str] = {}  # members that ignore this node, and why
    fenced: str = ""  # why this node is fenced; empty: it is not
    is_open: bool = False  # other machines reach the node, and need no key
    has_keys: bool = False  # then only the port for clients of etcd can be open, and it asks for passwords
    clock_offsets_ms: Mapping[str, int] = {}  # how far the clocks of other members are ahead of this one
    waiting: Mapping[str, str] = {}  # nodes that get no place without an operator, and why
    strangers: Mapping[str, int] = {}  # nodes among the seeds that have data of another cluster, with its id
    is_disputed: bool = False  # these two are those of its fence mark
    is_displaced: bool = False
    behind: Collection[str] = ()  # members that run, and do not store what the leader sends
    catching_up: Collection[str] = ()  # those of them whose snapshot advances


def member_causes(view: ClusterHealth) -> Iterator[AlarmCause]:
    """Yields what is wrong with this node, and between the members."""
    node, now = view.node, view.configuration
    # What keeps the log from a node also keeps announcements from it, so such a node blames nobody else.
    is_alone = view.leader_id is None and bool(view.silent) and now.electorate <= {node, *view.silent}
    silent = set() if is_alone or node in view.behind else set(view.silent)
    missed = silent - _left_to_spares(view)
    for each in sorted(set(view.behind).difference(view.catching_up)):
        if each not in view.differing and not (each == node and view.fenced):  # these alarms say more
            yield AlarmCause("member_behind", each, f"{each} {BEHIND_TEXT}")
    for each in missed:
        yield AlarmCause("member_silent", each, f"nothing is heard from {each}")
    for each in view.differing:
        yield AlarmCause("divergence", each, f"the state of {each} differs")
    for each, text in view.waiting.items():
        yield AlarmCause("node_waits", each, text)
    for each, cluster_id in view.strangers.items():
        yield AlarmCause("other_cluster", each, f"{each} has data of another cluster, {cluster_id:016x}")
    if view.leader_id is None and now.members:
        why = "hears no other voter" if is_alone else "knows no leader"
        yield AlarmCause("no_leader", node, f"{node} {why}, so it can serve no writes")
    if (missed or view.behind) and (lone := _cannot_be_missed(now, {*silent, *view.behind})):
        yield AlarmCause(
            "quorum_at_risk", "", f"the cluster stops if one more voter fails: {', '.join(lone)}"
        )
    if view.fenced:
        yield _fence_cause(view)
    if view.refused_by:
        other, reason = min(view.refused_by.items())
        yield AlarmCause("refused", node, f"{other} ignores {node}: {reason}")
    if view.is_open and view.has_keys:
        text = f"clients of etcd reach {node} {NO_TLS_TEXT}, so others can read their passwords"
        yield AlarmCause("insecure", node, text)
    elif view.is_open:
        yield AlarmCause("insecure", node, f"everyone who reaches {node} can read and change all data")
    for each in wrong_clocks({**view.clock_offsets_ms, node: 0}):
        yield AlarmCause("clock_wrong", each, f"the clock of {each} differs from the others by more than 5 s")


def _fence_cause(view: ClusterHealth) -> AlarmCause:
    text = f"{view.node} serves nothing any more: {view.fenced}"
    if view.is_displaced:
        return AlarmCause("displaced", view.node, text)
    if view.is_disputed:
        return AlarmCause("contradicted", view.node, text)
    return AlarmCause("fenced", view.node, text)


def _left_to_spares(view: ClusterHealth) -> set[str]:
    """Returns the silent voters whose place a spare is about to take, so that no operator is needed."""
    if view.leader_id is None:
        return set()
    voters = sorted(view.configuration.voters & view.silent.keys(), key=lambda voter: -view.silent[voter])
    heard = [spare for spare in view.spares if spare not in view.silent]  # each takes one place
    return {voter for voter in voters[: len(heard)] if view.silent[voter] <= view.spare_after_seconds}


def _cannot_be_missed(configuration: Configuration, silent: Collection[str]) -> list[str]:
    """Returns the voters without which the cluster would stop. While no voter is silent, returns none,
    however small the cluster is."""
    heard = configuration.electorate.difference(silent)
    if heard == configuration.electorate or not configuration.has_quorum(heard):
        return []
    return [voter for voter in sorted(heard) if not configuration.has_quorum(heard - {voter})]


@dataclass(slots=True)
class _PendingAlarm:
    """Owned by AlarmList."""

    since: int
    text: str = ""
    lasted_seconds: float = 0.0
    gone_seconds: float = 0.0  # 0 while it lasts
    is_alarm: bool = False


class AlarmList:
    """Owned by the gateway. `unix_time` tells people when an alarm began; nothing is decided by it."""

    def __init__(self, unix_time: Callable[[], float]) -> None:
        self._unix_time = unix_time
        self._evaluated_at = float("inf")  # no time has passed before the first check
        self._causes: dict[Key, _PendingAlarm] = {}

    def evaluate(self, causes: Iterable[AlarmCause], now: float) -> None:
        """Takes in all causes of this moment. To be called each second."""
        passed_seconds = min(max(0.0, now - self._evaluated_at), MAX_BETWEEN_SECONDS)
        self._evaluated_at = now
        found = {(name, subject): text for name, subject, text in causes}
        for key, text in found.items():
            cause = self._causes.get(key)
            if cause is None:
                cause = self._causes[key] = _PendingAlarm(int(self._unix_time()))
            else:
                cause.lasted_seconds = min(cause.lasted_seconds + passed_seconds, ALARMS[key[0]])
            cause.text, cause.gone_seconds = text, 0.0
            if not cause.is_alarm and cause.lasted_seconds >= ALARMS[key[0]]:
                cause.is_alarm = True
                log.warning("event=alarm name=%s subject=%s reason=%r", *key, text)
        for key in self._causes.keys() - found.keys():
            cause = self._causes[key]
            cause.gone_seconds += passed_seconds
            cause.lasted_seconds = cause.lasted_seconds - passed_seconds if key[0] in _ADDING_UP else 0.0
            if cause.is_alarm and cause.gone_seconds >= GONE_SECONDS:
                cause.is_alarm = False
                log.info("event=alarm_over name=%s subject=%s", *key)
            if not cause.is_alarm and cause.lasted_seconds <= 0:
                del self._causes[key]

    def listed(self) -> list[tuple[str, str, str, int]]:
        """Returns name, subject, text and Unix time of each alarm, as the status has them."""
        return [
            (*key, cause.text, cause.since) for key, cause in sorted(self._causes.items()) if cause.is_alarm
        ]
