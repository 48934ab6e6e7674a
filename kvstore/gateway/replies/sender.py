"""Sends a gateway's answers and refusals to its clients, and counts them.

A refusal in place of a write's answer says OUTCOME_UNKNOWN, because the write was applied. The client then
repeats it, and its session gives the same result.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

from actors import Actor
from kvstore import protocol
from kvstore.gateway.clients.connections import ClientConnections
from kvstore.gateway.json.answers import Continuations, JsonAnswers
from kvstore.gateway.json.operations import JsonRequest, JsonWrites
from kvstore.gateway.monitoring.metrics import RequestMeter
from kvstore.gateway.monitoring.usage_report import UsageReport
from kvstore.gateway.pending_requests import InternalRead, PendingFrame
from kvstore.gateway.refusals import NO_MEMORY, UNCONFIRMED, UNREAD, Cause, limit_cause
from kvstore.gateway.replies.send_queues import ALWAYS_BYTES
from kvstore.gateway.replies.unread_replies import LARGE_REPLY_BYTES, UnreadReplies
from kvstore.gateway.replies.wrong_types import SEARCHED_BYTES, explained, find_bad_request
from kvstore.protocol.command_decoding import error_result
from kvstore.protocol.recipes import is_take

# The kinds of requests that are metered.
OF_STORE: Final = (
    protocol.WRITE,
    protocol.READ,
    protocol.STALE_READ,
)


class Replies:
    """Owned by the gateway, which is the `host`."""

    def __init__(
        self,
        host: Actor,
        connections: ClientConnections,
        usage: UsageReport,
        meter: RequestMeter,
        counters: Counter[str],
        leader: Callable[[], tuple[str | None, str | None]],
        json_requests: Callable[[], Continuations],
    ) -> None:
        """`leader` returns the leader's name and client endpoint, which each refusal tells."""
        self._host = host
        self._send = connections.send
        self.is_open = connections.is_open  # also knows relayed connections
        self._queues = connections.queues
        self._usage = usage
        self._meter = meter
        self._counters = counters
        self._leader = leader
        self.unread = UnreadReplies(connections.is_open)
        self.json = JsonAnswers(host, usage, self._queues, self.unread, meter, counters, json_requests)

    def answer(self, frame: PendingFrame, offset: int, size: int, results: bytes) -> None:
        """Sends the results of `size` requests of a frame, from the one at `offset` on."""
        first, caller, request = frame.first_request_id + offset, frame.caller, frame.request
        if type(request) is JsonRequest:
            self.json.answer(frame, request, results)
            return
        if type(request) is JsonWrites:
            self.json.answer_writes(frame, request[first : first + size], results)
            return
        if type(request) is not protocol.Request and isinstance(
            request, InternalRead
        ):  # the first test is quicker
            request.on_result(results)
            return
        if find_bad_request(results, 0, SEARCHED_BYTES if size > 1 else 3) and frame.kind in OF_STORE:
            assert isinstance(request, protocol.Request)
            results = explained(results, request, first)
        is_large = len(results) >= LARGE_REPLY_BYTES
        if caller.outflow.waiting_bytes + len(results) > ALWAYS_BYTES:
            admit = self._admit_large if is_large else self._admit_small
            if not admit(frame, first, size, len(results)):
                return
        reply = protocol.encode_results(first, size, results)
        if self._send(frame.connection, reply) and not is_large:
            self._queues.note_queued(caller, len(reply))
        self._meter.answered[frame.kind] += size
        self._meter.sent_bytes += len(reply)
        caller.sent_bytes += len(reply)
        if caller.tenant.rate_limiter is not None and frame.kind in OF_STORE:
            caller.tenant.rate_limiter.note_answer(len(results), self._host.now())

    def answer_at_once(self, frame: PendingFrame, code: int, text: str) -> None:
        """Answers the only request of a frame with an error."""
        self._meter.answered[frame.kind] += 1
        self._reply(
            frame.connection, protocol.encode_results(frame.first_request_id, 1, error_result(code, text))
        )

    def refuse(self, frame: PendingFrame, cause: Cause) -> None:
        """Refuses the requests of a frame that are not answered yet: the last `remaining` ones."""
        if isinstance(frame.request, InternalRead):
            frame.request.on_refusal(cause)
            return
        if cause.code == protocol.OVERLOADED:
            frame.caller.refused += frame.remaining
        if type(frame.request) is JsonRequest:
            self.json.refuse(frame, frame.request, cause)
            return
        first = frame.first_request_id + frame.count - frame.remaining
        if type(frame.request) is JsonWrites:
            for request in frame.request[first : first + frame.remaining]:
                self.json.refuse(frame, request, cause)
        else:
            self._refuse_some(frame, first, frame.remaining, cause)

    def refuse_overloaded(self, frame: PendingFrame, cause: Cause) -> None:
        self._counters["refused_overloaded"] += frame.remaining
        self.refuse(frame, cause)

    def count_overloaded(self, kind: int, count: int) -> None:
        """Counts refusals that the relay sends by itself."""
        self._counters["refused_overloaded"] += count
        self._meter.refused[kind, protocol.OVERLOADED] += count

    def send_refusal(self, connection: bytes, first: int, count: int, cause: Cause, kind: int) -> None:
        self._reply(connection, self._refusal(first, count, cause, kind))

    def _refuse_some(self, frame: PendingFrame, first: int, count: int, cause: Cause) -> None:
        if self._reply(frame.connection, refusal := self._refusal(first, count, cause, frame.kind)):
            self._queues.note_queued(frame.caller, len(refusal))

    def _refusal(self, first: int, count: int, cause: Cause, kind: int) -> bytes:
        self._meter.refused[kind, cause.code] += count
        return protocol.encode_refused(first, count, cause.code, cause.text, *self._leader())

    def _admit_large(self, frame: PendingFrame, first: int, count: int, size_bytes: int) -> bool:
        """Sends a refusal in place of a large answer for which there is no room."""
        unread, now, text = self.unread, self._host.now(), UNCONFIRMED
        if _can_wait(frame) and not self._queues.has_memory_for(size_bytes):
            self._counters["refused_overloaded"] += count
            code = protocol.OUTCOME_UNKNOWN if frame.is_write else NO_MEMORY.code
            self._refuse_some(frame, first, count, Cause(code, NO_MEMORY.text))
            return False
        if unread.admit(frame.caller, first + count - 1, size_bytes, now, frame.connection):
            return True
        if not unread.is_behind(frame.caller.connection, size_bytes):
            bound = self._usage.reached("unread_bytes", unread.total_bytes, unread.max_total_bytes, now)
            text = limit_cause(bound).text
        self._refuse_unread(frame, first, count, text)
        return False

    def _admit_small(self, frame: PendingFrame, first: int, count: int, size_bytes: int) -> bool:
        if self._queues.may_queue(frame.caller, size_bytes):
            return True
        self._refuse_unread(frame, first, count, UNREAD.text)
        return False

    def _refuse_unread(self, frame: PendingFrame, first: int, count: int, text: str) -> None:
        self._counters["refused_unconfirmed"] += count
        frame.caller.refused += count
        cause = Cause(protocol.OUTCOME_UNKNOWN if frame.is_write else protocol.OVERLOADED, text)
        self._refuse_some(frame, first, count, cause)

    def _reply(self, connection: bytes, reply: bytes) -> bool:
        self._meter.sent_bytes += len(reply)
        return self._send(connection, reply)


def _can_wait(frame: PendingFrame) -> bool:
    """Whether a retry gets the large answer from the store. That of another write is in memory already."""
    request = frame.request
    return not frame.is_write or (isinstance(request, protocol.Request) and any(map(is_take, request.bodies)))
