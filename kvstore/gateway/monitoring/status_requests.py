"""STATUS and METRICS: gathers the fields of all actors, and hides names from those who may not see them."""

from collections.abc import Callable
from typing import Any

import msgpack

from actors import Actor
from kvstore import protocol
from kvstore.gateway.monitoring.metrics import series_of_status
from kvstore.gateway.monitoring.usage_report import HIDDEN_ALARMS, UsageReport, without_names
from kvstore.gateway.pending_requests import PendingFrame, PendingFrames
from kvstore.gateway.refusals import CAUSES
from kvstore.gateway.replies.sender import Replies
from raft.actor_messages import QueryStatus, Reason, StatusReport


class StatusRequests:
    """Owned by the gateway, which is the `host`."""

    def __init__(
        self,
        host: Actor,
        pending: PendingFrames,
        replies: Replies,
        usage: UsageReport,
        fields: Callable[[], dict[str, object]],
        measured: Callable[[], dict[str, Any]],
        answer: Callable[[int, int, int, bytes], None],
    ) -> None:
        """`fields` and `measured` return the gateway's part of the status and of the metrics."""
        self._host = host
        self._pending = pending
        self._replies = replies
        self._usage = usage
        self._fields = fields
        self._measured = measured
        self._answer = answer
        self._same: dict[int, list[int]] = {}  # further tickets for the answer to the first one

    def take(self, frames: list[PendingFrame]) -> None:
        """Frames of one kind that arrived together get the same answer. Each new client asks for the status,
        and thousands may come at once."""
        tickets: list[int] = []
        for frame in frames:
            if not self._pending.has_room_for(frame):
                self._replies.refuse(frame, CAUSES[Reason.OVERLOADED])
            else:
                tickets.append(self._pending.add(frame))
        if not tickets:
            return
        fields = self._fields()
        metrics = self._measured() if frames[0].kind == protocol.METRICS else None
        if len(tickets) > 1:
            self._same[tickets[0]] = tickets[1:]
        self._host.send_local("replication", QueryStatus(tickets[0], fields, metrics))

    def on_report(self, message: StatusReport) -> None:
        told = message.fields
        if message.metrics is not None:
            told = series_of_status(message.fields) | message.metrics
        result = msgpack.packb((protocol.OK, told))
        alarms: Any = message.fields.get("alarms", ())
        has_names = (
            message.metrics is not None
            or told.get("nearly_full")
            or told.get("archives")
            or any(each[0] in HIDDEN_ALARMS for each in alarms)
        )
        for ticket in (message.ticket, *self._same.pop(message.ticket, ())):
            frame = self._pending.get(ticket)
            if has_names and frame is not None and not self._usage.sees_names(frame.caller):
                nameless = without_names(told, frame.caller.user)
                self._answer(ticket, 0, 1, msgpack.packb((protocol.OK, nameless)))
            else:
                self._answer(ticket, 0, 1, result)

    def forget(self) -> None:
        self._same.clear()
