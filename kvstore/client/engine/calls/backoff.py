"""When a client sends nothing but pinned calls: after a refusal, and while a watch is about to begin.

A refused call that is sent again at once only adds load to a node that is overloaded or has no leader. So the
client pauses, by exponential backoff with jitter. The cap is low, since the pause delays the first write
after an election. One pause holds for all queues, so that later calls do not overtake the refused ones.

The asyncio client uses the same pause to keep later writes from overtaking the start of a watch. Either kind
ends by itself. May know: time as it is passed in.
"""

import random
from typing import Final

FIRST_BACKOFF_SECONDS: Final = 0.01
MAX_BACKOFF_SECONDS: Final = 0.05
MAX_HOLD_SECONDS: Final = 1.0


class RetryBackoff:
    """The core sends from its queues only when `until` has passed. Owned by the core."""

    __slots__ = ("_held_until", "_rng", "_until_before", "holds", "next_seconds", "until")

    def __init__(self, rng: random.Random) -> None:
        self.until = 0.0  # 0: there is no pause
        self.next_seconds = FIRST_BACKOFF_SECONDS  # of the next back-off
        self.holds = 0  # calls of hold_back() without let_go()
        self._held_until = 0.0  # at the latest; `until` is no earlier
        self._until_before = 0.0  # what `until` was when the first hold began
        self._rng = rng

    def back_off(self, now: float) -> None:
        """Pauses briefly, and longer each time, until a node answers."""
        seconds = self.next_seconds * self._rng.uniform(0.75, 1.25)
        self.until = max(now + seconds, self._held_until)
        self.next_seconds = min(self.next_seconds * 1.5, MAX_BACKOFF_SECONDS)

    def end_back_off(self) -> None:
        self.until = self._held_until

    def hold_back(self, now: float) -> None:
        """Pauses until let_go(), or for MAX_HOLD_SECONDS."""
        if not self.holds:
            self._until_before = self.until
        self.holds += 1
        self._held_until = self.until = now + MAX_HOLD_SECONDS

    def let_go(self) -> None:
        self.holds -= 1
        if not self.holds:
            self._held_until, self.until = 0.0, self._until_before
