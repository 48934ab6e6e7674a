"""Books the turns of rate limits. `turn_times.py` and `bounded_turns.py` have the value of a limit's key."""

from contextlib import suppress
from typing import Final

from kvstore.base.codes import IGNORE_LEASE
from kvstore.protocol import KeyValue
from kvstore.protocol.fields import LEASE, VALUE
from kvstore.protocol.recipes import MAX_SPAN_MS
from kvstore.state_machine.recipes import bounded_turns
from kvstore.state_machine.recipes.turn_times import TurnTimes, with_turn_of_now
from kvstore.state_machine.recipes.values import foreign_value
from kvstore.state_machine.recipes.writer import Writer
lazy from kvstore.state_machine.committer import Committer

_MAX_EXHAUSTED: Final = 16_384


class RateLimits(Writer):
    def __init__(self, committer: Committer) -> None:
        super().__init__(committer)
        # The keys whose last RATE was refused: a hint for the gateway, which also empties it. Not replicated.
        self.exhausted: set[bytes] = set()

    def book(
        self, key: bytes, limit: int, period: int, wait_ms: int, unused_ms: int, takes: int
    ) -> tuple[int, int]:
        """Returns the time of the turn, or 0 if it is too far away, and the milliseconds until then."""
        record, now = self._state.store.get(key), self._now_ms
        kept_ms, wait_ms = self._kept_ms(record), wait_ms if takes else -1
        try:
            value, turn = self._booked(record, now, limit, period, kept_ms, wait_ms, unused_ms)
        except ValueError:
            assert record is not None, "an empty value has no wrong word"
            raise foreign_value(record) from None
        if value is not None:
            self.exhausted.discard(key)
            if kept_ms is None:
                self._put(key, value, flags=IGNORE_LEASE)
            else:
                self._put(key, value, self._leases.idle_lease(max(kept_ms, turn - now + period), now))
        else:
            if len(self.exhausted) >= _MAX_EXHAUSTED:
                self.exhausted.clear()
            self.exhausted.add(key)
        return turn if turn - now <= wait_ms else 0, turn - now

    def refusal_ms(self, now: int, key: bytes, limit: int, period: int, wait_ms: int, unused_ms: int) -> int:
        """Returns the milliseconds until the next turn if book() would refuse and change nothing, or 0."""
        if (record := self._state.store.get(key)) is not None:
            kept_ms = self._kept_ms(record)
            with suppress(ValueError):
                value, turn = self._booked(record, now, limit, period, kept_ms, wait_ms, unused_ms)
                return turn - now if value is None else 0
        return 0

    def _kept_ms(self, record: KeyValue | None) -> int | None:
        """Returns the TTL of the key's shared lease. None: the key stays with the lease of a program, or
        without one, since its writers may have any period."""
        if record is None:
            return 0
        lease = record[LEASE]
        return 1000 * self._state.leases.ttl_seconds(lease) if self._leases.is_idle(lease) else None

    def _booked(
        self,
        record: KeyValue | None,
        now: int,
        limit: int,
        period: int,
        kept_ms: int | None,
        wait_ms: int,
        unused_ms: int,
    ) -> tuple[bytes | None, int]:
        """Returns the new value, or None if it stays, and the earliest turn. Raises ValueError."""
        value, is_bounded = b"" if record is None else record[VALUE], self._state.cluster_version >= 7
        lease_ms = kept_ms
        if kept_ms is None:
            if is_bounded and bounded_turns.is_foreign(value, now, period):
                raise ValueError("no turns")
            needs_runs = bounded_turns.has_high_limit(value) if is_bounded else b"*" in value
            kept_ms = MAX_SPAN_MS if needs_runs else 0  # no lease tells the longest period
        longest_period = max(period, kept_ms)
        is_usual = wait_ms >= 0 and not unused_ms and not (is_bounded and limit > bounded_turns.MOST_WORDS)
        if is_usual and (new := with_turn_of_now(value, now, limit, period, longest_period)):
            return new, now
        times = bounded_turns.BoundedTurns(value) if is_bounded else TurnTimes(value)
        has_changed = bool(unused_ms) and times.remove(unused_ms, now, limit, period)
        has_changed |= times.pull_back(now, period)
        if lease_ms and isinstance(times, bounded_turns.BoundedTurns):
            # The lease outlasts each booked turn. Only several steps of the date leave a later one.
            has_changed |= times.cap(now + lease_ms)
        turn = times.earliest(now, limit, period)
        if turn - now <= wait_ms:
            times.add(turn, limit, period)
            times.trim(now, period, longest_period)
        elif not has_changed:
            return None, turn
        if isinstance(times, bounded_turns.BoundedTurns):
            times.bound(now, limit, period, longest_period)
        return times.value(), turn
