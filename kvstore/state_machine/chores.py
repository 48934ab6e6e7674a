"""Long work that the leader proposes in portions: it counts for quotas, and lets kept paths age.

Pure: it sees the state, and changes nothing. Each command is harmless if it is late or repeated.
"""

from typing import Final

from kvstore.protocol.history import age_body
from kvstore.protocol.limits import count_quotas_body
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.store.kept import GRAINS

MAX_COUNTS: Final = 16  # commands for each look, which leaves most of the applier's time to clients
# Of the pause between two commands for kept paths.
MIN_PAUSE_SECONDS: Final = 1.0
MAX_PAUSE_SECONDS: Final = 60.0


class Chores:
    """Implements raft's Housekeeper; owned by one applier."""

    def __init__(self, machine: StoreMachine) -> None:
        self._machine = machine
        self._age_ms, self._age_seen_at = -1, 0.0  # the age of the kept paths, and when it was first seen

    def due_commands(self, now_seconds: float) -> list[bytes]:
        machine = self._machine
        counts = range(min(machine.counts_left(), MAX_COUNTS))
        countings = [count_quotas_body(machine.applied_index + each) for each in counts]
        return [*countings, *self._ageing(now_seconds)]

    def _ageing(self, now_seconds: float) -> list[bytes]:
        """Measures with the monotonic clock, so a jump of the date expires nothing."""
        kept = self._machine.history.kept
        if kept.age_ms != self._age_ms:
            self._age_ms, self._age_seen_at = kept.age_ms, now_seconds
        paths = [each for each in kept.paths.values() if each.changes]
        elapsed = now_seconds - self._age_seen_at
        pauses = [max(MIN_PAUSE_SECONDS, each.seconds / GRAINS) for each in paths]
        if (due_ms := kept.next_due_ms()) is not None:
            pauses.append((due_ms - kept.age_ms) / 1000)
        if not pauses:
            return []
        pause = min(MAX_PAUSE_SECONDS, *pauses)
        is_behind = any(each.is_overfull or each.expired_revision(kept.age_ms) for each in paths)
        # The age always grows, so that every node that has led measures anew from this command on.
        to_ms = kept.age_ms + max(1, int(elapsed * 1000))
        return [age_body(kept.age_ms, to_ms)] if is_behind or elapsed >= pause else []
