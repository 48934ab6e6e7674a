"""Checks this node's disk space and memory, and collects the causes of all its alarms.

Alarms are level-triggered. Each component yields the faults that it has now, and none has to report that one
has ended.
"""

from collections.abc import Callable, Iterable, Iterator

from actors import Actor
from kvstore.gateway.alarms.alarm_list import AlarmList
from kvstore.gateway.alarms.memory_alarm import MemoryNotice, MemoryWatermarks
from kvstore.gateway.alarms.space_alarm import CrowdedNotice, SpaceAlarm, SpaceNotice
from kvstore.gateway.cluster.membership_requests import MembershipRequests
from kvstore.gateway.dependencies import Dependencies
from kvstore.gateway.monitoring.usage_report import UsageReport
from kvstore.protocol.remedies import AlarmCause
from raft.actor_messages import SpaceChanged, StateSize

JUDGED_BYTES = 8 << 20
FRESH_SECONDS = 0.2  # older alarms are recomputed, so that a client that was just refused sees the reason


class AlarmMonitor:
    """One per gateway, which is the `host`. `tell` sends a notice, if there is one, to the other members."""

    def __init__(
        self,
        host: Actor,
        alarms: AlarmList,
        space_alarm: SpaceAlarm,
        usage: UsageReport,
        membership: MembershipRequests,
        dependencies: Dependencies,
        *,
        member_causes: Callable[[float], Iterable[AlarmCause]],
        is_fenced: Callable[[], bool],
        tell: Callable[[object | None], None],
    ) -> None:
        self._host = host
        self._alarms = alarms
        self._space_alarm = space_alarm
        self._usage = usage
        self._membership = membership
        self._dependencies = dependencies
        self._member_causes = member_causes
        self._is_fenced = is_fenced
        self._tell = tell
        self._watermarks = MemoryWatermarks()
        self._memory_notice = MemoryNotice(is_low=False, is_full=False)  # the last one
        self._evaluated_at = 0.0
        self._judged_bytes = 0  # what clients had sent when that last made the node look at its memory

    def announce(self) -> None:
        self._tell_space()
        self._evaluate_memory(repeats=True)

    def on_space_changed(self, message: SpaceChanged) -> None:
        notice = (CrowdedNotice if message.is_crowded else SpaceNotice)(message.is_low, message.free_bytes)
        self._space_alarm.note(self._host.node, notice, self._host.now())
        self._tell_space()

    def _tell_space(self) -> None:
        self._tell(self._space_alarm.take_notice())
        self._dependencies.replication.let_fall_behind(self._space_alarm.may_fall_behind())

    def on_state_size(self, message: StateSize) -> None:
        self._space_alarm.note_size(message)
        self._evaluate_memory(repeats=False)

    def on_received(self, total_bytes: int) -> None:
        """Clients can send more in the second between two announcements than a node keeps in reserve."""
        if total_bytes >= self._judged_bytes + JUDGED_BYTES:
            self._judged_bytes = total_bytes
            self._evaluate_memory(repeats=False)

    def _evaluate_memory(self, *, repeats: bool) -> None:
        if (memory := self._dependencies.process.memory_use()) is None:
            return
        notice = self._watermarks.evaluate(*memory)
        if self._is_fenced():  # the others go on without this node
            notice = MemoryNotice(is_low=False, is_full=False)
        if notice != self._memory_notice or (repeats and (notice.is_low or notice.is_full)):
            self._memory_notice = notice
            self._space_alarm.note_memory(self._host.node, notice, self._host.now())
            self._tell(notice)

    def evaluate(self, now: float) -> None:
        self._evaluated_at = now
        is_removed = self._membership.role_of(self._host.node) == "removed"  # it has no part in the cluster
        self._alarms.evaluate(() if is_removed else self._causes(now), now)

    def _causes(self, now: float) -> Iterator[AlarmCause]:
        yield from self._member_causes(now)
        yield from self._space_alarm.causes()
        yield from self._usage.causes(now)
        for causes in self._dependencies.alarm_sources:
            yield from causes(self._membership.configuration)

    def fresh_alarms(self) -> AlarmList:
        if self._host.now() - self._evaluated_at >= FRESH_SECONDS:
            self.evaluate(self._host.now())
        return self._alarms
