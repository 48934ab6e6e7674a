"""What leaders say of the time, and of when leases end: never more than has passed, and hardly less.

Held against the very clock of who says so, and against when entries came into its log in its present life. So
it holds in every run, however clocks drift or jump, that no time is made up. That none is lost is asked for
where nodes do at once what is due: none is paused, waits for its disk, is busy with commands, or has a clock
that jumps; and only while one leader's ticks follow each other promptly. And that a lease is given up when it
ends, where moreover no proposal is refused. What outages may cost is judged in `returns/`.
"""

from math import inf
from typing import NamedTuple

import msgpack

from kvstore.base.codes import LEASE_EXPIRE, LEASE_TICK
from kvstore.state_machine.lease_clock import Count
from kvstore.state_machine.lease_expiry import GRAIN_SECONDS, LOOK_SECONDS
from raft.core.entries import EntryBatch, Index, Term
from tests.simulator.model import StoreModel, is_internal
from tests.simulator.tracing import Violation
lazy from tests.simulator.cluster import SimulatedNode
lazy from tests.simulator.swarm import Swarm

ROUNDING_MS = 1
# From a look at the clock until what comes of it is in the log, and from a deadline until it is met.
SLACK_MS = 50
LATE_MS = round(1000 * LOOK_SECONDS) + SLACK_MS
PROMPT_SECONDS = 0.2  # a tick that takes longer to be applied may make its leader's count wait
STEADY_SECONDS = 0.6  # likewise, a longer time between two ticks


class Life:
    """What a node did in its present life, by its clock."""

    def __init__(self, last_index: Index, now: float) -> None:
        self.came: list[float] = [now] * last_index  # by index - 1: when the entry was in the log
        self.applied_index: Index = 0
        self.ticks: dict[Index, float] = {}  # when each was applied
        # Of entries up to these it is known only that they came no earlier than this:
        self.found = last_index, now  # at the start
        self.restored: tuple[Index, float] = 0, now  # with a snapshot
        self.led: dict[Term, float] = {}  # from when on it leads and has applied all of earlier leaders
        self.latest = now
        self.went_back = False  # its clock did: a sync that was to take long was healed

    def at(self, now: float) -> float:
        self.went_back = self.went_back or now < self.latest
        self.latest = max(self.latest, now)
        return now


class Told(NamedTuple):
    """A leader's command, when it came into its own log."""

    node: str
    term: Term
    at: float
    came: list[float]
    found: tuple[Index, float]
    restored: tuple[Index, float]
    ticks: dict[Index, float]
    led_at: float


class Timekeeping:
    """Owned by the oracles, who tell it what they see."""

    def __init__(self, model: StoreModel) -> None:
        self._model = model
        self._lives: dict[str, Life] = {}
        self._told: dict[tuple[Index, bytes], Told] = {}
        self.tick_index: Index = 0  # of the last tick
        self._restored_index: Index = 0
        self._counts: dict[Term, Count | None] = {}  # with which its leader should count; None: nobody knows
        self._last: list[tuple[Index, Told | None]] = []  # the last two ticks
        self._counted_ms = 0  # by the last tick
        self._is_in_grace = False  # the last tick's time stood still
        self._end_told: dict[int, Index] = {}  # by lease: the tick that gave it its end

    # -- what nodes do ---------------------------------------------------------------------------------

    def recovered(self, node: SimulatedNode, last_index: Index) -> None:
        self._lives[node.name] = Life(last_index, node.clock.turn_began())

    def appended(self, node: SimulatedNode, batch: EntryBatch, leads_in: Term | None) -> None:
        """`leads_in`: the term which this node leads; whose entries are its own."""
        life = self._lives[node.name]
        now = life.at(node.clock.now())
        life.came += [now] * (batch.first_index - 1 - len(life.came))  # a snapshot is being installed
        life.came[batch.first_index - 1 :] = [now] * len(batch.entries)
        for index, (term, _, body) in enumerate(batch.entries, batch.first_index):
            is_told = term == leads_in and is_about_leases(body) and not life.went_back
            if is_told and (index, body) not in self._told:
                self._told[index, body] = Told(
                    node.name,
                    term,
                    now,
                    life.came.copy(),
                    life.found,
                    life.restored,
                    life.ticks.copy(),
                    life.led.get(term, now),
                )

    def applied(self, node: SimulatedNode, first_index: Index, bodies: list[bytes | None]) -> None:
        life = self._lives[node.name]
        now = life.at(node.clock.now())
        for index, body in enumerate(bodies, first_index):
            if body is not None and is_about_leases(body):
                life.ticks[index] = now
        life.applied_index = first_index + len(bodies) - 1

    def restored(self, node: SimulatedNode, index: Index) -> None:
        """What was in the log, and not applied, came with the snapshot: which was there before what stands
        behind it in the log, though it may take a while to restore."""
        life, now = self._lives[node.name], node.clock.turn_began()
        life.restored = index, now
        came = min([now, *life.came[index : index + 1]])
        life.came[life.applied_index : index] = [came] * (index - life.applied_index)
        life.applied_index = index

    def turned(self, node: SimulatedNode) -> None:
        """Of one that leads."""
        core, led = node.core, self._lives[node.name].led
        if core.term not in led and core.log.term_at(node.applier.applied_index) == core.term:
            led[core.term] = node.clock.now()

    # -- what they say ---------------------------------------------------------------------------------

    def begin_again(self, index: Index) -> None:
        """After a restore, nobody knows from when on the first leader counts, or when renewals came."""
        self.tick_index, self._restored_index, self._last = 0, index, []

    def check(self, index: Index, body: bytes, swarm: Swarm) -> None:
        """Of an entry that is applied for the first time anywhere, before the model applies it."""
        if not is_about_leases(body):
            return
        is_prompt = not (swarm.pauses or swarm.slow_sync or swarm.busy_apply or swarm.jumps)
        told = self._told.get((index, body))  # None: who said it died before it was in its own log, or so
        operation, *arguments = msgpack.unpackb(body[1:])
        if told is not None and told.term not in self._counts:
            self._counts[told.term] = self._count_of(told)
        if operation == LEASE_TICK:
            self._check_tick(index, told, arguments, is_prompt)
            self.tick_index = index
        elif told is not None:
            self._check_expiry(told, arguments, is_prompt and not (swarm.transfers or swarm.tiny_windows))

    def _count_of(self, told: Told) -> Count | None:
        """From the last tick of another leader, since it was in the log here, or in the state."""
        if not self.tick_index:
            return None
        vague = [at for last_index, at in (told.found, told.restored) if self.tick_index <= last_index]
        return Count(self._counted_ms, max([told.came[self.tick_index - 1], *vague]))

    def _steady_count(self, told: Told) -> Count | None:
        """Returns the count by the last tick, if nothing has given its leader a reason to stop counting."""
        later_at = told.at
        for index, before in reversed(self._last):
            if before is None or before.term != told.term or later_at - before.at > STEADY_SECONDS:
                return None
            if told.ticks.get(index, inf) - before.at > PROMPT_SECONDS:
                return None
            later_at = before.at
        return Count(self._counted_ms, self._last[-1][1].at) if len(self._last) == 2 else None

    def _check_tick(self, index: Index, told: Told | None, moments: list[int], is_prompt: bool) -> None:
        state_ms, seen_index = moments[-2:]
        time_ms = max(moments[::2])  # the count, which runs on during a grace
        if state_ms < self._model.time_ms:
            raise Violation(f"the tick {index} says {state_ms} ms after {self._model.time_ms} ms")
        steady = self._steady_count(told) if told is not None and is_prompt else None
        if told is not None and (count := self._counts[told.term]) is not None:
            _judge(f"the time at {index}", time_ms - count.time_at(told.at), -inf)
        if told is not None and steady is not None:
            _judge(f"the time at {index}", min(0, time_ms - steady.time_at(told.at)), -SLACK_MS)
        for lease, known in self._model.leases.items():
            if known.ends_at_ms is None and known.renewed_at <= seen_index:
                self._end_told[lease] = index
                since_ms = next(at for at, seen in _pairs(moments) if seen >= known.renewed_at)
                if told is not None and known.renewed_at > self._restored_index:
                    ahead_ms = Count(time_ms, told.at).time_at(told.came[known.renewed_at - 1]) - since_ms
                    least_ms = -inf if steady is None else -1000 * GRAIN_SECONDS - SLACK_MS
                    _judge(f"the renewal of lease {lease} at {index}", ahead_ms, least_ms)
        self._last = [*self._last[-1:], (index, told)]
        self._counted_ms, self._is_in_grace = time_ms, state_ms < time_ms

    def _check_expiry(self, told: Told, arguments: list[int], is_prompt: bool) -> None:
        time_ms, *leases = arguments
        count = self._counts[told.term]
        if count is None:
            return
        _judge(f"the end of {leases}", time_ms - count.time_at(told.at), -inf)
        count = self._steady_count(told) if is_prompt and not self._is_in_grace else None
        for lease in leases if count is not None else ():
            known = self._model.leases.get(lease)
            if known is not None and known.ends_at_ms is not None and known.ends_at_ms <= time_ms:
                known_at = told.ticks.get(self._end_told[lease], told.led_at)
                due_ms = max(known.ends_at_ms, count.time_at(max(known_at, told.led_at)))
                # An end before the last ticks may have been delayed by a wait of the count, or by a grace.
                if time_ms > due_ms + LATE_MS and known.ends_at_ms >= self._counted_ms:
                    raise Violation(f"{told.node} ends lease {lease} at {time_ms} ms, not at {due_ms} ms")


def is_about_leases(body: bytes) -> bool:
    """Tells whether this is a leader's tick, or its end of leases."""
    return is_internal(body) and msgpack.unpackb(body[1:])[0] in (LEASE_TICK, LEASE_EXPIRE)


def _judge(what: str, ahead_ms: float, least_ms: float) -> None:
    """By so much leases end earlier than they may."""
    if ahead_ms > ROUNDING_MS:
        raise Violation(f"{what}: leases end {ahead_ms} ms early")
    if ahead_ms < least_ms:
        raise Violation(f"{what}: leases end {-ahead_ms} ms late")


def _pairs(moments: list[int]) -> list[tuple[int, int]]:
    return list(zip(moments[::2], moments[1::2]))
