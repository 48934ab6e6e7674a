"""Holds linearizable reads back until a write with an unknown outcome can no longer be applied.

Such a write is *in doubt*. It may still be on its way, so a read that does not find it proves nothing. But
the cluster never applies a sequence that a later write has acknowledged. So an empty write goes first, as a
barrier. A read behind it either sees the write in doubt, or that write never happens.

A client that cannot write must still read. An empty read, the canary, tells that case from an outage. Once
the canary has an answer, the barrier gets half of the time that the reads have left. If the barrier fails,
the reads go on without that promise, and the log says so.

May know: calls, the session, and time as it is passed in.
"""

from collections.abc import Callable
from typing import Final

from kvstore.client.engine.calls.session import ClientSession
from kvstore.client.logger import client_log
from kvstore.client.ops.call import Call, read_call
lazy from kvstore.client.ops import txn

MAX_WAIT_SECONDS: Final = 5.0  # for the barrier, while the cluster answers reads
_NEVER: Final = float("inf")


class WriteBarrier:
    """Owned by the core, which adds to `reads`, and calls release() whenever something has happened."""

    def __init__(self, submit: Callable[[Call, float], None], give_up: Callable[[Call], None]) -> None:
        self.reads: list[Call] = []  # the oldest first
        self._submit = submit
        self._give_up = give_up
        self._own: tuple[Call, Call] | None = None  # the barrier and the canary; None without `reads`
        self._waits_until = _NEVER  # set when the canary has its answer

    def release(self, session: ClientSession, now: float) -> list[Call]:
        """Returns the reads that may be sent now."""
        reads = [call for call in self.reads if not call.done]
        if session.expired:
            session.in_doubt = 0
        if reads and session.in_doubt and self._own is not None:
            barrier, canary = self._own
            if canary.done and self._waits_until == _NEVER:
                left_seconds = min(call.deadline for call in reads) - now
                self._waits_until = now + min(left_seconds / 2, MAX_WAIT_SECONDS)
            if barrier.error is not None or (not barrier.done and now >= self._waits_until):
                _warn(barrier)
                session.in_doubt = 0
            elif not barrier.done:
                self.reads = reads
                return []
        # Another write may have ended in doubt since the barrier left. It concerns only the later reads.
        served_below = 0 if self._own is None else self._own[0].serial
        self.reads = [call for call in reads if session.in_doubt and call.serial > served_below]
        self._end_own_calls()
        if self.reads:
            self._own = _own_calls()
            for call in self._own:
                self._submit(call, now)
        return reads[: len(reads) - len(self.reads)]

    def _end_own_calls(self) -> None:
        for call in self._own or ():
            self._give_up(call)
        self._own, self._waits_until = None, _NEVER


def _own_calls() -> tuple[Call, Call]:
    """Returns a barrier and a canary. Transactions without keys need no right, and make no revision."""
    calls = txn.writing_call([], [], [], _ignore), read_call(txn.transaction_call(txn.EMPTY).body, _ignore)
    for call in calls:
        call.is_internal, call.callback = True, _ignore
    return calls


def _ignore(_: object) -> None:
    pass


def _warn(barrier: Call) -> None:
    client_log().warning(
        "event=write_unsettled reason=%r effect=%r",
        str(barrier.error or barrier.refusal_text or "the cluster answers reads, but no write"),
        "a write that ended with MaybeApplied may still be applied, although reads do not show it",
    )
