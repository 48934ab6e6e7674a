"""How much longer than usual a client waits for nodes while they or the client are busy.

May know: times as they are passed in. Where thousands of clients start at once, all are slow: nodes greet
late, and the clients' own process is held up. If each client then took its node for dead, all would connect
again, which is more work than before.
"""

from __future__ import annotations

from typing import Final

CROWD_FACTOR: Final = 4  # for each second of delay, a node may be silent for this many seconds more
LEAST_DELAY_SECONDS: Final = 0.1  # shorter delays are ignored: any process is a little late
MOST_DELAY_SECONDS: Final = 2.5  # the cap: a longer delay means that the machine was paused
HASTE_SECONDS: Final = 2.0  # this close to a call's deadline, there is no extra time: the node may hang


class ExtraWait:
    """Owned by the links of a client."""

    __slots__ = ("_held_up_seconds", "is_hasty")

    def __init__(self) -> None:
        self._held_up_seconds = 0.0
        self.is_hasty = False  # the deadline of a call is near

    def note_time(self, now: float, due_at: float, deadline: float | None) -> None:
        """Notes how late this process is: it does only now what was due at `due_at`.

        `deadline` is the earliest deadline of any call.
        """
        late_seconds = max(now - due_at, 0.8 * self._held_up_seconds)  # a busy process is not late each time
        is_long = late_seconds >= LEAST_DELAY_SECONDS
        self._held_up_seconds = min(late_seconds, MOST_DELAY_SECONDS) if is_long else 0.0
        self.is_hasty = deadline is not None and deadline - now < HASTE_SECONDS

    def for_all(self) -> float:
        """Returns how many seconds longer than usual the nodes may be silent."""
        return 0.0 if self.is_hasty else CROWD_FACTOR * self._held_up_seconds

    def for_node(self, greeting_seconds: float, deadline: float, now: float) -> float:
        """Returns the extra seconds for a node that owes answers.

        `greeting_seconds` is how long it took to greet this client, and 0 once it has served it.
        `deadline` is that of the call that has waited longest. The call that opens the session has none, and
        others wait for it.
        """
        is_hasty = self.is_hasty if deadline == float("inf") else deadline - now < HASTE_SECONDS
        return 0.0 if is_hasty else CROWD_FACTOR * (self._held_up_seconds + greeting_seconds)
