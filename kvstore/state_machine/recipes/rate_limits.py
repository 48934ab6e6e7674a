"""Books the turns of rate limits. `turn_times.py` has the value of a limit's key."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from kvstore.protocol.fields import LEASE, VALUE
from kvstore.protocol_codes import IGNORE_LEASE
from kvstore.state_machine.apply_budget import ApplyBudget
from kvstore.state_machine.lease_commands import LeaseCommands
from kvstore.state_machine.recipes.turn_times import TurnTimes
from kvstore.state_machine.recipes.values import foreign_value
from kvstore.state_machine.recipes.writer import Writer
from kvstore.state_machine.state import State

_MAX_EXHAUSTED: Final = 16_384


class RateLimits(Writer):
    def __init__(self, state: State, leases: LeaseCommands, budget: ApplyBudget) -> None:
        super().__init__(state, leases, budget)
        # The keys whose last RATE was refused: a hint for the gateway, which also empties it. Not replicated.
        self.exhausted: set[bytes] = set()

    def book(
        self, key: bytes, limit: int, period: int, wait_ms: int, unused_ms: int, takes: int
    ) -> tuple[int, int]:
        """Returns the time of the turn, or 0 if it is too far away, and the milliseconds until then."""
        record, now = self._state.store.get(key), self._now_ms
        lease = 0 if record is None else record[LEASE]
        is_users = lease != 0 and not self._leases.is_idle(lease)  # a program's lease stays
        kept_ms = 0 if is_users else 1000 * self._state.leases.ttl_seconds(lease)
        try:
            times = TurnTimes(b"" if record is None else record[VALUE])
            has_changed = bool(unused_ms) and times.remove(unused_ms, now, limit, period)
            has_changed |= times.pull_back(now, period)
            turn = times.earliest(now, limit, period)
            if has_turn := bool(takes) and turn - now <= wait_ms:
                times.add(turn, limit, period)
                times.trim(now, period, max(period, kept_ms))
        except ValueError:
            assert record is not None, "an empty value has no wrong word"
            raise foreign_value(record) from None
        if has_turn or has_changed:
            self.exhausted.discard(key)
            if is_users:
                self._put(key, times.value(), flags=IGNORE_LEASE)
            else:
                self._put(key, times.value(), self._leases.idle_lease(max(kept_ms, turn - now + period), now))
        elif len(self.exhausted) < _MAX_EXHAUSTED:
            self.exhausted.add(key)
        return turn if has_turn else 0, turn - now

    def refusal_ms(self, now: int, key: bytes, limit: int, period: int, wait_ms: int, unused_ms: int) -> int:
        """Returns the milliseconds until the next turn if book() would refuse and change nothing, or 0."""
        if (record := self._state.store.get(key)) is not None and not unused_ms:
            with suppress(ValueError):
                times = TurnTimes(record[VALUE])
                if not times.pull_back(now, period):
                    after_ms = times.earliest(now, limit, period) - now
                    return after_ms if after_ms > wait_ms else 0
        return 0
