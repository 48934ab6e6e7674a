"""Lets the leader close the sessions that scripts have opened in JSON, and never closed.

They would otherwise fill the table, and displace the sessions of client libraries, which then report their
locks as lost. A late or repeated closing is harmless: no id is used twice, and a JSON client must expect its
session to end. The applier's housekeeping would not keep up, since it proposes only a few commands at a time.
"""

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final

from kvstore.protocol import close_session_body

MAX_JSON_SESSIONS: Final = 16_384  # of one user, who may have twice as many sessions in all
REPEAT_SECONDS: Final = 5.0  # a closing may have been refused, or lost with the leadership


class ForgottenSessions:
    """Owned by JsonRequests."""

    def __init__(self, sessions_beyond: Callable[[int], Iterable[int]]) -> None:
        self._sessions_beyond = sessions_beyond
        self._repeat_at: dict[int, float] = {}  # by session whose closing is proposed and not applied

    def closings(self, now: float) -> list[bytes]:
        surplus = islice(self._sessions_beyond(MAX_JSON_SESSIONS), MAX_JSON_SESSIONS)
        self._repeat_at = {each: self._repeat_at.get(each, now) for each in surplus}
        due = [each for each, at in self._repeat_at.items() if at <= now]
        self._repeat_at.update(dict.fromkeys(due, now + REPEAT_SECONDS))
        return [close_session_body(each, 1, 0) for each in due]
