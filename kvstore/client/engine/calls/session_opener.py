"""The opening of a session: before the first write, and again when the cluster has forgotten the last one.

A session costs a log entry and the cluster's memory, so it is opened lazily, and a client that only reads has
none. The opening may be sent twice, too. A nonce makes it idempotent.

A new session opens only after all writes of the old one have ended, since the cluster could not recognise
their retries in it. May know: the session, calls, and times as they are passed in; nothing of links or
queues.
"""

import random
from collections.abc import Callable
from typing import Final

from kvstore.client.engine.calls.session import ClientSession
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import open_session_call
from kvstore.protocol import NONCE_BYTES

FAR_SECONDS: Final = 0.05  # if opening a session took longer than this, its closing is not awaited
RESTED_SECONDS: Final = 60.0  # after this long without a write, the cluster may have evicted the session


class SessionOpener:
    """Owned by the core, which notes here when it sends writes."""

    def __init__(self, rng: random.Random) -> None:
        self.session = ClientSession(rng.randbytes(NONCE_BYTES))
        self.is_far = False  # opening the session took longer than FAR_SECONDS
        self.wrote_at = float("inf")  # when writes last left their queue
        self.woke_at = float("-inf")  # when writes last resumed after RESTED_SECONDS
        self._is_opening = False  # the call that opens the session has not ended
        self._rng = rng

    def inherit(self, broken: SessionOpener, calls: list[Call]) -> None:
        self.session, self.wrote_at = broken.session, broken.wrote_at
        self.session.keep_only({call.sequence for call in calls if call.sequence and not call.done})

    def open(self, callback: Callable[[Call], None], min_revision: int) -> Call | None:
        """Returns a call that opens a session, or None if it is too early. `callback` calls note_end()."""
        if self._is_opening:
            return None
        if self.session.expired:
            if self.session.has_unanswered:
                return None  # its unanswered writes could be applied again in a new session
            self.session = ClientSession(self._rng.randbytes(NONCE_BYTES))
        call = open_session_call(self.session.nonce)
        call.callback, call.min_revision, self._is_opening = callback, min_revision, True
        return call

    def note_end(self, call: Call, took_seconds: float) -> None:
        self._is_opening = False
        if call.error is None:
            self.session.session_id, self.is_far = call.value.session_id, took_seconds > FAR_SECONDS

    def carry_over(self, call: Call) -> bool:
        """Frees a write for the next session, if its own expired while idle and no attempt was applied."""
        if call.sent_at - self.woke_at >= RESTED_SECONDS or call.may_be_applied or call.pinned:
            return False
        self.session.answered(call.sequence)
        call.session_id = call.sequence = 0
        return True
